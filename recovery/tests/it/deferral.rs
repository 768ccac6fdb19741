//! The drill of Alertmanager: which repair waits for the alert, and what ends the wait.

use crate::sample::{dead, look, well};
use crate::simulated::Daemon;
use api::condition::Stated;
use api::drill::{ALERTMANAGER, Drill};
use recovery::decide::deferral::{DeferralEnd, DeferralState};
use recovery::observe::observation::{HostView, NodeView, Observation, ProcessState};
use std::sync::Arc;
use std::time::Duration;
use triage::ScrapeFailure;

/// A node whose process is frozen. In the samples, every process has the pid 7.
fn frozen() -> NodeView {
    let report = Err(ScrapeFailure::TimedOut { connected: true, waited_ms: 2_000 });
    NodeView { report, process: ProcessState::Paused { pid: 7 }, startable: true }
}

/// An observation in which `n1` announces a drill on `n3`.
fn drilled(n2: NodeView, n3: NodeView) -> Observation {
    let drill = Drill {
        id: "d1".into(),
        kind: ALERTMANAGER.into(),
        node: "n3".into(),
        by: "ann".into(),
        is_over: false,
    };
    let mut observation = look(0, [well("n1"), n2, n3]);
    Arc::make_mut(&mut observation.cluster).nodes[0].stated =
        Some(Stated { drill: Some(drill), ..Stated::default() });
    observation
}

/// A daemon that has held the repair of `n3` back from second 2 to second 9.
fn waiting_daemon() -> Daemon {
    let mut daemon = Daemon::repairing();
    daemon.watch(1..2, &drilled(well("n2"), well("n3")));
    let decision = daemon.watch(2..10, &drilled(well("n2"), frozen()));

    assert!(daemon.steps.is_empty(), "{:?}", daemon.steps);
    assert!(!decision.wants_lease(), "other daemons may need the lease");
    assert!(matches!(&decision.plans[..], [plan] if !plan.needs_operator));
    daemon
}

fn end_of(daemon: &Daemon) -> Option<DeferralEnd> {
    match &daemon.tracker.deferral()?.state {
        DeferralState::Ended(end) => Some(end.clone()),
        _ => None,
    }
}

#[test]
fn the_alert_releases_the_repair() {
    let mut daemon = waiting_daemon();

    daemon.tracker.note_drill_alert();
    let decision = daemon.watch(10..11, &drilled(well("n2"), frozen()));

    assert_eq!(end_of(&daemon), Some(DeferralEnd::Alert { waited_ms: 8_000 }));
    assert_eq!(decision.start.len(), 1);
}

#[test]
fn an_alert_from_before_the_fault_releases_nothing() {
    let mut daemon = Daemon::repairing();
    daemon.watch(1..2, &drilled(well("n2"), well("n3")));

    daemon.tracker.note_drill_alert();
    daemon.watch(2..3, &drilled(well("n2"), well("n3")));
    daemon.watch(3..10, &drilled(well("n2"), frozen()));

    assert!(daemon.steps.is_empty());
}

#[test]
fn the_repair_begins_at_the_deadline_although_the_drill_is_still_announced() {
    let mut daemon = waiting_daemon();
    let observation = drilled(well("n2"), frozen());

    daemon.watch(10..42, &observation);
    assert!(daemon.steps.is_empty());

    assert_eq!(daemon.watch(42..43, &observation).start.len(), 1);
    assert_eq!(end_of(&daemon), Some(DeferralEnd::Deadline { limit_ms: 40_000 }));
}

#[test]
fn the_deadline_comes_before_a_short_watchdog() {
    let mut daemon = Daemon::repairing();
    let mut observation = drilled(well("n2"), frozen());
    let host = HostView { watchdog: Some(Duration::from_secs(15)), ..HostView::default() };
    observation.hosts.insert("n3".into(), host);

    daemon.watch(1..2, &drilled(well("n2"), well("n3")));
    daemon.watch(2..13, &observation);

    assert_eq!(end_of(&daemon), Some(DeferralEnd::Deadline { limit_ms: 10_000 }));
}

#[test]
fn a_restarted_daemon_does_not_wait_again() {
    let mut daemon = waiting_daemon().restarted();

    daemon.watch(10..13, &drilled(well("n2"), frozen()));

    assert_eq!(end_of(&daemon), Some(DeferralEnd::JoinedLate));
    assert!(!daemon.steps.is_empty());
}

#[test]
fn the_wait_ends_with_the_announcement() {
    let mut daemon = waiting_daemon();

    let decision = daemon.watch(10..11, &look(0, [well("n1"), well("n2"), frozen()]));

    assert_eq!(decision.start.len(), 1);
}

#[test]
fn another_lost_voter_ends_the_wait_and_is_repaired() {
    let mut daemon = waiting_daemon();

    daemon.watch(10..12, &drilled(dead(), frozen()));

    assert_eq!(end_of(&daemon), Some(DeferralEnd::VoterLost { voter: "n2".into() }));
    assert!(daemon.steps.iter().any(|step| step.contains("n2")), "{:?}", daemon.steps);
}

#[test]
fn another_fault_of_the_drilled_node_does_not_wait() {
    let mut daemon = waiting_daemon();

    daemon.watch(10..12, &drilled(well("n2"), dead()));

    assert_eq!(end_of(&daemon), Some(DeferralEnd::ProcessChanged));
    assert!(!daemon.steps.is_empty());
}
