//! The monitor's own status: is it late, does it lose rounds, what does it use?
//!
//! A monitor that is late shows old data as if it were current. So the monitor compares the start of each round with
//! the schedule, and reports its own problems in `/api/cluster`, in its metrics and on its pages.

use crate::discovery::SourceState;
use crate::history::HistoryStatus;
use procfs::WithCurrentSystemInfo;
use program::condition::Reason;
use serde::Serialize;
use std::time::{Duration, Instant};
use triage::evidence::report::Span;

/// A round is late if it starts more than this many intervals after its planned time.
const LATE_INTERVALS: f64 = 1.0;

/// The monitor's own state after a round.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct OwnState {
    /// The time between two rounds.
    pub interval_ms: u64,
    /// How many nodes the monitor scrapes.
    pub nodes: usize,
    /// How long the round took.
    pub round_ms: f64,
    /// How much later than planned the round began.
    pub late_ms: f64,
    /// Rounds since the monitor started.
    pub rounds: u64,
    /// Rounds that were skipped because an earlier round took too long.
    pub dropped_rounds: u64,
    /// What the process uses.
    pub process: ProcessFigures,
    /// Whether the monitor can write its history.
    pub history: HistoryStatus,
    /// The sources of the nodes' addresses.
    pub sources: Vec<SourceState>,
    /// What is wrong with the monitor itself, in sentences; empty if nothing is.
    pub troubles: Vec<String>,
}

impl OwnState {
    /// Fills in `troubles` from the other fields.
    pub fn with_troubles(mut self) -> Self {
        let interval_ms = self.interval_ms as f64;
        let mut troubles = Vec::new();
        if self.late_ms > interval_ms * LATE_INTERVALS {
            let late = Span(self.late_ms / 1_000.0);
            troubles.push(format!(
                "this monitor is late: its last round began {late} after its time, {} rounds were dropped so far",
                self.dropped_rounds
            ));
        }
        troubles.extend(self.faults());
        self.troubles = troubles;
        self
    }

    /// The troubles that last: a history that is damaged or can't be written, and sources of addresses that can't be
    /// read. Lateness is not among them.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        if let Some(why) = &self.history.error {
            faults.push(format!("history is not being written: {why}"));
        }
        if let (Some(aside), Some(salvage)) = (&self.history.put_aside, &self.history.salvage) {
            faults.push(format!(
                "history was damaged, and a new file was started: {salvage}; check the disk, \
                 then delete or move the old file, {}, to end this notice",
                aside.display()
            ));
        }
        for source in &self.sources {
            if let Some(why) = &source.error {
                faults
                    .push(format!("nodes can't be read from {}: {why}; the last ones are kept", source.kind));
            }
        }
        faults
    }
}

/// What this process uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct ProcessFigures {
    /// Processor time since it started, seconds.
    pub cpu_seconds: f64,
    /// Processor use since the previous measurement, in percent of one core.
    pub cpu_percent: f64,
    /// Resident memory, bytes.
    pub memory_bytes: u64,
    pub open_fds: u64,
    pub threads: u64,
}

/// Measures this process, at most once a second.
#[derive(Debug, Default)]
pub struct ProcessMeter {
    measured_at: Option<Instant>,
    figures: ProcessFigures,
}

impl ProcessMeter {
    /// Returns the process's resource usage, and first measures it again if the last measurement is a second old.
    /// If measuring fails, it returns the previous figures.
    pub fn measure_if_due(&mut self) -> ProcessFigures {
        if self.measured_at.is_some_and(|at| at.elapsed() < Duration::from_secs(1)) {
            return self.figures;
        }
        let now = Instant::now();
        match measure() {
            Ok(mut figures) => {
                if let Some(before) = self.measured_at {
                    let seconds = (now - before).as_secs_f64().max(0.001);
                    let used = (figures.cpu_seconds - self.figures.cpu_seconds).max(0.0);
                    figures.cpu_percent = used * 100.0 / seconds;
                }
                self.figures = figures;
            }
            Err(error) => Reason::CannotMeasure.about("process").recur(
                Duration::from_secs(30),
                format!("this process can't be measured: {error}"),
                "Check that /proc is mounted and readable.",
            ),
        }
        self.measured_at = Some(now);
        self.figures
    }
}

/// Reads the figures from `/proc`. The caller fills in `cpu_percent`, which takes two measurements.
fn measure() -> procfs::ProcResult<ProcessFigures> {
    let process = procfs::process::Process::myself()?;
    let stat = process.stat()?;
    Ok(ProcessFigures {
        cpu_seconds: (stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64,
        cpu_percent: 0.0,
        memory_bytes: stat.rss_bytes().get(),
        open_fds: process.fd_count()? as u64,
        threads: stat.num_threads.max(0) as u64,
    })
}

/// Counts the rounds that ran, and those that were skipped because the monitor was late.
#[derive(Debug, Default)]
pub struct RoundTiming {
    rounds: u64,
    dropped: u64,
}

impl RoundTiming {
    /// Counts a round that began `late` after its planned time. Returns the totals of started and of skipped rounds.
    pub fn count_round(&mut self, late: Duration, interval: Duration) -> (u64, u64) {
        self.rounds += 1;
        self.dropped += (late.as_secs_f64() / interval.as_secs_f64().max(0.001)) as u64;
        (self.rounds, self.dropped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_that_had_no_time_are_counted() {
        let mut pace = RoundTiming::default();
        let interval = Duration::from_secs(1);
        assert_eq!(pace.count_round(Duration::from_millis(900), interval), (1, 0));
        assert_eq!(pace.count_round(Duration::from_millis(3_100), interval), (2, 3));
    }

    #[test]
    fn it_says_when_it_is_itself_late_or_can_not_write() {
        let well = OwnState { interval_ms: 1_000, late_ms: 900.0, ..OwnState::default() };
        assert!(well.with_troubles().troubles.is_empty());
        let history = HistoryStatus { error: Some("disk full".into()), ..HistoryStatus::default() };
        let error = Some("no such name".to_owned());
        let source = SourceState { kind: "dns", name: Some("a:1".into()), addresses: vec![], error };
        let ill = OwnState {
            interval_ms: 1_000,
            late_ms: 2_500.0,
            dropped_rounds: 4,
            history,
            sources: vec![source],
            ..OwnState::default()
        };
        let troubles = ill.with_troubles().troubles;
        assert!(troubles[0].contains("its last round began 2.5 s after its time, 4 rounds"), "{troubles:?}");
        assert!(troubles[1].contains("disk full") && troubles[2].contains("no such name"), "{troubles:?}");
    }

    #[test]
    fn the_process_is_measured() {
        let figures = ProcessMeter::default().measure_if_due();
        assert!(figures.memory_bytes > 1_000_000 && figures.threads >= 1 && figures.open_fds >= 3);
    }
}
