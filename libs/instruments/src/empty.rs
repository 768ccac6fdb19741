//! Histogram series that are exported before their first observation.
//!
//! `rate()` needs two samples, so Prometheus never counts the first value of a new series. A counter avoids that loss
//! by adding 0 at the start. OpenTelemetry can't do the same for a histogram, so this module adds the empty series to
//! the Prometheus text. OTLP needs no empty series, because each of its points carries a start time.

use api::metrics::Metric;
use prometheus::proto::{self, LabelPair, MetricFamily, MetricType};

/// The histogram series that a program exports from its start.
#[derive(Debug, Default)]
pub struct EmptyHistograms {
    /// Each series, as its metric and its labels.
    series: Vec<(&'static Metric, Vec<LabelPair>)>,
}

impl EmptyHistograms {
    /// Adds one series. `labels` are all of its labels, as Prometheus names them.
    pub fn add(&mut self, metric: &'static Metric, labels: &[(&str, &str)]) {
        let pair = |(name, value): &(&str, &str)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        };
        self.series.push((metric, labels.iter().map(pair).collect()));
    }

    /// Appends each series that `families` still lacks, with a count of 0.
    pub fn fill(&self, families: &mut Vec<MetricFamily>) {
        for (metric, labels) in &self.series {
            let name = metric.prometheus_name();
            let at = families.iter().position(|family| family.name() == name).unwrap_or_else(|| {
                families.push(empty_family(metric));
                families.len() - 1
            });
            let exported = families[at].mut_metric();
            let is_exported =
                exported.iter().any(|series| labels.iter().all(|label| series.get_label().contains(label)));
            if !is_exported {
                exported.push(empty_series(metric, labels));
            }
        }
    }
}

/// Creates the entry of a histogram that has no series yet. Prometheus calls all series of one metric a *family*.
fn empty_family(metric: &Metric) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(metric.prometheus_name());
    family.set_help(metric.help.to_owned());
    family.set_field_type(MetricType::HISTOGRAM);
    family
}

fn empty_series(metric: &Metric, labels: &[LabelPair]) -> proto::Metric {
    let bucket = |bound: &f64| {
        let mut bucket = proto::Bucket::default();
        bucket.set_upper_bound(*bound);
        bucket
    };
    let mut histogram = proto::Histogram::default();
    histogram.set_bucket(metric.boundaries.iter().map(bucket).collect());
    let mut series = proto::Metric::from_label(labels.to_vec());
    series.set_histogram(histogram);
    series
}

#[cfg(test)]
mod tests {
    use crate::{KeyValue, Registry, histogram};
    use api::metrics::RECOVERY_DURATION;

    #[test]
    fn the_first_observation_continues_the_empty_series() {
        let mut registry = Registry::new("test").unwrap();
        for kind in ["first", "second"] {
            registry.empty.add(&RECOVERY_DURATION, &[("kind", kind)]);
        }
        let before = registry.text().unwrap();
        histogram(&registry.meter, &RECOVERY_DURATION).record(2.0, &[KeyValue::new("kind", "first")]);
        let after = registry.text().unwrap();

        let series = |text: &str| {
            let mut names: Vec<String> =
                text.lines().map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect();
            names.sort();
            names
        };
        assert_eq!(series(&before), series(&after));
        assert!(before.contains("_count{kind=\"first\"} 0\n"), "{before}");
        assert!(after.contains("_count{kind=\"first\"} 1\n"), "{after}");
        assert!(after.contains("_count{kind=\"second\"} 0\n"), "{after}");
    }
}
