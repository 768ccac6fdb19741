//! An order reaches the daemon that must act on it, and its daemon notices when another order overwrites it.

use crate::sample::{dead, look, stopped, well};
use crate::simulated::Daemon;
use jiff::{SignedDuration, Timestamp};
use recovery::decide::holds;
use recovery::decide::pauses::{PauseOrder, PauseReceipt};
use recovery::decide::retries::{self, Answer};
use recovery::observe::observation::{NodeView, Observation};
use triage::FaultKind;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn with_n2(n2: NodeView) -> Observation {
    look(0, [well("n1"), n2, well("n3")])
}

/// Lets two daemons hear of each other's holds.
fn meet(first: &mut Daemon, second: &mut Daemon, now: Timestamp) {
    first.write(holds::adopt(&first.history, &second.history.holds(), now));
    second.write(holds::adopt(&second.history, &first.history.holds(), now));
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
        by: by.into(),
        why: why.into(),
        ..PauseOrder::default()
    }
}

#[test]
fn a_pause_that_a_shorter_one_has_overwritten_is_noticed_and_can_be_given_again() {
    let rivals = [("bob", "a quick look"), ("ada", "a quick look"), ("ada", "a new disk")];
    for node in [None, Some("n2")] {
        for (by, why) in rivals {
            let mut first = Daemon::repairing();
            let mut second = Daemon::repairing();
            let long = pause(node, "ada", "a new disk");
            let short = PauseOrder { lasts: Some(SignedDuration::from_secs(8)), ..pause(node, by, why) };

            let lost = give(&mut first, &long, at(1));
            let of_short = give(&mut second, &short, at(2));
            meet(&mut first, &mut second, at(2));
            assert!(!lost.is_in_force(&first.history.holds()), "{node:?} {by} {why}");

            let repeated = give(&mut first, &long, at(3));
            meet(&mut first, &mut second, at(3));
            assert!(of_short.is_in_force(&second.history.holds()), "{node:?} {by} {why}");

            second.watch(4..30, &with_n2(dead()));
            assert!(second.steps.is_empty() && repeated.is_in_force(&second.history.holds()));
        }
    }
}

#[test]
fn a_resume_is_undone_only_by_the_return_of_the_pause_that_it_ended() {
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

            assert_eq!(resume.is_in_force(&first.history.holds()), has_heard_of_resume, "{node:?}");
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

/// Asks `guard`, which sees `seen`, for another attempt through a daemon on another host.
fn ask_from_afar(guard: &mut Daemon, seen: &Observation) -> Option<Answer> {
    let plans = guard.watch(1..300, seen).plans;
    let mut other = Daemon::repairing();
    let record = retries::request(&other.history, at(300), "n2", "ada");
    let request = record.take_over.clone().unwrap();
    other.write([record]);
    assert!(
        retries::serve(&other.history, at(300), &["n1".into()], &[]).is_empty(),
        "only the guard answers"
    );

    meet(guard, &mut other, at(300));
    guard.write(retries::serve(&guard.history, at(300), &["n2".into()], &plans));
    assert!(retries::serve(&guard.history, at(301), &["n2".into()], &plans).is_empty(), "it is served once");

    meet(guard, &mut other, at(301));
    retries::answer(&other.history.holds(), &request)
}

#[test]
fn a_retry_reaches_the_daemon_that_has_given_up() {
    let mut guard = Daemon { fails: Some("start"), ..Daemon::repairing() };
    assert_eq!(ask_from_afar(&mut guard, &with_n2(dead())), Some(Answer::Trying));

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
        assert!(matches!(&answer, Some(Answer::Blocked(why)) if why.contains(expected)), "{answer:?}");
    }
}
