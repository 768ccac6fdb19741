//! Tests of faults that come and go, from the nodes' reports to the headline.

use super::*;
use crate::Severity;
use crate::fixture::{Answers, reports};

/// One round a second of a cluster that node-1 leads. `fault` changes the answers of the seconds that are bad.
fn watch(seconds: u32, is_bad: impl Fn(u32) -> bool, fault: impl Fn(&mut Answers)) -> Vec<Round> {
    let mut observer = Observer::new(Limits::default(), 1.0);
    let round = |second: u32| {
        let clock = f64::from(second + 1);
        let mut answers = Answers::healthy(3, 1, 7, clock);
        if second >= 10 && is_bad(second) {
            fault(&mut answers);
        }
        observer.observe_reports(&answers.0, reports::after(clock))
    };
    (0..seconds).map(round).collect()
}

fn stall_commits(answers: &mut Answers) {
    answers.service(1).commit_wait_ms = 2_000;
}

fn slow_down_link(answers: &mut Answers) {
    for peer in &mut answers.report(3).status.peers {
        peer.rtt_ms = Some(700.0);
    }
}

#[test]
fn short_outages_are_one_incident_and_longer_ones_need_an_operator_no_later() {
    let mut milder_called_at = usize::MAX;
    for bad_seconds in 1..=8 {
        let rounds = watch(150, |second| second < 120 && second % 10 < bad_seconds, stall_commits);
        assert!(rounds[30..120].iter().all(|round| round.view.service.intermittent));

        let called_at = rounds.iter().position(|round| !round.incidents.is_empty()).unwrap();
        assert!(called_at <= milder_called_at);
        milder_called_at = called_at;

        for round in &rounds[called_at..120] {
            let [incident] = &round.incidents[..] else { panic!("{bad_seconds}: {:#?}", round.incidents) };
            assert_eq!(incident.id, rounds[called_at].incidents[0].id);
            assert_eq!(incident.finding.severity, Severity::Critical);
            assert!(incident.needs_operator);
        }

        assert_eq!(rounds[149].incidents, []);
        assert_eq!(rounds[149].view.service, rounds[0].view.service);
    }
}

#[test]
fn the_headline_stays_through_any_pause_that_continues_the_episode() {
    let rounds = watch(60, |second| [10, 15, 20, 49].contains(&second), stall_commits);

    assert!(rounds[20..].iter().all(|round| round.view.service.intermittent));
}

#[test]
fn one_outage_ends_at_once() {
    let rounds = watch(31, |second| second < 30, stall_commits);

    assert_eq!(rounds[30].closed.len(), 1);
    assert_eq!(rounds[30].view.service, rounds[0].view.service);
}

#[test]
fn an_outage_lasts_while_every_commit_is_late() {
    let bad_rounds = std::cell::Cell::new(0);
    let commit_late = |answers: &mut Answers| {
        bad_rounds.set(bad_rounds.get() + 1);
        if bad_rounds.get() % 2 == 1 {
            stall_commits(answers);
        }

        let leader = answers.report(1);
        leader.status.last_log_index += 1;
        leader.performance.commit.sum_seconds = 10.0 * leader.performance.commit.count() as f64;
    };

    let rounds = watch(31, |second| second < 30, commit_late);

    assert!(rounds[10..30].iter().all(|round| round.view.service.is_out()));
    assert!(!rounds[30].view.service.is_out());
}

#[test]
fn an_outage_that_stays_gets_its_own_headline_back() {
    let rounds = watch(63, |second| second % 5 == 0 || second >= 40, stall_commits);

    assert!(rounds[39].view.service.intermittent && !rounds[39].view.service.is_out());
    assert!(rounds[50].view.service.intermittent && rounds[50].view.service.is_out());
    assert_eq!(rounds[62].view.service, rounds[10].view.service);
}

#[test]
fn a_node_is_judged_by_its_share_of_bad_time() {
    let rarely = watch(100, |second| second % 30 < 6, slow_down_link);
    assert!(rarely.iter().all(|round| round.incidents.is_empty()));

    let often = watch(100, |second| second % 10 < 6, slow_down_link);
    for round in &often[60..] {
        assert_eq!(Vec::from_iter(round.findings.iter().map(|finding| finding.cause)), [Cause::SlowLink]);
    }
}

/// Makes every node report this many syncs of two seconds.
fn sync_slowly(answers: &mut Answers, syncs: u64) {
    let bucket = api::metrics::LATENCY.partition_point(|seconds| *seconds < 2.0);
    for node in 1..=3 {
        let latency = &mut answers.report(node).performance.log_sync;
        latency.buckets.fill(0);
        latency.buckets[bucket] = syncs;
        latency.sum_seconds = 2.0 * syncs as f64;
    }
}

#[test]
fn slow_disks_stay_the_cause_of_an_outage_in_which_the_nodes_rarely_sync() {
    let bad_rounds = std::cell::Cell::new(0);
    let rounds = watch(
        90,
        |_| true,
        |answers| {
            bad_rounds.set(bad_rounds.get() + 1);
            stall_commits(answers);
            sync_slowly(answers, bad_rounds.get() / 9);
            answers.service(1).election_timeout_ms = 150;
        },
    );

    for round in &rounds[40..] {
        assert_eq!(round.incidents[0].finding.cause, Cause::SlowDisks);
        assert!(round.incidents[0].is_detected);
    }
}

#[test]
fn stalled_disks_stay_the_cause_between_two_votes() {
    let bad_rounds = std::cell::Cell::new(0);
    let sync_for_seven_seconds = |answers: &mut Answers| {
        bad_rounds.set(bad_rounds.get() + 1);
        for node in 1..=3 {
            let report = answers.report(node);
            report.status.role = api::cluster::Role::Candidate;
            report.status.current_leader = None;
            if node < 3 {
                report.progress.log_syncs = 10_000 + bad_rounds.get() / 7;
                report.progress.log_busy_ms = bad_rounds.get() % 7 * 1_000 + 500;
            }
        }
    };

    let rounds = watch(60, |_| true, sync_for_seven_seconds);

    let causes = rounds.iter().map(|round| round.incidents.first().map(|incident| incident.finding.cause));
    let since_named = Vec::from_iter(causes.skip_while(|cause| *cause != Some(Cause::DiskStalled)));
    assert!(
        since_named.len() > 40 && since_named.iter().all(|cause| *cause == since_named[0]),
        "{since_named:?}"
    );
}

#[test]
fn a_long_pause_between_outages_is_no_all_clear_while_the_disks_stay_slow() {
    let bad_rounds = std::cell::Cell::new(0);
    let slow_disks = |answers: &mut Answers| {
        bad_rounds.set(bad_rounds.get() + 1);
        if [15, 20, 25, 80].contains(&bad_rounds.get()) {
            stall_commits(answers);
        }
        sync_slowly(answers, bad_rounds.get());
        answers.service(1).election_timeout_ms = 150;
    };

    let rounds = watch(215, |_| true, slow_disks);

    for round in &rounds[35..200] {
        assert!(round.view.service.intermittent);
        assert_eq!(round.incidents[0].finding.severity, Severity::Critical);
    }
    assert!(!rounds[214].view.service.intermittent);
}

#[test]
fn the_first_outage_counts_after_a_long_pause_while_the_disks_stay_slow() {
    let bad_rounds = std::cell::Cell::new(0);
    let slow_disks = |answers: &mut Answers| {
        bad_rounds.set(bad_rounds.get() + 1);
        if [15, 70, 85].contains(&bad_rounds.get()) {
            stall_commits(answers);
        }
        sync_slowly(answers, bad_rounds.get());
        answers.service(1).election_timeout_ms = 150;
    };

    let rounds = watch(110, |_| true, slow_disks);

    assert!(!rounds[80].view.service.intermittent);
    for round in &rounds[95..] {
        assert!(round.view.service.intermittent);
        assert_eq!(round.incidents[0].finding.severity, Severity::Critical);
    }
}

#[test]
fn an_outage_lasts_while_every_sync_is_late() {
    let bad_rounds = std::cell::Cell::new(0);
    let rounds = watch(
        31,
        |second| second < 30,
        |answers| {
            bad_rounds.set(bad_rounds.get() + 1);
            if bad_rounds.get() == 1 {
                stall_commits(answers);
            }
            sync_slowly(answers, bad_rounds.get());
            answers.report(1).status.last_log_index += 1;
        },
    );

    assert!(rounds[10..30].iter().all(|round| round.view.service.is_out()));
    assert!(!rounds[30].view.service.is_out());
}
