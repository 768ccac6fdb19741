//! Moving leadership by symptom, and the cluster's budget for moves.

use crate::sample::{found, look, well};
use crate::simulated::Daemon;
use api::probe::Phase;
use api::service::{CheckIn, DaemonContact};
use api::witness::DaemonState;
use recovery::observe::observation::Observation;
use std::sync::Arc;
use triage::Cause;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::report::Probe;

/// An outage that no detector explains, in which the probes fail at the first `witnesses` nodes.
fn outage(witnesses: usize, phase: Phase) -> Observation {
    let mut look = look(0, [well("n1"), well("n2"), well("n3")]);
    look.findings = vec![found(Cause::Unknown, &[])];
    let view = Arc::make_mut(&mut look.cluster);
    view.service.state = ServiceState::NotServing;
    for node in &mut view.nodes[..witnesses] {
        node.probe =
            Some(Probe { failure: Some(phase.failed("as staged")), failing_ms: 9_000, ..Probe::default() });
    }
    look
}

fn set_term(look: &mut Observation, cluster: &str, term: u64) {
    Arc::make_mut(&mut look.cluster).highest_term = term;
    for node in look.nodes.values_mut() {
        let status = &mut node.report.as_mut().unwrap().status;
        (status.cluster_id, status.term) = (Some(cluster.into()), term);
        status.restored_from = (cluster != "c").then(|| "c".into());
    }
}

fn moves_in(daemon: &mut Daemon, seconds: std::ops::Range<u64>, look: &Observation) -> usize {
    let before = daemon.steps.len();
    daemon.watch(seconds, look);
    daemon.steps[before..].iter().filter(|step| step.contains("transfer leadership")).count()
}

#[test]
fn leadership_moves_only_if_two_witnesses_see_service_fail_at_the_leader() {
    for (witnesses, phase, moves) in [(2, Phase::Forward, 1), (1, Phase::Forward, 0), (3, Phase::Resolve, 0)]
    {
        assert_eq!(
            moves_in(&mut Daemon::repairing(), 1..5, &outage(witnesses, phase)),
            moves,
            "{witnesses} {phase:?}"
        );
    }
}

#[test]
fn a_move_that_did_not_help_is_not_repeated_even_after_a_restart_of_the_daemon() {
    let (mut daemon, mut failing) = (Daemon::repairing(), outage(3, Phase::Forward));
    assert_eq!(moves_in(&mut daemon, 1..4, &failing), 1);
    set_term(&mut failing, "c", 4);
    assert_eq!(moves_in(&mut daemon, 4..300, &failing), 0);
    assert_eq!(moves_in(&mut daemon.restarted(), 300..590, &failing), 0);
}

fn outage_after_a_move(moved_ms: u64) -> Observation {
    let mut failing = outage(3, Phase::Forward);
    let node = &mut Arc::make_mut(&mut failing.cluster).nodes[1];
    let check_in = CheckIn { id: "other".into(), ..CheckIn::default() };
    node.service.as_mut().unwrap().daemons.push(DaemonContact { check_in, age_ms: 100 });
    let state = DaemonState { moved_leadership_ms: Some(moved_ms), ..DaemonState::default() };
    node.witness.get_or_insert_default().daemons.insert("other".into(), state);
    failing
}

#[test]
fn a_move_of_another_daemon_counts_against_the_budget() {
    for (moved_ms, moves) in [(20_000, 0), (700_000, 1)] {
        assert_eq!(moves_in(&mut Daemon::repairing(), 1_000..1_004, &outage_after_a_move(moved_ms)), moves);
    }
}

#[test]
fn the_budget_holds_in_a_restored_cluster_with_a_lower_term() {
    for (moved_ms, moves) in [(20_000, 0), (700_000, 1)] {
        let (mut daemon, mut before) = (Daemon::repairing(), look(0, ["n1", "n2", "n3"].map(well)));
        set_term(&mut before, "c", 500);
        daemon.watch(1..3, &before);
        let mut failing = outage_after_a_move(moved_ms);
        set_term(&mut failing, "restored", 3);
        assert_eq!(moves_in(&mut daemon, 1_000..1_006, &failing), moves);
    }
}

#[test]
fn slow_writes_move_leadership_again_for_a_disk_but_not_for_a_load_that_follows_it() {
    for (cause, moves) in [(Cause::SlowDisk, 1), (Cause::Cpu, 0)] {
        let mut slow = outage_after_a_move(20_000);
        let leader = slow.leader().unwrap().to_owned();
        slow.findings = vec![found(cause, &[&leader])];
        slow.findings[0].detail = triage::Detail::SlowWrites;
        let view = Arc::make_mut(&mut slow.cluster);
        view.service.state = ServiceState::Serving;
        view.nodes.iter_mut().for_each(|node| node.probe = None);

        assert_eq!(moves_in(&mut Daemon::repairing(), 1_000..1_006, &slow), moves, "{cause:?}");
    }
}

#[test]
fn clients_that_crowd_every_node_move_nothing() {
    let mut crowded = look(0, [well("n1"), well("n2"), well("n3")]);
    crowded.findings = ["n1", "n2", "n3"].map(|node| found(Cause::Connections, &[node])).into();
    let mut daemon = Daemon::repairing();
    assert_eq!(daemon.watch(1..100, &crowded).plans.len(), 1);
    assert_eq!(daemon.steps, [""; 0]);
}
