use super::*;
use crate::{Cause, Memory};
use api::change::ReportedChange;
use jiff::Timestamp;

const HOUR: i64 = 3_600;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn change(second: i64, kind: ChangeKind, place: &str) -> Change {
    Change::new(at(second), kind, place, "x")
}

/// Lets a program whose clock is ahead by so many seconds report changes, which are dated by the true time.
fn report(known: &mut KnownChanges, from: &str, ahead: i64, changes: &[Change], now: i64) {
    let reported = |change: &Change| {
        let age_ms = at(now).duration_since(change.at).as_millis() as u64;
        let mut by_own_clock = change.clone();
        by_own_clock.at += SignedDuration::from_secs(ahead);
        ReportedChange::new(by_own_clock, age_ms)
    };
    let changes = Vec::from_iter(changes.iter().map(reported));
    known.add_report(ChangeReport { from, age_ms: 0, changes: &changes }, at(now));
}

fn listed(changes: &[Change], nodes: &[&str]) -> Vec<Change> {
    let mut view = ClusterView::join(&[], &Memory::default(), 1, at(HOUR));
    report(&mut view.changes, "n1", 0, changes, HOUR);
    before(&view, &finding(nodes))
}

fn finding(nodes: &[&str]) -> Finding {
    let cause = if nodes.is_empty() { Cause::NoWorkers } else { Cause::Crashed };
    Finding::first_seen(cause, nodes.iter().map(ToString::to_string).collect(), Vec::new(), at(0))
}

#[test]
fn a_change_is_known_once_and_at_the_true_time_whatever_the_reporters_clocks_say() {
    let setting = change(0, ChangeKind::Setting, "");
    let mut known = KnownChanges::default();
    for now in [5, 6] {
        report(&mut known, "n1", 3 * HOUR, std::slice::from_ref(&setting), now);
        report(&mut known, "n2", -HOUR, &[change(1, ChangeKind::Setting, "")], now);
    }
    assert_eq!(Vec::from_iter(known.iter()), [&setting]);

    report(&mut known, "n3", 0, &[], 23 * HOUR);
    assert_eq!(known.iter().count(), 1, "its reporters are silent");
    report(&mut known, "n3", 0, &[], 25 * HOUR);
    assert_eq!(known.iter().count(), 0);
}

#[test]
fn what_happened_twice_is_known_twice() {
    let twice = [change(0, ChangeKind::Program, "n1"), change(4, ChangeKind::Program, "n1")];
    let mut known = KnownChanges::default();
    report(&mut known, "n1", 0, &twice, 5);
    report(&mut known, "daemon", 0, &twice, 5);
    assert_eq!(Vec::from_iter(known.iter().cloned()), twice);
}

#[test]
fn a_change_follows_a_step_of_the_observers_clock_and_any_age_is_harmless() {
    let changes = [
        ReportedChange::new(change(0, ChangeKind::Config, "n1"), 5_000),
        ReportedChange::new(Change::default(), u64::MAX),
    ];
    let mut known = KnownChanges::default();
    for now in [5, HOUR + 5] {
        known.add_report(ChangeReport { from: "n1", age_ms: 0, changes: &changes }, at(now));
    }
    assert_eq!(Vec::from_iter(known.iter().map(|change| change.at)), [at(HOUR)]);
}

#[test]
fn an_incident_lists_the_hour_before_it_with_its_own_place_first() {
    let too_old = change(-HOUR - 1, ChangeKind::Config, "n3");
    let own = change(-900, ChangeKind::Config, "n3");
    let of_cluster = change(-600, ChangeKind::Setting, "");
    let elsewhere = change(-5, ChangeKind::Program, "n1");
    let own_boot = change(40, ChangeKind::Reboot, "n3");
    let other_boot = change(40, ChangeKind::Reboot, "n2");
    let the_fix = change(60, ChangeKind::Config, "n3");

    let all =
        [too_old, own.clone(), of_cluster.clone(), elsewhere.clone(), own_boot.clone(), other_boot, the_fix];
    assert_eq!(listed(&all, &["n3"]), [own_boot, own, of_cluster, elsewhere]);
}

#[test]
fn many_relabelled_workers_do_not_hide_a_revoked_token() {
    let token = change(-100, ChangeKind::Credential, "");
    let mut all = vec![token.clone()];
    for worker in (0..40).map(|number| format!("w{number}")) {
        all.push(change(-50, ChangeKind::WorkerLabels, &worker).with_values(Some("none"), Some(&worker)));
    }

    let listed = listed(&all, &[]);
    assert_eq!(listed.len(), MAX_LISTED);
    assert_eq!(listed.last(), Some(&token));
}

#[test]
fn a_record_keeps_what_a_restarted_observer_no_longer_hears() {
    let earlier = [change(-10, ChangeKind::Config, "n3"), change(-20, ChangeKind::Setting, "")];
    let now = [change(-21, ChangeKind::Setting, "")];
    assert_eq!(merge(&earlier, &now, &finding(&["n3"])), [earlier[0].clone(), now[0].clone()]);
}

fn sentences(changes: &[Change], nodes: &[&str]) -> Vec<String> {
    grouped(&listed(changes, nodes)).iter().map(ToString::to_string).collect()
}

fn worker_event(second: i64, worker: &str, event: &str) -> Change {
    change(second, ChangeKind::WorkerProcess, worker).with_values(None, Some(event))
}

#[test]
fn like_changes_are_one_sentence() {
    let edit = |node, value| change(-9, ChangeKind::Config, node).with_values(Some("1"), Some(value));
    let hold = |worker| {
        Change::new(at(-60), ChangeKind::Order, worker, &format!("{worker} was held"))
            .with_values(None, Some("hold"))
    };

    assert_eq!(
        sentences(&[edit("n1", "2"), edit("n2", "3"), edit("n3", "2"), hold("a"), hold("b")], &["n3"]),
        [
            "The config key x on n1 and n3 changed from 1 to 2",
            "The config key x on n2 changed from 1 to 3",
            "a was held (the same for b)"
        ]
    );
}

#[test]
fn a_fleets_restart_is_one_bounded_group_and_only_on_incidents_about_work() {
    let restarts =
        Vec::from_iter((10..50).map(|number| worker_event(-9, &format!("w{number}"), Change::RESTARTED)));

    assert_eq!(listed(&restarts, &[]).len(), groups::MAX_GROUPED);
    assert_eq!(sentences(&restarts, &[]), ["Workers w10, w11, w12 and at least 17 more restarted"]);
    assert_eq!(listed(&restarts, &["n1"]), []);
}

#[test]
fn a_stop_is_listed_only_for_a_worker_that_has_not_come_back() {
    let mut events = Vec::from(["a", "b", "c"].map(|worker| worker_event(-9, worker, Change::STOPPED)));
    events.push(worker_event(-5, "b", Change::RESTARTED));

    assert_eq!(sentences(&events, &[]), ["Worker b restarted", "Workers a and c stopped"]);
}

#[test]
fn a_change_is_left_out_if_it_was_undone_before_the_incident() {
    let set = |second, old, new| change(second, ChangeKind::Setting, "").with_values(Some(old), Some(new));
    assert_eq!(listed(&[set(-90, "1", "2"), set(-60, "2", "3"), set(-30, "3", "1")], &[]), []);
    assert_eq!(listed(&[set(-90, "1", "2"), set(30, "2", "1")], &[]), [set(-90, "1", "2")]);

    let secrets = [-90, -30].map(|second| change(second, ChangeKind::Credential, "n1"));
    assert_eq!(sentences(&secrets, &[]), ["The x on n1 changed 2 times"]);

    let pause =
        |second| Change::new(at(second), ChangeKind::Order, "", "Paused").with_values(None, Some("pause"));
    let resume = Change::new(at(-60), ChangeKind::Order, "", "Resumed").with_values(Some("pause"), None);
    assert_eq!(listed(&[pause(-90), resume.clone(), pause(-30)], &[]), [pause(-30)]);
    assert_eq!(listed(&[resume.clone(), pause(-30)], &[]), [pause(-30), resume]);
}
