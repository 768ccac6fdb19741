//! The totals of `/api/report`: what [`api::performance::Performance`] shows.
//!
//! The monitor follows two durations: commits and syncs of the log. OpenTelemetry's histograms can't be read back
//! cheaply, so these durations are counted here as well. Recording one costs a search among 17 boundaries and two
//! additions.

use super::{Counters, Telemetry};
use api::metrics::LATENCY;
use api::performance::{Latency, Performance};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// One bucket for each boundary in [`LATENCY`], and one for all longer durations.
const BUCKETS: usize = 18;
const _: () = assert!(LATENCY.len() + 1 == BUCKETS);

/// A histogram of durations that can be updated without a lock.
#[derive(Debug, Default)]
pub(crate) struct DurationHistogram {
    sum_us: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

impl DurationHistogram {
    pub(super) fn record(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        self.buckets[LATENCY.partition_point(|b| *b < seconds)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
    }

    fn read(&self) -> Latency {
        Latency {
            sum_seconds: self.sum_us.load(Ordering::Relaxed) as f64 / 1_000_000.0,
            buckets: self.buckets.iter().map(|n| n.load(Ordering::Relaxed)).collect(),
        }
    }
}

/// What is counted for the report alone.
#[derive(Debug, Default)]
pub(crate) struct ReportCounters {
    pub(super) commit: DurationHistogram,
    pub(super) log_sync: DurationHistogram,
    requests: AtomicU64,
    /// The requests that were answered with a status of 500 or above.
    requests_failed: AtomicU64,
}

impl ReportCounters {
    pub(super) fn count_request(&self, status: u16) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if status >= 500 {
            self.requests_failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn performance(counters: &Counters) -> Performance {
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let [applied, dropped, unknown] = &counters.proposals;
    let [served_reads, _] = &counters.reads;
    Performance {
        writes: load(applied),
        writes_failed: load(dropped).saturating_add(load(unknown)),
        reads: load(served_reads),
        requests: load(&counters.report.requests),
        requests_failed: load(&counters.report.requests_failed),
        commit: counters.report.commit.read(),
        log_sync: counters.report.log_sync.read(),
    }
}

impl Telemetry {
    /// Work done since the process started.
    pub fn performance(&self) -> Performance {
        performance(&self.counters)
    }
}

#[cfg(test)]
mod tests {
    use crate::{ProposalOutcome, ReadOutcome, Telemetry};
    use std::time::Duration;

    #[test]
    fn the_report_counts_what_was_done() {
        let telemetry = Telemetry::new("n1").unwrap();
        for took in [Duration::from_millis(2), Duration::from_secs(60)] {
            crate::tests::record_write(&telemetry, 1, took, took);
        }
        telemetry.proposals_ended(ProposalOutcome::Dropped, 1);
        telemetry.proposals_ended(ProposalOutcome::Unknown, 1);
        telemetry.read(ReadOutcome::Served);
        telemetry.log_sync(Duration::from_micros(300), 3, None);
        telemetry.http_request("/x", "GET", 200, Duration::from_millis(1), None);
        telemetry.http_request("/x", "GET", 503, Duration::from_millis(1), None);
        let seen = telemetry.performance();
        assert_eq!((seen.writes, seen.writes_failed, seen.reads), (2, 2, 1));
        assert_eq!((seen.requests, seen.requests_failed), (2, 1));
        assert_eq!(seen.commit.count(), 2);
        let half = seen.commit.quantile(0.5).unwrap();
        assert!((0.001..=0.0025).contains(&half), "{half}");
        assert_eq!(seen.commit.quantile(1.0), Some(10.0));
        assert!((seen.log_sync.sum_seconds - 0.000_3).abs() < 1e-9);
    }
}
