//! Any number of operators keep their own pauses, also beside the daemons and nodes of release 0.3.0.
//!
//! That release knows only [`Holds`]. The texts in these tests are as it writes them.

use crate::sample::{look, well};
use crate::simulated::Daemon;
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::one_line;
use api::repair_orders::{MAX_PAUSES, Pause, RetryState, released_form};
use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use recovery::audit::record::Record;
use recovery::decide::holds::{self, Relayed};
use recovery::decide::pauses::{PauseOrder, PauseReceipt, PauseRefusal};
use serde_json::json;
use std::collections::BTreeSet;

const SCOPES: [Option<&str>; 2] = [None, Some("n2")];

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn pause(node: Option<&str>, by: &str, why: &str, seconds: Option<i64>) -> PauseOrder {
    PauseOrder {
        on: true,
        node: node.map(str::to_owned),
        by: Some(by.to_owned()),
        why: why.to_owned(),
        lasts: seconds.map(SignedDuration::from_secs),
        ..PauseOrder::default()
    }
}

fn resume(node: Option<&str>, by: &str) -> PauseOrder {
    PauseOrder { on: false, ..pause(node, by, "done", None) }
}

fn give(daemon: &mut Daemon, order: &PauseOrder, second: i64) -> PauseReceipt {
    assert_eq!(order.refusal(&daemon.history, at(second)), None);
    let receipt = order.receipt(&daemon.history, at(second));
    daemon.write([order.record(&daemon.history, at(second))]);
    receipt
}

/// Lets the daemon adopt what a node relays, which must be settled after one round.
fn tell(daemon: &mut Daemon, relayed: &Relayed) {
    daemon.write(holds::adopt(&daemon.history, relayed, at(1)));
    assert_eq!(holds::adopt(&daemon.history, relayed, at(1)), []);
}

fn meet(first: &mut Daemon, second: &mut Daemon) {
    tell(first, &second.relayed());
    tell(second, &first.relayed());
    tell(first, &second.relayed());
}

fn meet_through_released_nodes(first: &mut Daemon, second: &mut Daemon) {
    tell(first, &second.history.holds().into());
    tell(second, &first.history.holds().into());
}

fn let_time_pass(daemon: &mut Daemon, second: u64) {
    daemon.sees(&look(second * 1_000, [well("n1"), well("n2"), well("n3")]));
}

fn operators(daemon: &Daemon) -> BTreeSet<String> {
    daemon.history.pauses_in_force().into_iter().map(|pause| pause.by.unwrap_or_default()).collect()
}

fn names(numbers: impl Iterator<Item = i64>) -> BTreeSet<String> {
    numbers.map(name).collect()
}

fn name(number: i64) -> String {
    format!("operator-{number}@desk (not logged in)")
}

fn text_of(daemon: &Daemon, node: Option<&str>) -> Option<String> {
    released_form::text_in(&daemon.history.holds(), node).text
}

/// What a released daemon relays after it has written this text.
fn from_released_daemon(node: Option<&str>, text: Option<&str>, version: u64) -> Relayed {
    let state = if text.is_some() { "held" } else { "withdrawn" };
    let holds = match node {
        None => json!({"version": version, "why": text}),
        Some(node) => json!({"take_overs": [
            {"version": version, "state": state, "kind": "pause", "nodes": [node], "by": text.unwrap_or("carl")}
        ]}),
    };
    serde_json::from_value(holds).unwrap()
}

fn paused_by_twenty(node: Option<&str>) -> Daemon {
    let mut daemon = Daemon::repairing();
    for number in 0..20 {
        give(&mut daemon, &pause(node, &name(number), "a long piece of work", Some(100 + number)), 1);
    }
    daemon
}

#[test]
fn fifty_operators_at_two_daemons_keep_their_own_reason_end_and_resume() {
    let reason = |number: i64| format!("disk {number}; and by bob: {}", "x".repeat(400));
    for node in SCOPES {
        let mut daemons = [Daemon::repairing(), Daemon::repairing()];
        for number in 0..50 {
            let order = pause(node, &name(number), &reason(number), Some(100 - number));
            give(&mut daemons[number as usize % 2], &order, 1);
        }
        let [mut first, mut second] = daemons;
        meet(&mut first, &mut second);

        let mut second = second.restarted();
        assert_eq!(operators(&second), names(0..50));
        let is_whole = |pause: &Pause| (0..50).any(|n| pause.by == Some(name(n)) && pause.why == reason(n));
        assert!(second.history.pauses_in_force().iter().all(is_whole));

        give(&mut first, &resume(node, &name(1)), 2);
        let_time_pass(&mut second, 61);
        meet(&mut first, &mut second);
        assert_eq!(operators(&first), names((0..40).filter(|number| *number != 1)));
        assert_eq!(first.history.holds(), second.history.holds());

        let_time_pass(&mut first, 101);
        assert_eq!(text_of(&first, node), None);
    }
}

#[test]
fn a_pause_past_the_limit_is_refused_but_one_in_force_can_be_extended() {
    for (why, expected_count) in [("work".to_owned(), MAX_PAUSES..MAX_PAUSES + 1), ("𝄞".repeat(500), 50..60)]
    {
        let mut daemon = Daemon::repairing();
        let order = |number: i64| pause(Some("n2"), &name(number), &why, Some(60));
        let mut count = 0;
        while order(count).refusal(&daemon.history, at(1)).is_none() {
            daemon.write([order(count).record(&daemon.history, at(1))]);
            count += 1;
        }

        assert!(expected_count.contains(&(count as usize)), "{count}");
        let refusal = order(count).refusal(&daemon.history, at(1));
        assert_eq!(refusal, Some(PauseRefusal::TooMany { count: count as usize }));
        assert_eq!(order(0).refusal(&daemon.history, at(2)), None);
    }
}

#[test]
fn a_resume_after_the_own_pause_has_expired_spares_the_colleagues_once() {
    let mut daemon = Daemon::repairing();
    give(&mut daemon, &pause(None, "ann", "a new disk", None), 1);
    give(&mut daemon, &pause(None, "bob", "a quick look", Some(8)), 1);
    let_time_pass(&mut daemon, 10);

    give(&mut daemon, &resume(None, "bob"), 11);
    assert_eq!(daemon.history.brake.as_deref(), Some("ordered by ann: a new disk"));

    give(&mut daemon, &resume(None, "bob"), 12);
    assert_eq!(daemon.history.brake, None);
}

#[test]
fn a_released_daemon_gets_the_texts_that_it_would_write_itself() {
    let shares = "bob: upgrade (until 1970-01-01 00:01:01 UTC); and by ann: new disk";
    for (node, expected) in [(None, format!("ordered by {shares}")), (Some("n2"), shares.to_owned())] {
        let mut daemon = Daemon::repairing();
        give(&mut daemon, &pause(node, "ann", "new disk", None), 1);
        give(&mut daemon, &pause(node, "bob", "upgrade", Some(60)), 1);

        assert_eq!(text_of(&daemon, node), Some(expected));
        assert!(["brake", "config"].contains(&json!(daemon.last())["phase"].as_str().unwrap()));
    }
}

#[test]
fn a_released_daemon_adds_and_ends_its_own_pause_without_harm_to_those_it_cannot_see() {
    for node in SCOPES {
        let mut daemon = paused_by_twenty(node);
        let text = text_of(&daemon, node).unwrap();

        tell(&mut daemon, &from_released_daemon(node, Some(&format!("{text}; and by c: d")), 5_000));
        assert_eq!(operators(&daemon), &names(0..20) | &BTreeSet::from(["c".to_owned()]));

        tell(&mut daemon, &from_released_daemon(node, Some(&text), 6_000));
        assert_eq!(operators(&daemon), names(0..20));

        tell(&mut daemon, &from_released_daemon(node, None, 7_000));
        assert_eq!((operators(&daemon), text_of(&daemon, node)), (BTreeSet::new(), None));
    }
}

#[test]
fn the_text_of_a_much_paused_node_keeps_room_for_an_operator_at_a_released_daemon() {
    let mut daemon = Daemon::repairing();
    for number in 0..5 {
        give(&mut daemon, &pause(Some("n2"), &name(number), "a long piece of work", None), 1);
    }

    let text = text_of(&daemon, Some("n2")).unwrap();
    let shared = format!("{text}; and by carl@desk (not logged in): a broken fan");
    assert!(shared.chars().count() <= 128, "{shared}");
}

#[test]
fn a_released_audit_log_becomes_typed_records() {
    let entry = |kind: &str, state: &str, by: &str| json!({"version": 7, "state": state, "kind": kind, "nodes": ["n2"], "by": by});
    let lines = [
        json!({"phase": "brake", "on": true, "pause_version": 5, "by": "ann", "detail": "rack: row 4"}),
        json!({"phase": "config", "take_over": entry("pause", "held", "bob: disk; and by carl: fan")}),
        json!({"phase": "config", "take_over": entry("retry:deadlock", "withdrawn", "dora")}),
    ];
    let mut daemon = Daemon::repairing();
    for mut line in lines {
        let common = json!({"at": at(1), "id": "daemon", "generation": 1, "detail": ""});
        for (key, value) in common.as_object().unwrap() {
            line.as_object_mut().unwrap().entry(key).or_insert(value.clone());
        }
        daemon.write([serde_json::from_value::<Record>(line).unwrap()]);
    }
    let before = daemon.history.holds();

    tell(&mut daemon, &Relayed::default());

    assert_eq!(daemon.history.holds(), before);
    assert_eq!(Vec::from_iter(operators(&daemon)), ["ann", "bob", "carl"]);
    assert_eq!(daemon.history.retries().next().unwrap().state, RetryState::Asked { by: "dora".into() });
    assert_eq!(daemon.history.active_take_overs().count(), 0);
}

#[test]
fn a_released_daemons_end_of_a_pause_is_stored_as_it_was_sent() {
    let mut daemon = Daemon::repairing();
    give(&mut daemon, &pause(Some("n2"), "ann", "disk", Some(8)), 1);
    let held = daemon.history.take_overs[0].clone();
    let_time_pass(&mut daemon, 10);

    let over = TakeOver { version: held.version + 1, state: TakeOverState::Over, ..held };
    tell(&mut daemon, &Holds { take_overs: vec![over.clone()], ..Holds::default() }.into());

    assert_eq!(daemon.history.take_overs, [over]);
}

#[test]
fn a_copy_from_released_nodes_gives_way_to_its_original() {
    let mut first = Daemon::repairing();
    let mut second = Daemon::repairing();
    give(&mut first, &pause(None, "ann", "new disk", None), 1);
    meet_through_released_nodes(&mut first, &mut second);
    assert_eq!(second.history.brake.as_deref(), Some("new disk"));

    meet(&mut first, &mut second);

    assert_eq!(Vec::from_iter(operators(&first)), ["ann"]);
    assert_eq!(Vec::from_iter(operators(&second)), ["ann"]);
}

#[test]
fn a_pause_survives_the_nodes_upgrade_after_a_colleague_with_the_same_reason_has_resumed() {
    for (resuming, remaining) in [("ann", "bob"), ("bob", "ann")] {
        let mut first = Daemon::repairing();
        let mut second = Daemon::repairing();
        let orders = [
            pause(None, "ann", "upgrade", None),
            pause(None, "bob", "upgrade", None),
            resume(None, resuming),
        ];
        for (order, time) in orders.iter().zip(1..) {
            give(&mut first, order, time);
            meet_through_released_nodes(&mut first, &mut second);
        }

        meet(&mut first, &mut second);

        assert_eq!(Vec::from_iter(operators(&first)), [remaining]);
        assert_eq!(Vec::from_iter(operators(&second)), [remaining]);
    }
}

/// A released daemon takes a share without a name for that of the operator who paused first.
#[test]
fn the_text_still_names_the_remaining_operator_after_the_first_has_resumed() {
    let mut daemon = Daemon::repairing();
    give(&mut daemon, &pause(None, "ann", "new disk", None), 1);
    give(&mut daemon, &pause(None, "bob", "upgrade", None), 2);

    give(&mut daemon, &resume(None, "ann"), 3);
    assert_eq!(text_of(&daemon, None).as_deref(), Some("ordered by bob: upgrade"));

    give(&mut daemon, &pause(None, "bob", "a longer upgrade", None), 4);
    assert_eq!(text_of(&daemon, None).as_deref(), Some("ordered by bob: a longer upgrade"));
}

#[test]
fn a_text_that_overtakes_its_records_ends_no_pause_that_it_newly_hides() {
    let mut first = paused_by_twenty(None);
    let mut second = Daemon::repairing();
    meet(&mut first, &mut second);

    give(&mut first, &pause(None, &name(20), "a long piece of work", Some(200)), 2);
    meet_through_released_nodes(&mut first, &mut second);
    meet(&mut first, &mut second);

    assert_eq!(operators(&first), names(0..21));
    assert_eq!(operators(&second), names(0..21));
}

#[test]
fn a_daemon_behind_released_nodes_passes_on_the_pauses_that_it_cannot_see() {
    for node in SCOPES {
        let mut first = paused_by_twenty(node);
        let mut second = Daemon::repairing();
        meet_through_released_nodes(&mut first, &mut second);

        give(&mut second, &pause(node, "c", "d", None), 2);
        assert!(give(&mut second, &resume(node, &name(0)), 3).is_own_pause_hidden);
        meet_through_released_nodes(&mut first, &mut second);
        assert_eq!(operators(&first), &names(0..20) | &BTreeSet::from(["c".to_owned()]));

        give(&mut second, &resume(node, &name(0)), 4);
        meet_through_released_nodes(&mut first, &mut second);
        assert_eq!(text_of(&first, node), None);
    }
}

const TEXT: &str =
    r"(ordered by|; and by|:|;| | |é|others #1|a long disk|\(until 2030-01-01 00:00:00 UTC\)){0,12}";

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..Default::default() })]

    #[test]
    fn a_released_node_relays_every_text_whole_and_with_its_latest_end(
        orders in prop::collection::vec((TEXT, TEXT, prop::option::of(1..1_000_i64)), 1..16),
        is_for_one_node: bool,
    ) {
        let (node, max_chars) = if is_for_one_node { (Some("n2"), 128) } else { (None, 1_000) };
        let mut daemon = Daemon::repairing();
        for (number, (by, why, seconds)) in orders.iter().enumerate() {
            give(&mut daemon, &pause(node, &format!("{number}{by}"), &one_line(why, 500), *seconds), 0);
        }
        let text = text_of(&daemon, node).unwrap();
        prop_assert_eq!(&one_line(&text, max_chars), &text);

        let ends = released_form::pause_ends(&daemon.history.holds());
        let lengths: Option<Vec<i64>> = orders.iter().map(|(_, _, seconds)| *seconds).collect();
        let latest_end = lengths.and_then(|lengths| lengths.into_iter().max()).map(at);
        prop_assert_eq!(ends.all.or(ends.nodes.get("n2").copied()), latest_end);

        // The same text from a released daemon must mean the same pauses.
        let pauses = daemon.history.pauses_in_force();
        prop_assert_eq!(pauses.len(), orders.len());
        tell(&mut daemon, &from_released_daemon(node, Some(&text), 9_000));
        prop_assert_eq!(daemon.history.pauses_in_force(), pauses);
    }

    #[test]
    fn any_text_from_a_released_daemon_pauses(text in TEXT, is_for_one_node: bool) {
        let node = is_for_one_node.then_some("n2");
        let mut daemon = Daemon::repairing();

        tell(&mut daemon, &from_released_daemon(node, Some(&one_line(&text, 128)), 5));

        prop_assert!(text_of(&daemon, node).is_some() && !daemon.history.pauses_in_force().is_empty());
    }
}
