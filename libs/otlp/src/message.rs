//! A *message* is one request to the collector, with a batch of one signal's data. The SDK builds it, and this module adds
//! what the SDK can't know. In a message, a *resource* holds the attributes that describe the sending process.

use crate::bounded::Signal;
use bytes::Bytes;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;

/// The attribute that names the cluster.
const CLUSTER_ID: &str = "holdfast.cluster.id";

#[derive(Debug)]
pub(crate) enum Message {
    Traces(ExportTraceServiceRequest),
    Logs(ExportLogsServiceRequest),
    Metrics(ExportMetricsServiceRequest),
}

impl Message {
    pub(crate) fn decode(signal: Signal, body: Bytes) -> Result<Message, prost::DecodeError> {
        Ok(match signal {
            Signal::Traces => Message::Traces(ExportTraceServiceRequest::decode(body)?),
            Signal::Logs => Message::Logs(ExportLogsServiceRequest::decode(body)?),
            Signal::Metrics => Message::Metrics(ExportMetricsServiceRequest::decode(body)?),
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Message::Traces(message) => message.encode_to_vec(),
            Message::Logs(message) => message.encode_to_vec(),
            Message::Metrics(message) => message.encode_to_vec(),
        }
    }

    /// Adds the cluster's id to the attributes of each resource, unless the user has set one.
    pub(crate) fn add_cluster(&mut self, cluster: &str) {
        let add = |resource: &mut Option<Resource>| {
            let value = AnyValue { value: Some(any_value::Value::StringValue(cluster.to_owned())) };
            let attribute =
                KeyValue { key: CLUSTER_ID.to_owned(), value: Some(value), ..KeyValue::default() };
            let attributes = &mut resource.get_or_insert_with(Resource::default).attributes;
            if attributes.iter().all(|attribute| attribute.key != CLUSTER_ID) {
                attributes.push(attribute);
            }
        };

        match self {
            Message::Traces(message) => {
                message.resource_spans.iter_mut().for_each(|group| add(&mut group.resource))
            }
            Message::Logs(message) => {
                message.resource_logs.iter_mut().for_each(|group| add(&mut group.resource))
            }
            Message::Metrics(message) => {
                message.resource_metrics.iter_mut().for_each(|group| add(&mut group.resource))
            }
        }
    }
}

/// Adds the label `node` to each of a coordinator's data points, as on `/metrics`. The alert rules need it, and
/// Prometheus does not turn a resource's attributes into labels.
pub(crate) fn add_node_label(message: &mut ExportMetricsServiceRequest) {
    for group in &mut message.resource_metrics {
        let mut attributes = group.resource.iter().flat_map(|resource| &resource.attributes);
        let Some(id) = attributes.find(|attribute| attribute.key == "holdfast.node.id") else { continue };
        let label = KeyValue { key: "node".to_owned(), ..id.clone() };
        let add = |labels: &mut Vec<KeyValue>| labels.push(label.clone());
        for metric in group.scope_metrics.iter_mut().flat_map(|scope| &mut scope.metrics) {
            match &mut metric.data {
                Some(Data::Gauge(all)) => all.data_points.iter_mut().for_each(|it| add(&mut it.attributes)),
                Some(Data::Sum(all)) => all.data_points.iter_mut().for_each(|it| add(&mut it.attributes)),
                Some(Data::Histogram(all)) => {
                    all.data_points.iter_mut().for_each(|it| add(&mut it.attributes))
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::trace::v1::ResourceSpans;

    #[test]
    fn the_points_of_a_coordinator_name_their_node() {
        use opentelemetry_proto::tonic::metrics::v1::{
            Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
        };
        let named = |key: &str| {
            let value = Some(AnyValue { value: Some(any_value::Value::StringValue("node-1".into())) });
            vec![KeyValue { key: key.into(), value, ..KeyValue::default() }]
        };
        let message = |of_resource: &str, attributes: Vec<KeyValue>| {
            let data_points = vec![NumberDataPoint { attributes, ..Default::default() }];
            let metrics =
                vec![Metric { data: Some(Data::Gauge(Gauge { data_points })), ..Default::default() }];
            let resource_metrics = vec![ResourceMetrics {
                resource: Some(Resource { attributes: named(of_resource), ..Default::default() }),
                scope_metrics: vec![ScopeMetrics { metrics, ..Default::default() }],
                ..Default::default()
            }];
            ExportMetricsServiceRequest { resource_metrics }
        };
        for (key, labels) in [("holdfast.node.id", named("node")), ("host.name", Vec::new())] {
            let mut labelled = message(key, Vec::new());
            add_node_label(&mut labelled);
            assert_eq!(labelled, message(key, labels));
        }
    }

    #[test]
    fn the_cluster_is_named_in_every_message() {
        let spans = ResourceSpans { resource: None, ..ResourceSpans::default() };
        let mut message =
            Message::Traces(ExportTraceServiceRequest { resource_spans: vec![spans.clone(), spans] });
        message.add_cluster("c-1");
        message.add_cluster("an id that is already there stays");
        let read = ExportTraceServiceRequest::decode(&message.encode()[..]).unwrap();
        assert_eq!(read.resource_spans.len(), 2);
        for group in read.resource_spans {
            let attributes = group.resource.unwrap().attributes;
            let [attribute] = attributes.as_slice() else { panic!("{attributes:?}") };
            assert_eq!(attribute.key, CLUSTER_ID);
            let value = attribute.value.clone().unwrap().value.unwrap();
            assert_eq!(value, any_value::Value::StringValue("c-1".into()));
        }
        assert!(Message::decode(Signal::Logs, Bytes::from_static(b"\xff\xff")).is_err());
    }
}
