//! Stands in for Prometheus' OTLP receiver, which Debian builds it without. It passes each push on by remote write.

use api::metrics::ALL;
use axum::body::Bytes;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::{
    DataPointFlags, HistogramDataPoint, Metric, NumberDataPoint, metric, number_data_point,
};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The value by which Prometheus knows that a series has ended.
const STALE: f64 = f64::from_bits(0x7FF0_0000_0000_0002);

type Labels = BTreeMap<String, String>;

#[derive(Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = 1)]
    series: Vec<TimeSeries>,
}

#[derive(Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = 1)]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = 2)]
    samples: Vec<Sample>,
}

#[derive(Message)]
struct Label {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(string, tag = 2)]
    value: String,
}

#[derive(Message)]
struct Sample {
    #[prost(double, tag = 1)]
    value: f64,
    #[prost(int64, tag = 2)]
    unix_ms: i64,
}

/// Starts the bridge, and returns its URL. It labels every series with `cluster`, and drops pushes until the port is set.
pub async fn start(cluster: &'static str, prometheus_port: Arc<OnceLock<u16>>) -> String {
    let http = testbed::wait::http();
    let pass_on = move |body: Bytes| async move {
        let Some(port) = prometheus_port.get() else { return };
        let request = translate(ExportMetricsServiceRequest::decode(body).unwrap(), cluster);
        let write = http.post(format!("http://127.0.0.1:{port}/api/v1/write"));
        // The test restarts Prometheus, and the next push makes up for a lost one.
        let _ = write.body(snappy_literal(&request.encode_to_vec())).send().await;
    };

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/metrics", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(pass_on)).into_future());
    url
}

/// Snappy's format, with the data as one literal.
fn snappy_literal(data: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    prost::encode_length_delimiter(data.len(), &mut packed).unwrap();
    packed.push(0xFC);
    packed.extend((data.len() as u32 - 1).to_le_bytes());
    packed.extend(data);
    packed
}

fn translate(message: ExportMetricsServiceRequest, cluster: &str) -> WriteRequest {
    let unix_ms = jiff::Timestamp::now().as_millisecond();
    let mut series = Vec::new();

    for group in message.resource_metrics {
        let resource = labels_of(&group.resource.unwrap().attributes);
        let target = [
            ("job", &resource["service_name"][..]),
            ("instance", &resource["service_instance_id"]),
            ("cluster", cluster),
        ];
        let info = (Labels::from([("__name__".into(), "target_info".into())]), 1.0);

        let metrics = group.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        for (mut labels, value) in metrics.flat_map(samples_of).chain([info]) {
            labels.extend(target.map(|(name, value)| (name.to_owned(), value.to_owned())));
            labels.retain(|_, value| !value.is_empty());
            let labels = labels.into_iter().map(|(name, value)| Label { name, value }).collect();
            series.push(TimeSeries { labels, samples: vec![Sample { value, unix_ms }] });
        }
    }
    WriteRequest { series }
}

fn labels_of(attributes: &[KeyValue]) -> Labels {
    let text = |attribute: &KeyValue| match attribute.value.as_ref().and_then(|any| any.value.as_ref()) {
        Some(any_value::Value::StringValue(text)) => text.clone(),
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?} is no label"),
    };
    attributes.iter().map(|attribute| (attribute.key.replace('.', "_"), text(attribute))).collect()
}

fn samples_of(metric: &Metric) -> Vec<(Labels, f64)> {
    let declared = ALL.iter().find(|declared| declared.name == metric.name);
    let name = declared.unwrap_or_else(|| panic!("{} is not declared", metric.name)).prometheus_name();
    let numbers =
        |points: &[NumberDataPoint]| points.iter().map(|point| number_sample(&name, point)).collect();

    match metric.data.as_ref().unwrap() {
        metric::Data::Gauge(gauge) => numbers(&gauge.data_points),
        metric::Data::Sum(sum) => numbers(&sum.data_points),
        metric::Data::Histogram(histogram) => {
            histogram.data_points.iter().flat_map(|point| histogram_samples(&name, point)).collect()
        }
        other => panic!("{other:?} is not translated"),
    }
}

fn named(name: String, attributes: &[KeyValue]) -> Labels {
    let mut labels = labels_of(attributes);
    labels.insert("__name__".into(), name);
    labels
}

fn number_sample(name: &str, point: &NumberDataPoint) -> (Labels, f64) {
    let value = match point.value.unwrap() {
        _ if point.flags == DataPointFlags::NoRecordedValueMask as u32 => STALE,
        number_data_point::Value::AsDouble(value) => value,
        number_data_point::Value::AsInt(value) => value as f64,
    };
    (named(name.to_owned(), &point.attributes), value)
}

fn histogram_samples(name: &str, point: &HistogramDataPoint) -> Vec<(Labels, f64)> {
    let labels = |suffix: &str| named(format!("{name}_{suffix}"), &point.attributes);
    let mut samples = vec![(labels("count"), point.count as f64), (labels("sum"), point.sum())];

    let bounds = point.explicit_bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
    let mut up_to_bound = 0;
    for (bound, count) in bounds.zip(&point.bucket_counts) {
        up_to_bound += count;
        let mut labels = labels("bucket");
        labels.insert("le".into(), bound);
        samples.push((labels, up_to_bound as f64));
    }
    samples
}
