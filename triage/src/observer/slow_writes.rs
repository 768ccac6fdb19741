//! Writes that miss the latency objective: what the operator is told, and which nodes are named.

use super::*;
use crate::fault::cause::Cause::*;
use crate::fault::finding::Severity;
use crate::fixture::{Answers, reports};
use api::performance::Latency;

/// A cluster of three nodes that node-1 leads.
struct Site {
    observer: Observer,
    seconds: u64,
    interval_seconds: u64,
    writes_per_round: u64,
    commits: Latency,
    syncs: [Latency; 3],
}

fn record(latency: &mut Latency, count: u64, milliseconds: f64) {
    let boundaries = api::metrics::LATENCY;
    let seconds = milliseconds / 1e3;
    latency.buckets.resize(boundaries.len() + 1, 0);
    latency.buckets[boundaries.partition_point(|boundary| *boundary < seconds)] += count;
    latency.sum_seconds += seconds * count as f64;
}

impl Site {
    fn new(interval_seconds: u64) -> Self {
        let mut site = Site {
            observer: Observer::new(Limits::default(), interval_seconds as f64),
            seconds: 0,
            interval_seconds,
            writes_per_round: 3,
            commits: Latency::default(),
            syncs: Default::default(),
        };
        assert_eq!(site.rounds(20, 2.0, [1.0; 3], |_| {}).findings, []);
        site
    }

    /// Runs rounds in which the commits and each node's syncs take this long, and returns the last.
    fn rounds(
        &mut self,
        count: u64,
        commit_ms: f64,
        sync_ms: [f64; 3],
        change: impl Fn(&mut Answers),
    ) -> Round {
        let round = |_| {
            self.seconds += self.interval_seconds;
            let mut answers = Answers::healthy(3, 1, 7, self.seconds as f64);
            record(&mut self.commits, self.writes_per_round, commit_ms);
            answers.report(1).performance.commit = self.commits.clone();
            for (index, syncs) in self.syncs.iter_mut().enumerate() {
                record(syncs, self.writes_per_round, sync_ms[index]);
                answers.report(index + 1).performance.log_sync = syncs.clone();
            }

            change(&mut answers);
            self.observer.observe_reports(&answers.0, reports::after(self.seconds as f64))
        };
        Vec::from_iter((0..count).map(round)).pop().unwrap()
    }
}

/// Asserts that the round has one warning, with this cause and these nodes, and that the headline shows the harm.
#[track_caller]
fn assert_warns(round: &Round, cause: Cause, nodes: &[usize]) {
    let [finding] = &round.findings[..] else { panic!("{:#?}", round.findings) };
    assert_eq!(finding.cause, cause);
    assert_eq!(finding.nodes, Vec::from_iter(nodes.iter().copied().map(reports::name)));
    assert_eq!(finding.severity, Severity::Warning);
    assert!(crate::verdict::Verdict::of(round).service.runs_affected);
}

#[test]
fn the_disks_that_writes_wait_for_are_named() {
    let cases: [(f64, [f64; 3], &[usize]); 5] = [
        (300.0, [300.0, 1.0, 1.0], &[1]),
        // Under load, a write waits for two syncs.
        (280.0, [170.0, 1.0, 1.0], &[1]),
        (300.0, [1.0, 300.0, 300.0], &[2, 3]),
        (300.0, [300.0; 3], &[1, 2, 3]),
        // A voter that is only a little faster is named too, so that it is not made the leader.
        (300.0, [300.0, 200.0, 160.0], &[1, 2, 3]),
    ];
    for (commit_ms, sync_ms, nodes) in cases {
        assert_warns(&Site::new(1).rounds(12, commit_ms, sync_ms, |_| {}), SlowDisk, nodes);
    }
}

#[test]
fn a_slow_link_of_the_leader_is_not_blamed_on_the_followers() {
    let round = Site::new(1).rounds(12, 300.0, [1.0; 3], |answers| {
        for n in 1..=3 {
            let peers = answers.report(n).status.peers.iter_mut();
            peers
                .filter(|peer| n == 1 || peer.node_id == "node-1")
                .for_each(|peer| peer.rtt_ms = Some(300.0));
        }
    });
    assert_warns(&round, SlowLink, &[1]);
}

#[test]
fn the_trailing_average_of_a_recovered_network_blames_nobody() {
    let round_trips = |rtt_ms: f64| {
        move |answers: &mut Answers| {
            for n in 1..=3 {
                answers.report(n).status.peers.iter_mut().for_each(|peer| peer.rtt_ms = Some(rtt_ms));
            }
        }
    };

    for trailing_ms in [130.0, 20.0] {
        let mut site = Site::new(1);
        assert!(!site.rounds(40, 400.0, [1.0; 3], round_trips(400.0)).findings.is_empty());

        // Most commits of the next round began before the recovery.
        record(&mut site.commits, 4, 400.0);
        assert_eq!(site.rounds(1, 2.0, [1.0; 3], round_trips(trailing_ms)).findings, []);
    }
}

#[test]
fn one_round_of_fast_writes_does_not_end_a_finding_about_a_busy_host() {
    let starved = |answers: &mut Answers| answers.service(1).cpu_wait_percent = 45.0;
    let mut site = Site::new(1);
    site.rounds(12, 300.0, [1.0; 3], starved);
    assert_warns(&site.rounds(1, 2.0, [1.0; 3], starved), Cpu, &[1]);
}

#[test]
fn a_busy_host_is_blamed_only_if_no_disk_explains_the_delay() {
    let starved = |answers: &mut Answers| answers.service(1).cpu_wait_percent = 45.0;
    assert_warns(&Site::new(1).rounds(12, 300.0, [20.0, 1.0, 1.0], starved), Cpu, &[1]);
    assert_warns(&Site::new(1).rounds(12, 300.0, [300.0, 1.0, 1.0], starved), SlowDisk, &[1]);
}

#[test]
fn slow_writes_without_a_cause_name_no_node() {
    let mut site = Site::new(1);
    assert_eq!(site.rounds(15, 400.0, [1.0; 3], |_| {}).findings, []);
    assert_warns(&site.rounds(20, 400.0, [1.0; 3], |_| {}), Unknown, &[]);

    let healed = site.rounds(6, 2.0, [1.0; 3], |_| {});
    assert_eq!(healed.findings, []);
    assert!(!healed.view.service.runs_affected);
}

#[test]
fn rounds_that_are_far_apart_show_slow_writes_too() {
    assert_warns(&Site::new(30).rounds(2, 300.0, [300.0, 1.0, 1.0], |_| {}), SlowDisk, &[1]);
}

#[test]
fn a_slow_follower_that_no_write_waits_for_is_no_incident() {
    assert_eq!(Site::new(1).rounds(40, 2.0, [1.0, 300.0, 1.0], |_| {}).findings, []);
}

#[test]
fn one_burst_of_late_writes_is_no_incident() {
    let mut site = Site::new(1);
    site.rounds(1, 400.0, [400.0, 1.0, 1.0], |_| {});
    site.writes_per_round = 0;
    for _ in 0..40 {
        assert_eq!(site.rounds(1, 2.0, [1.0; 3], |_| {}).findings, []);
    }
}

#[test]
fn the_headline_holds_still_while_slow_writes_come_and_go() {
    for (sync_ms, cause) in [([300.0, 1.0, 1.0], SlowDisk), ([2000.0; 3], SlowDisks)] {
        let mut site = Site::new(1);
        let report_timers = |answers: &mut Answers| {
            (1..=3).for_each(|n| answers.service(n).election_timeout_ms = 500);
        };
        for _ in 0..3 {
            site.rounds(14, 300.0, sync_ms, report_timers);
            site.rounds(4, 2.0, sync_ms, report_timers);
        }

        let verdict = crate::verdict::Verdict::of(&site.rounds(1, 2.0, sync_ms, report_timers));
        let causes = Vec::from_iter(verdict.incidents.iter().map(|incident| incident.cause.as_str()));
        assert_eq!(causes, [cause.as_str()]);
        assert!(verdict.service.runs_affected, "{cause:?}: {}", verdict.service.headline);
    }
}
