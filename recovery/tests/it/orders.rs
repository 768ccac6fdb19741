//! An order reaches the daemon that must act on it, and its daemon notices when another order overwrites it.

use crate::sample::{dead, found, look, stopped, well};
use crate::simulated::Daemon;
use api::check_in::CheckInAnswer;
use api::repair_orders::{Retry, RetryState};
use api::service::{CheckIn, DaemonContact};
use api::witness::DaemonState;
use jiff::{SignedDuration, Timestamp};
use recovery::audit::incident_history::IncidentHistory;
use recovery::decide::holds;
use recovery::decide::pauses::{PauseOrder, PauseReceipt};
use recovery::decide::retries;
use recovery::observe::observation::{NodeView, Observation};
use recovery::status::{Confirmations, HoldsPart, PublishedStatus};
use std::sync::Arc;
use triage::{Cause, FaultKind};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn with_n2(n2: NodeView) -> Observation {
    look(0, [well("n1"), n2, well("n3")])
}

/// Lets two daemons hear of each other's holds.
fn meet(first: &mut Daemon, second: &mut Daemon, now: Timestamp) {
    first.write(holds::adopt(&first.history, &second.relayed(), now));
    second.write(holds::adopt(&second.history, &first.relayed(), now));
}

fn give(daemon: &mut Daemon, order: &PauseOrder, now: Timestamp) -> PauseReceipt {
    let receipt = order.receipt(&daemon.history, now);
    daemon.write([order.record(&daemon.history, now)]);
    receipt
}

fn pause(node: Option<&str>, by: &str, why: &str) -> PauseOrder {
    PauseOrder {
        on: true,
        node: node.map(str::to_owned),
        by: Some(by.into()),
        why: why.into(),
        ..PauseOrder::default()
    }
}

#[test]
fn a_pause_that_its_own_operator_has_shortened_at_another_daemon_is_noticed_and_can_be_given_again() {
    let rivals = [("ada", "a quick look"), ("ada", "a new disk")];
    for node in [None, Some("n2")] {
        for (by, why) in rivals {
            let mut first = Daemon::repairing();
            let mut second = Daemon::repairing();
            let long = pause(node, "ada", "a new disk");
            let short = PauseOrder { lasts: Some(SignedDuration::from_secs(8)), ..pause(node, by, why) };

            let lost = give(&mut first, &long, at(1));
            let of_short = give(&mut second, &short, at(2));
            meet(&mut first, &mut second, at(2));
            assert!(!lost.is_in_force(&first.history.pauses_in_force()), "{node:?} {by} {why}");

            let repeated = give(&mut first, &long, at(3));
            meet(&mut first, &mut second, at(3));
            assert!(of_short.is_in_force(&second.history.pauses_in_force()), "{node:?} {by} {why}");

            second.watch(4..30, &with_n2(dead()));
            assert!(second.steps.is_empty() && repeated.is_in_force(&second.history.pauses_in_force()));
        }
    }
}

#[test]
fn a_resume_is_not_undone_by_a_colleague_who_pauses_at_the_same_moment() {
    for node in [None, Some("n2")] {
        for has_heard_of_resume in [false, true] {
            let mut first = Daemon::repairing();
            let mut second = Daemon::repairing();
            give(&mut first, &pause(node, "ada", "a new disk"), at(1));
            meet(&mut first, &mut second, at(1));

            let resume = give(&mut first, &PauseOrder { on: false, ..pause(node, "ada", "done") }, at(2));
            if has_heard_of_resume {
                meet(&mut first, &mut second, at(2));
            }
            give(&mut second, &pause(node, "bob", "a quick look"), at(3));
            meet(&mut first, &mut second, at(3));

            for daemon in [&first, &second] {
                let pauses = daemon.history.pauses_in_force();
                assert!(resume.is_in_force(&pauses) && pauses.len() == 1, "{pauses:?}");
            }
        }
    }
}

#[test]
fn of_two_operators_who_take_a_fault_over_at_once_one_is_overruled() {
    let mut first = Daemon::repairing();
    let mut second = Daemon::repairing();
    let take_over = |daemon: &mut Daemon, by: &str, second: i64| {
        let fault = (FaultKind::Deadlock, None, vec!["n2".to_owned()]);
        daemon.write(holds::take_over(&daemon.history, at(second), "f", fault, by));
        daemon.history.take_overs[0].clone()
    };

    let of_ada = take_over(&mut first, "ada", 1);
    let of_bob = take_over(&mut second, "bob", 2);
    meet(&mut first, &mut second, at(2));

    assert_eq!(holds::overruled_by(&first.history.holds(), &of_ada), Some(&of_bob));
    assert_eq!(holds::overruled_by(&second.history.holds(), &of_bob), None);
}

fn answer(daemon: &Daemon, request: &Retry) -> Option<RetryState> {
    retries::state_of(&Vec::from_iter(daemon.history.retries()), request).cloned()
}

/// Asks `guard`, which sees `seen`, for another attempt through a daemon on another host.
fn ask_from_afar(guard: &mut Daemon, seen: &Observation) -> Option<RetryState> {
    ask_about(FaultKind::ProcessCrash, guard, seen)
}

fn ask_about(kind: FaultKind, guard: &mut Daemon, seen: &Observation) -> Option<RetryState> {
    let plans = guard.watch(1..300, seen).plans;
    let mut other = Daemon::repairing();
    let request = retries::request(&other.history, at(300), kind, "n2", "ada");
    other.write([retries::record(&other.history, at(300), request.clone())]);
    assert!(
        retries::serve(&other.history, at(300), &["n1".into()], &[]).is_empty(),
        "only the guard answers"
    );

    meet(guard, &mut other, at(300));
    guard.write(retries::serve(&guard.history, at(300), &["n2".into()], &plans));
    assert!(retries::serve(&guard.history, at(301), &["n2".into()], &plans).is_empty(), "it is served once");

    meet(guard, &mut other, at(301));
    answer(&other, &request)
}

#[test]
fn a_retry_reaches_the_daemon_that_has_given_up() {
    let mut guard = Daemon { fails: Some("start"), ..Daemon::repairing() };
    assert_eq!(ask_from_afar(&mut guard, &with_n2(dead())), Some(RetryState::Trying));

    let attempts = guard.steps.len();
    guard.watch(300..304, &with_n2(dead()));
    assert_eq!(guard.steps.len(), attempts + 1);
}

#[test]
fn a_retry_that_leads_to_no_attempt_says_why() {
    let mut paused = Daemon::repairing();
    give(&mut paused, &pause(Some("n2"), "bob", "a new disk"), at(0));
    let mut watching = Daemon::repairing();
    watching.policy.rule_mut(FaultKind::ProcessCrash).enabled = false;

    for (mut guard, n2, expected) in [
        (paused, dead(), "paused by bob"),
        (Daemon::repairing(), stopped(0), "stopped on purpose"),
        (watching, dead(), "does not repair"),
        (Daemon::repairing(), well("n2"), "no fault"),
    ] {
        let answer = ask_from_afar(&mut guard, &with_n2(n2));
        assert!(matches!(&answer, Some(RetryState::Refused { why }) if why.contains(expected)), "{answer:?}");
    }
}

fn with_damaged_database() -> Observation {
    let cause = *Cause::ALL.iter().find(|cause| cause.kind() == FaultKind::DatabaseCorruption).unwrap();
    Observation { findings: vec![found(cause, &["n2"])], ..with_n2(well("n2")) }
}

#[test]
fn a_retry_from_afar_ends_no_take_over() {
    for (kind, expected) in
        [(FaultKind::Deadlock, "no fault"), (FaultKind::DatabaseCorruption, "ann has taken")]
    {
        let mut guard = Daemon::repairing();
        let mut elsewhere = Daemon::repairing();
        let fault = (FaultKind::DatabaseCorruption, None, vec!["n2".to_owned()]);
        elsewhere.write(holds::take_over(&elsewhere.history, at(0), "f", fault, "ann"));
        meet(&mut guard, &mut elsewhere, at(0));

        let answer = ask_about(kind, &mut guard, &with_damaged_database());
        assert!(matches!(&answer, Some(RetryState::Refused { why }) if why.contains(expected)), "{answer:?}");

        let plans = guard.watch(301..330, &with_damaged_database()).plans;
        assert_eq!(plans[0].taken_over_by.as_deref(), Some("ann"));
        assert!(guard.steps.is_empty(), "{:?}", guard.steps);
    }
}

#[test]
fn a_retry_from_afar_renews_the_attempts_of_its_own_fault_only() {
    for (kind, is_meant) in [(FaultKind::NetworkPartition, true), (FaultKind::DatabaseCorruption, false)] {
        let mut guard = Daemon { fails: Some("start"), ..Daemon::repairing() };
        assert_eq!(ask_about(kind, &mut guard, &with_n2(dead())) == Some(RetryState::Trying), is_meant);

        let attempts = guard.steps.len();
        guard.watch(300..304, &with_n2(dead()));
        assert_eq!(guard.steps.len() > attempts, is_meant, "{kind}");
    }
}

#[test]
fn a_hand_back_from_afar_makes_the_guard_try_again() {
    let mut guard = Daemon { fails: Some("start"), ..Daemon::repairing() };
    let mut other = Daemon::repairing();
    let fault = (FaultKind::ProcessCrash, None, vec!["n2".to_owned()]);
    other.write(holds::take_over(&other.history, at(0), "f", fault, "ada"));
    meet(&mut guard, &mut other, at(0));
    let plans = guard.watch(1..300, &with_n2(dead())).plans;

    other.write(holds::retry(&other.history, at(300), "f", "ada").unwrap());
    let request = retries::request(&other.history, at(300), FaultKind::ProcessCrash, "n2", "ada");
    other.write([retries::record(&other.history, at(300), request.clone())]);
    meet(&mut guard, &mut other, at(300));
    guard.write(retries::serve(&guard.history, at(300), &["n2".into()], &plans));

    assert_eq!(answer(&guard, &request), Some(RetryState::Trying));
}

/// Another daemon as a node lists it, with the nodes that it says it guards.
type Listed = (DaemonContact, Option<Vec<String>>);

const RUNNING_MS: u64 = 100;
const SILENT_MS: u64 = 60_000;

fn listed(id: &str, host: &str, age_ms: u64, guards: Option<&[&str]>) -> Listed {
    let check_in = CheckIn { id: id.into(), host: host.into(), listen: ":1".into(), ..CheckIn::default() };
    let guards = guards.map(|nodes| nodes.iter().map(|node| (*node).to_owned()).collect());
    (DaemonContact { check_in, age_ms }, guards)
}

/// Shows the guard of `n1` these daemons, of which only the one with the id `informed` has its take-overs.
fn show(status: &mut PublishedStatus, daemons: &[Listed]) -> Confirmations {
    let mut answer = CheckInAnswer::default();
    answer.informed = vec!["informed".into()];
    let mut seen = with_n2(well("n2"));
    let node = &mut Arc::make_mut(&mut seen.cluster).nodes[0];
    for (contact, guards) in daemons {
        answer.daemons.push(contact.clone());
        node.service.as_mut().unwrap().daemons.push(contact.clone());
        if let Some(guards) = guards.clone() {
            let state = DaemonState { guards, ..DaemonState::default() };
            node.witness.get_or_insert_default().daemons.insert(contact.check_in.id.clone(), state);
        }
    }

    let own = DaemonState { guards: vec!["n1".into()], ..DaemonState::default() };
    status.note_check_in("n1", Some(answer));
    status.show_state(own, &IncidentHistory::default(), &seen);
    status.other_daemons(HoldsPart::TakeOvers)
}

#[test]
fn an_order_misses_a_silent_daemon_only_if_a_node_depends_on_it() {
    for (other, is_missed) in [
        (listed("other", "c", SILENT_MS, Some(&[])), false),
        (listed("other", "c", SILENT_MS, Some(&["n1", "n2"])), false),
        (listed("other", "c", SILENT_MS, Some(&["removed"])), false),
        (listed("other", "c", SILENT_MS, Some(&["n2", "n3"])), true),
        (listed("other", "c", SILENT_MS, None), true),
        (listed("other", "c", RUNNING_MS, Some(&[])), true),
        // Its successor has its address.
        (listed("other", "b", RUNNING_MS, Some(&["n2"])), false),
        (listed("other", "b", SILENT_MS, None), false),
        // Two hosts have one name.
        (listed("other", "b", RUNNING_MS, Some(&["n3"])), true),
    ] {
        let informed = listed("informed", "b", RUNNING_MS, Some(&["n2"]));
        let daemons = show(&mut PublishedStatus::default(), &[informed, other.clone()]);

        assert_eq!(daemons.reached, ["b (:1)"]);
        assert_eq!(!daemons.unreached.is_empty(), is_missed, "{other:?}");
    }
}

#[test]
fn a_daemon_that_changes_its_address_stays_one_daemon() {
    let mut status = PublishedStatus::default();
    let before = [listed("informed", "old", SILENT_MS, None)];
    show(&mut status, &before);
    show(&mut status, &[listed("informed", "new", RUNNING_MS, None)]);

    // A node may still list the earlier check-in.
    let expected = Confirmations { reached: vec!["new (:1)".into()], ..Confirmations::default() };
    assert_eq!(show(&mut status, &before), expected);
}

#[test]
fn a_daemon_that_is_gone_stays_excused_after_the_nodes_restart_but_not_while_none_answers() {
    let mut status = PublishedStatus::default();
    show(&mut status, &[listed("other", "c", SILENT_MS, Some(&[]))]);
    assert_eq!(show(&mut status, &[]).excused, ["c (:1)"]);

    status.note_check_in("n1", None);
    assert_eq!(status.other_daemons(HoldsPart::TakeOvers).unreached, ["c (:1)"]);
}
