//! Records of nodes that were all down, and of nodes on their way back.

use super::*;
use triage::ScrapeFailure;

fn power_off(answers: &mut Answers, nodes: &[usize]) {
    for &n in nodes {
        answers.kill(n).fail(n, ScrapeFailure::TimedOut { connected: false, waited_ms: 800 });
    }
}

/// Node `n` has a process that started at this second.
fn started(answers: &mut Answers, n: usize, second: f64) {
    let report = answers.report(n);
    report.status.uptime_seconds = report.now.duration_since(after(second)).as_secs_f64();
    report.status.boot_nonce = format!("{n} at {second}");
}

fn all_started(answers: &mut Answers, seconds: [f64; 3]) {
    for (n, second) in (1..).zip(seconds) {
        started(answers, n, second);
    }
}

/// Cause, nodes and seconds without writes of each record.
fn extents(watch: &Watch) -> Vec<(Cause, usize, f64)> {
    let records = watch.recorder.records();
    let extent = |record: &Arc<IncidentRecord>| {
        (record.cause.unwrap(), record.nodes.len(), record.impact.seconds_without_writes.round())
    };
    records.iter().map(extent).collect()
}

/// node-1 is back alone, and 10 seconds later the cluster serves without node-3.
fn return_one_by_one(watch: &mut Watch) {
    let first = f64::from(watch.second);
    watch.rounds(10, |a| {
        power_off(a, &[2, 3]);
        started(a, 1, first);
        a.report(1).status.current_leader = None;
    });
    watch.rounds(10, |a| {
        all_started(a, [first, first + 10.0, first]);
        power_off(a, &[3]);
    });

    // The last host is up before its node.
    watch.rounds(4, |a| {
        all_started(a, [first, first + 10.0, first]);
        a.kill(3);
    });
    watch.rounds(30, |a| all_started(a, [first, first + 10.0, first + 24.0]));
}

#[tokio::test]
async fn a_power_cut_is_one_record_of_all_hosts_and_one_outage() {
    let mut watch = Watch::start().await;
    watch.rounds(25, |a| power_off(a, &[1, 2, 3]));
    return_one_by_one(&mut watch);

    let watch = watch.restart_after(0).await;
    assert_eq!(extents(&watch), [(Cause::Unreachable, 3, 35.0)]);
    let records = watch.recorder.records();
    assert_eq!(records[0].title, Cause::Unreachable.headline(&records[0].nodes));
    assert_eq!((records[0].outcome, records[0].impact.unobserved_seconds), (IncidentOutcome::Resolved, 0.0));

    let outages = outages::outages(watch.recorder.availability(), &records);
    assert_eq!(Vec::from_iter(outages.iter().map(|outage| outage.incidents.len())), [1]);
    let spent = watch.recorder.availability().seconds(after(1.0), after(60.0));
    assert_eq!((spent.not_serving, spent.unknown), (35.0, 0.0));
}

/// As with containers, whose ports don't even refuse connections once they have stopped.
#[tokio::test]
async fn nodes_that_all_said_goodbye_are_recorded_as_stopped() {
    let mut watch = Watch::start().await;
    watch.rounds(25, |a| {
        power_off(a, &[1, 2, 3]);
        for (n, answer) in (1..).zip(&mut a.0) {
            let ago_ms = answer.at.duration_since(after(6.0)).as_millis() as u64;
            answer.goodbye = Some(api::cluster::Goodbye { boot_nonce: format!("boot-{n}"), ago_ms });
        }
    });
    watch.rounds(20, |a| all_started(a, [31.0; 3]));

    assert_eq!(extents(&watch), [(Cause::Stopped, 3, 25.0)]);
}

#[tokio::test]
async fn a_power_cut_that_ends_the_monitor_too_is_recorded() {
    let mut watch = Watch::start().await.restart_after(25).await;
    watch.recorder.note_abrupt_end(AbruptEnd::Process);
    return_one_by_one(&mut watch);
    assert_eq!(extents(&watch), [(Cause::Unreachable, 3, 37.0)]);
}

#[tokio::test]
async fn what_the_monitor_has_missed_is_an_outage_only_if_everything_ended_together() {
    let together = [30.0, 30.5, 31.0];
    for (has_ended_abruptly, starts, expected) in [
        (true, together, vec![(Cause::Crashed, 3, 26.0)]),
        (false, together, vec![]),
        (true, [20.0, 30.0, 40.0], vec![]),
        (true, [30.0, -100.0, -100.0], vec![]),
    ] {
        let mut watch = Watch::start().await.restart_after(60).await;
        if has_ended_abruptly {
            watch.recorder.note_abrupt_end(AbruptEnd::Process);
        }
        watch.rounds(20, |a| all_started(a, starts));
        assert_eq!(extents(&watch), expected, "{starts:?}");
    }
}

#[tokio::test]
async fn a_monitor_that_was_cut_off_counts_no_outage() {
    for starts in [[-100.0; 3], [10.0, 16.0, 22.0]] {
        let mut watch = Watch::start().await;
        watch.rounds(25, |a| power_off(a, &[1, 2, 3]));
        watch.rounds(20, |a| all_started(a, starts));
        assert_eq!(extents(&watch), [(Cause::Unreachable, 0, 0.0)], "{starts:?}");
    }
}

#[tokio::test]
async fn a_crash_while_the_monitor_was_cut_off_gets_a_record_of_its_own() {
    let mut watch = Watch::start().await;
    watch.rounds(20, |a| power_off(a, &[1, 2, 3]));
    watch.audit("a", "crashed", &[("seen", ""), ("intent", ""), ("outcome", "repaired")]);
    let unread = std::mem::take(&mut watch.audit);
    watch.rounds(30, |a| power_off(a, &[1, 2, 3]));

    watch.audit = unread;
    watch.rounds(20, |a| all_started(a, [26.0, -100.0, -100.0]));
    assert_eq!(extents(&watch), [(Cause::Crashed, 1, 0.0), (Cause::Unreachable, 0, 0.0)]);
}

#[tokio::test]
async fn a_crash_with_a_slow_start_stays_a_crash_whoever_is_heard_first() {
    let silent =
        |a: &mut Answers| _ = a.kill(1).fail(1, ScrapeFailure::TimedOut { connected: true, waited_ms: 800 });
    for is_audit_late in [false, true] {
        let mut watch = Watch::start().await;
        watch.audit("a", "crashed", &[("seen", ""), ("intent", "")]);
        let late = if is_audit_late { std::mem::take(&mut watch.audit) } else { Vec::new() };
        watch.rounds(8, silent);
        watch.audit.extend(late);
        watch.rounds(8, silent);
        watch.rounds(5, |_| {});
        assert_eq!(extents(&watch), [(Cause::Crashed, 1, 0.0)], "{is_audit_late}");
        assert_eq!(watch.recorder.records()[0].kind, FaultKind::ProcessCrash);
    }
}

#[tokio::test]
async fn a_monitor_that_crashed_long_before_the_nodes_started_counts_nothing_unless_its_host_booted() {
    for (end, expected) in
        [(AbruptEnd::Process, vec![]), (AbruptEnd::Host, vec![(Cause::Crashed, 3, 3_595.0)])]
    {
        let mut watch = Watch::start().await.restart_after(3_600).await;
        watch.recorder.note_abrupt_end(end);
        watch.rounds(5, |a| all_started(a, [3_600.0; 3]));
        assert_eq!(extents(&watch), expected, "{end:?}");
    }
}

#[tokio::test]
async fn a_host_that_answers_before_its_peers_hear_it_keeps_its_record_unless_that_lasts() {
    for (unheard_seconds, expected) in [(8, Cause::Unreachable), (25, Cause::Partition)] {
        let mut watch = Watch::start().await;
        watch.rounds(30, |a| power_off(a, &[3]));
        watch.rounds(unheard_seconds, |a| _ = a.cut(1, 3).cut(2, 3));
        watch.rounds(30, |_| {});
        assert_eq!(extents(&watch), [(expected, 1, 0.0)], "{unheard_seconds}");
    }
}

#[tokio::test]
async fn hung_nodes_that_are_restarted_together_have_not_crashed() {
    let mut watch = Watch::start().await;
    watch.rounds(8, |answers| {
        for n in 1..=3 {
            answers.fail(n, ScrapeFailure::TimedOut { connected: true, waited_ms: 800 });
        }
    });

    watch.rounds(1, |answers| {
        for n in 1..=3 {
            answers
                .fail(n, ScrapeFailure::Unreachable { why: "connection reset".into(), is_unresolved: false });
        }
    });
    let restarted = f64::from(watch.second) + 0.5;
    watch.rounds(30, |answers| all_started(answers, [restarted; 3]));

    assert_eq!(extents(&watch), [(Cause::Hung, 3, 8.0)]);
}
