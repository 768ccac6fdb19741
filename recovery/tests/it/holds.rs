//! Every way to say "hands off" binds every daemon, and can be lifted.

use crate::sample::{found, look, reporting, silent, well};
use crate::simulated::Daemon;
use api::holds::TakeOverState;
use jiff::Timestamp;
use monitor_observe::{Cause, FaultKind};
use recovery::audit::record::{DAEMON, Phase, Record};
use recovery::decide::holds;
use recovery::decide::step::Lease;
use recovery::observe::observation::{NodeView, Observation, ProcessState};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn paused() -> NodeView {
    NodeView { process: ProcessState::Paused { pid: 9 }, startable: true, ..silent() }
}

fn hung() -> Observation {
    Observation { findings: vec![found(Cause::Hung, &["n2"])], ..look(0, [well("n1"), paused(), well("n3")]) }
}

fn calm() -> Observation {
    look(0, [well("n1"), well("n2"), well("n3")])
}

/// A daemon that has heard of a take-over at another one, which calls the fault `kind`.
fn told_of_a_take_over(kind: FaultKind) -> Daemon {
    let (mut first, mut second) = (Daemon::repairing(), Daemon::repairing());
    first.write(holds::take_over(&first.history, at(1), "elsewhere", (kind, None, vec!["n2".into()]), "ada"));
    second.write(holds::adopt(&second.history, &first.history.holds(), at(1)));
    second.restarted()
}

#[test]
fn a_take_over_binds_a_daemon_that_names_the_silent_node_differently_and_ends_with_the_incident() {
    for kind in [FaultKind::Deadlock, FaultKind::NetworkPartition] {
        let mut daemon = told_of_a_take_over(kind);
        let decision = daemon.watch(2..500, &hung());
        assert!(daemon.steps.is_empty() && decision.plans[0].acknowledged, "{decision:?}");
        assert!(!decision.wants_lease(), "other daemons may need the lease");
        daemon.watch(500..502, &calm());
        assert_eq!(daemon.history.take_overs[0].state, TakeOverState::Over);
        daemon.watch(502..505, &hung());
        assert_eq!(daemon.steps, ["restart the process of n2"], "a new incident is the daemon's again");
    }
    let mut daemon = told_of_a_take_over(FaultKind::ResourceExhaustion);
    daemon.watch(2..5, &hung());
    assert_eq!(
        daemon.steps,
        ["restart the process of n2"],
        "another incident of that node is not taken over"
    );
}

#[test]
fn a_take_over_whose_daemon_is_gone_ends_too() {
    let mut daemon = told_of_a_take_over(FaultKind::SlowFollower);
    daemon.watch(2..100, &calm());
    assert_eq!(daemon.history.held().count(), 1, "its detectors may not have seen the incident yet");
    daemon.watch(100..130, &calm());
    assert_eq!(daemon.history.held().count(), 0);
}

#[test]
fn a_restarted_daemon_remembers_maintenance_while_no_node_answers() {
    let mut daemon = Daemon { lease: Lease::Unavailable, ..Daemon::repairing() };
    let nodes = ["n1", "n2", "n3"].map(|node| reporting(node, |r| r.status.maintenance.enabled = true));
    daemon.watch(1..2, &look(0, nodes));
    let mut daemon = daemon.restarted();
    let decision = daemon.watch(2..60, &look(0, [paused(), paused(), paused()]));
    assert!(daemon.steps.is_empty() && decision.plans[0].why.contains("maintenance"), "{decision:?}");
}

#[test]
fn a_resume_lifts_a_pause_that_an_earlier_release_stored_at_the_end_of_the_range() {
    let (mut first, mut second) = (Daemon::repairing(), Daemon::repairing());
    let stored = Record::new(at(1), DAEMON, Phase::Brake, 0, "test");
    for daemon in [&mut first, &mut second] {
        daemon.write([Record { on: Some(true), pause_version: Some(i64::MAX as u64), ..stored.clone() }]);
    }
    first.write([holds::pause(&first.history, at(2), false, "looked".into(), None)]);
    second.write(holds::adopt(&second.history, &first.history.holds(), at(2)));
    assert_eq!(second.history.brake, None);
    let mut of_an_old_node = first.history.holds();
    of_an_old_node.pause = api::service::RepairPause { version: i64::MAX as u64, why: Some("test".into()) };
    assert!(holds::adopt(&second.history, &of_an_old_node, at(3)).is_empty());
}
