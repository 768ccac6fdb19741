//! Marks the end of a pushed series with OTLP's flag "no recorded value".
//!
//! The SDK simply leaves out a series that is no longer observed. Prometheus would then go on returning its last value for
//! five minutes, whereas a scraped series ends with the first scrape that lacks it. Histograms never end.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::{DataPointFlags, Metric, NumberDataPoint};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;

const NO_RECORDED_VALUE: u32 = DataPointFlags::NoRecordedValueMask as u32;
/// For how long after a series' last point its end is sent again, if the collector does not accept it. Prometheus' default
/// lookback is five minutes.
const MAX_AGE: Duration = Duration::from_mins(10);

/// A point's attributes, encoded and sorted.
type Labels = Vec<Vec<u8>>;

/// The series of one metric that the collector may know.
#[derive(Debug)]
struct Known {
    /// The metric without its points.
    metric: Metric,
    series: BTreeMap<Labels, Series>,
}

#[derive(Debug)]
struct Series {
    last_point: NumberDataPoint,
    /// Whether the last message lacked the series.
    has_ended: bool,
}

impl Known {
    /// The markers for the ended series, at this time. A marker keeps the last value, for a receiver that ignores the flag.
    fn markers(&mut self, now_ns: u64) -> Vec<NumberDataPoint> {
        let age =
            |series: &Series| Duration::from_nanos(now_ns.saturating_sub(series.last_point.time_unix_nano));
        self.series.retain(|_, series| !series.has_ended || age(series) < MAX_AGE);

        let marker = |series: &Series| NumberDataPoint {
            time_unix_nano: now_ns,
            flags: NO_RECORDED_VALUE,
            ..series.last_point.clone()
        };
        self.series.values().filter(|series| series.has_ended).map(marker).collect()
    }
}

/// The series that one meter provider has pushed, by the metric's name.
#[derive(Debug, Default)]
pub(crate) struct EndedSeries(BTreeMap<String, Known>);

impl EndedSeries {
    /// Adds a marker to the message for each series that earlier messages had, and that it lacks.
    pub(crate) fn mark(&mut self, message: &mut ExportMetricsServiceRequest) {
        let mut scopes =
            Vec::from_iter(message.resource_metrics.iter_mut().flat_map(|group| &mut group.scope_metrics));
        let now_ns = self.record(scopes.iter_mut().flat_map(|scope| &mut scope.metrics));
        let Some(now_ns) = now_ns else { return };

        for (name, known) in &mut self.0 {
            let markers = known.markers(now_ns);
            if markers.is_empty() {
                continue;
            }

            if scopes.iter().flat_map(|scope| &scope.metrics).all(|metric| metric.name != *name) {
                scopes[0].metrics.push(known.metric.clone());
            }
            let metric =
                scopes.iter_mut().flat_map(|scope| &mut scope.metrics).find(|metric| metric.name == *name);
            if let Some(points) = metric.and_then(points_of) {
                points.extend(markers);
            }
        }
    }

    /// Notes that the collector has accepted the last message, with its markers.
    pub(crate) fn delivered(&mut self) {
        for known in self.0.values_mut() {
            known.series.retain(|_, series| !series.has_ended);
        }
    }

    /// Remembers a message's points, and counts all other series as ended. Returns the time of its newest point.
    fn record<'a>(&mut self, metrics: impl Iterator<Item = &'a mut Metric>) -> Option<u64> {
        for series in self.0.values_mut().flat_map(|known| known.series.values_mut()) {
            series.has_ended = true;
        }

        let mut newest_ns = None;
        for metric in metrics {
            let Some(points) = points_of(metric).map(std::mem::take) else { continue };
            let known = self
                .0
                .entry(metric.name.clone())
                .or_insert_with(|| Known { metric: metric.clone(), series: BTreeMap::new() });
            for point in &points {
                let mut labels = Vec::from_iter(point.attributes.iter().map(Message::encode_to_vec));
                labels.sort();
                known.series.insert(labels, Series { last_point: point.clone(), has_ended: false });
                newest_ns = newest_ns.max(Some(point.time_unix_nano));
            }
            if let Some(emptied) = points_of(metric) {
                *emptied = points;
            }
        }
        newest_ns
    }
}

fn points_of(metric: &mut Metric) -> Option<&mut Vec<NumberDataPoint>> {
    match metric.data.as_mut()? {
        Data::Gauge(gauge) => Some(&mut gauge.data_points),
        Data::Sum(sum) => Some(&mut sum.data_points),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::KeyValue;
    use opentelemetry_proto::tonic::metrics::v1::{Gauge, ResourceMetrics, ScopeMetrics};

    /// Pushes series such as `lag:a`, and returns those that the message then ends.
    fn push(series: &mut EndedSeries, second: u64, present: &[&str]) -> Vec<String> {
        let time_unix_nano = second * 1_000_000_000;
        let mut points: BTreeMap<&str, Vec<NumberDataPoint>> = BTreeMap::new();
        for (name, label) in present.iter().filter_map(|series| series.split_once(':')) {
            let attributes = vec![KeyValue { key: label.into(), ..Default::default() }];
            points.entry(name).or_default().push(NumberDataPoint {
                attributes,
                time_unix_nano,
                ..Default::default()
            });
        }
        let gauge = |(name, data_points): (&str, _)| Metric {
            name: name.into(),
            data: Some(Data::Gauge(Gauge { data_points })),
            ..Default::default()
        };
        let scope_metrics =
            vec![ScopeMetrics { metrics: points.into_iter().map(gauge).collect(), ..Default::default() }];
        let mut message = ExportMetricsServiceRequest {
            resource_metrics: vec![ResourceMetrics { scope_metrics, ..Default::default() }],
        };

        series.mark(&mut message);

        let (mut ended, mut unmarked) = (Vec::new(), 0);
        for metric in &mut message.resource_metrics[0].scope_metrics[0].metrics {
            let name = metric.name.clone();
            for point in points_of(metric).unwrap() {
                assert_eq!(point.time_unix_nano, time_unix_nano);
                if point.flags == NO_RECORDED_VALUE {
                    ended.push(format!("{name}:{}", point.attributes[0].key));
                } else {
                    unmarked += 1;
                }
            }
        }
        assert_eq!(unmarked, present.len());
        ended
    }

    #[test]
    fn a_series_is_ended_once_even_if_it_was_the_last_of_its_metric() {
        let mut series = EndedSeries::default();
        assert!(push(&mut series, 0, &["lag:a", "lag:b", "repairing:a"]).is_empty());
        series.delivered();

        assert_eq!(push(&mut series, 5, &["lag:a"]), ["lag:b", "repairing:a"]);
        series.delivered();
        assert!(push(&mut series, 10, &["lag:a"]).is_empty());
    }

    #[test]
    fn an_end_is_repeated_until_it_is_delivered_or_too_old_unless_its_series_returns() {
        let mut series = EndedSeries::default();
        push(&mut series, 0, &["up:a", "lag:a", "lag:b"]);

        assert_eq!(push(&mut series, 5, &["up:a"]), ["lag:a", "lag:b"]);
        assert_eq!(push(&mut series, 10, &["up:a", "lag:a"]), ["lag:b"]);
        assert!(push(&mut series, 600, &["up:a", "lag:a"]).is_empty());
    }
}
