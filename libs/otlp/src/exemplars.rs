//! Adds exemplars to pushed histograms, so that a latency chart leads to a trace. The SDK makes none.
//!
//! Each series gets one exemplar in a push: its slowest traced observation since the last one.

use crate::context::Context;
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{Exemplar, HistogramDataPoint, exemplar};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::SystemTime;

/// One traced observation.
#[derive(Debug, Clone, Copy)]
struct Sample {
    value: f64,
    span: Context,
    at: SystemTime,
}

/// The sample of each series of one metric, by the series' attributes.
type Samples = HashMap<Vec<KeyValue>, Sample>;

/// The samples that wait for the next push, by their metric's name. There are no more than the histograms have series.
#[derive(Debug, Default)]
pub(crate) struct Exemplars(Mutex<HashMap<&'static str, Samples>>);

impl Exemplars {
    pub(crate) fn offer(&self, metric: &'static str, attributes: &[KeyValue], value: f64, span: Context) {
        let mut metrics = self.0.lock();
        let samples = metrics.entry(metric).or_default();
        if samples.get(attributes).is_none_or(|slowest| slowest.value < value) {
            samples.insert(attributes.to_vec(), Sample { value, span, at: SystemTime::now() });
        }
    }

    /// Moves the waiting samples into the message's histograms.
    pub(crate) fn attach(&self, message: &mut ExportMetricsServiceRequest) {
        let waiting = std::mem::take(&mut *self.0.lock());

        let scopes = message.resource_metrics.iter_mut().flat_map(|group| &mut group.scope_metrics);
        for metric in scopes.flat_map(|scope| &mut scope.metrics) {
            let Some(Data::Histogram(histogram)) = &mut metric.data else { continue };
            for (attributes, sample) in waiting.get(metric.name.as_str()).into_iter().flatten() {
                if let Some(point) =
                    histogram.data_points.iter_mut().find(|point| has_attributes(point, attributes))
                {
                    point.exemplars.push(sample.exemplar());
                }
            }
        }
    }
}

impl Sample {
    fn exemplar(self) -> Exemplar {
        let since_epoch = self.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Exemplar {
            filtered_attributes: Vec::new(),
            time_unix_nano: since_epoch.as_nanos() as u64,
            span_id: self.span.span.to_bytes().into(),
            trace_id: self.span.trace.to_bytes().into(),
            value: Some(exemplar::Value::AsDouble(self.value)),
        }
    }
}

fn has_attributes(point: &HistogramDataPoint, attributes: &[KeyValue]) -> bool {
    attributes.iter().all(|wanted| {
        let value = Some(AnyValue::from(wanted.value.clone()));
        point.attributes.iter().any(|own| own.key == wanted.key.as_str() && own.value == value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SpanId, TraceId};
    use opentelemetry_proto::tonic::common::v1 as common;
    use opentelemetry_proto::tonic::metrics::v1::{Histogram, Metric, ResourceMetrics, ScopeMetrics};

    /// Pushes a histogram with the statuses 200 and 503. Returns the last byte of the trace id of each one's exemplars.
    fn push(exemplars: &Exemplars) -> Vec<Vec<u8>> {
        let point = |status: i64| {
            let value = Some(opentelemetry::Value::from(status).into());
            let attributes = vec![common::KeyValue { key: "status".into(), value, ..Default::default() }];
            HistogramDataPoint { attributes, ..Default::default() }
        };
        let data =
            Data::Histogram(Histogram { data_points: vec![point(200), point(503)], ..Default::default() });
        let metrics = vec![Metric { name: "latency".into(), data: Some(data), ..Default::default() }];
        let scope_metrics = vec![ScopeMetrics { metrics, ..Default::default() }];
        let mut message = ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics { scope_metrics, ..Default::default() }],
        };

        exemplars.attach(&mut message);

        let pushed = message.resource_metrics[0].scope_metrics[0].metrics[0].data.take();
        let Some(Data::Histogram(histogram)) = pushed else { unreachable!() };
        let traces = |point: &HistogramDataPoint| point.exemplars.iter().map(|it| it.trace_id[15]).collect();
        histogram.data_points.iter().map(traces).collect()
    }

    #[test]
    fn each_series_gets_its_slowest_trace_once() {
        let exemplars = Exemplars::default();
        for (trace, status, seconds) in [(1, 200, 0.1), (2, 200, 0.9), (3, 200, 0.2), (4, 503, 0.01)] {
            let span = Context { trace: TraceId::from(trace), span: SpanId::from(7) };
            exemplars.offer("latency", &[KeyValue::new("status", status)], seconds, span);
        }

        assert_eq!(push(&exemplars), [[2], [4]]);
        assert!(push(&exemplars).concat().is_empty());
    }
}
