//! Rounds: what is done over time, with a cluster that exists only as looks.

use crate::sample::{dead, look, refusing, sighting, silent, stopped, well, well_in};
use crate::simulated::Daemon;
use jiff::Timestamp;
use proptest::prelude::*;
use recovery::audit::record::{Phase, Record};
use recovery::decide::CheckUrgency;
use recovery::decide::step::{Gate, Lease, Outcome};
use recovery::observe::observation::{NodeView, ProcessState};
use std::collections::BTreeMap;
use triage::{FaultKind, ScrapeFailure};

#[test]
fn stops_that_cost_the_majority_get_no_grace_and_lost_workers_need_an_operator() {
    let asks = |look| Daemon::new().watch(1..10, &look).plans.iter().any(|plan| plan.needs_operator);
    assert!(!asks(look(0, [well("n1"), well("n2"), stopped(500)])));
    let mut alone = well("n1");
    let status = &mut alone.report.as_mut().unwrap().status;
    (status.role, status.current_leader) = (api::cluster::Role::Candidate, None);
    status.peers.iter_mut().for_each(|peer| (peer.reachable, peer.last_contact_ms) = (false, Some(9_000)));
    assert!(asks(look(0, [alone, stopped(500), stopped(500)])));

    let mut serving = look(0, [well("n1"), well("n2"), well("n3")]);
    serving.findings.push(crate::sample::found(triage::Cause::NoWorkers, &[]));
    assert!(asks(serving));
}

/// However long it takes, and even with no peer left to say so.
#[test]
fn what_was_stopped_on_purpose_stays_down_until_somebody_starts_it() {
    let mut daemon = Daemon::new();
    let all_stopped = || [stopped(500), stopped(500), stopped(500)];
    for second in 1..30 {
        assert!(daemon.starts(second * 1_000, all_stopped()).is_empty());
    }
    let denied = |phase, record: &Record| record.phase == phase && record.nodes == ["n2"];
    let said = daemon.records.iter().filter(|record| denied(Phase::Denied, record)).collect::<Vec<_>>();
    assert_eq!(said.len(), 1, "said once, not every round");
    assert_eq!(
        (said[0].gate, said[0].detail.as_str()),
        (
            Some(Gate::Stopped),
            "n2 was stopped on purpose at 1970-01-01 00:00 UTC; it stays down until you start it"
        )
    );
    let mut daemon = daemon.restarted();
    for second in 30..200 {
        assert!(daemon.starts(second * 1_000, all_stopped()).is_empty());
    }
    let pages = daemon.records.iter().filter(|record| denied(Phase::NeedsPerson, record)).count();
    assert_eq!(pages, 1, "after its grace an operator is alerted, once");
    // It is started, and crashes: that is confirmed like any other crash, and repaired.
    let crashed = || [stopped(500), dead(), stopped(500)];
    assert!(daemon.starts(200_000, crashed()).is_empty());
    assert_eq!(daemon.starts(201_000, crashed()), ["n2"]);
}

#[test]
fn a_node_that_is_stopped_while_it_is_repaired_has_not_failed() {
    let mut daemon = Daemon::new();
    daemon.sees(&look(1_000, n2_dead()));
    assert_eq!(daemon.starts(2_000, n2_dead()), ["n2"]);
    let n2_stopped = || [well("n1"), stopped(2_500), well("n3")];
    for second in 3..30 {
        assert!(daemon.starts(second * 1_000, n2_stopped()).is_empty());
    }
    let ends: Vec<_> = daemon.records.iter().filter_map(|record| record.outcome).collect();
    assert_eq!(ends, [Outcome::Gone]);
    assert!(daemon.history.attempts_for("process_crash/n2").is_fresh());
}

#[test]
fn an_empty_cluster_in_place_of_the_known_one_is_left_alone() {
    let replaced = || [well_in("d", None, "n1"), dead(), well_in("d", None, "n3")];
    let mut daemon = Daemon::new();
    for second in 1..10 {
        assert!(daemon.starts(second * 1_000, replaced()).is_empty());
    }
    let mut daemon = daemon.restarted();
    for second in 10..20 {
        assert!(daemon.starts(second * 1_000, replaced()).is_empty());
    }
    assert_eq!(daemon.phases(), [Phase::Seen, Phase::NeedsPerson]);
    assert_eq!(daemon.last().evidence[0], "cluster replaced: c is gone, d is empty");
    // An operator accepts it.
    let at = Timestamp::from_millisecond(20_000).unwrap();
    let accepted =
        Record::new(at, &daemon.last().id.clone(), Phase::Acknowledged, 20, "a person took it over");
    daemon.history.apply(&accepted);
    daemon.records.push(accepted);
    assert!(daemon.starts(20_000, replaced()).is_empty());
    assert_eq!(daemon.history.cluster_id.as_deref(), Some("d"));
    assert_eq!(daemon.starts(21_000, replaced()), ["n2"]);
}

#[test]
fn a_restored_cluster_names_the_one_it_came_from_and_is_no_fault() {
    let mut daemon = Daemon::new();
    daemon.sees(&look(1_000, ["n1", "n2", "n3"].map(|node| well_in("d", Some("c"), node))));
    assert_eq!(daemon.history.cluster_id.as_deref(), Some("d"));
    assert_eq!(daemon.phases(), []);
}

fn n2_dead() -> [NodeView; 3] {
    [well("n1"), dead(), well("n3")]
}

fn all_well() -> [NodeView; 3] {
    [well("n1"), well("n2"), well("n3")]
}

#[test]
fn a_crash_is_confirmed_repaired_and_verified() {
    let mut daemon = Daemon::new();
    assert!(daemon.starts(1_000, n2_dead()).is_empty(), "one round proves nothing");
    assert_eq!(daemon.phases(), []);
    assert!(daemon.starts(1_100, n2_dead()).is_empty(), "two looks at once are one round");
    assert_eq!(daemon.starts(2_000, n2_dead()), ["n2"]);
    assert_eq!(daemon.phases(), [Phase::Seen, Phase::Planned, Phase::Intent]);
    let decision =
        daemon.sees(&look(2_200, [well("n1"), refusing(ProcessState::Running { pid: None }), well("n3")]));
    assert_eq!((decision.pace, decision.start.len()), (CheckUrgency::Verifying, 0));
    let decision = daemon.sees(&look(3_000, all_well()));
    assert_eq!(daemon.last().outcome, Some(Outcome::Repaired));
    assert_eq!(daemon.last().took_ms, Some(2_000));
    assert!(decision.plans.is_empty());
    // Killed again right after: repaired at once, without a cooldown.
    assert!(daemon.starts(3_500, n2_dead()).is_empty());
    assert_eq!(daemon.starts(4_000, n2_dead()), ["n2"]);
}

#[test]
fn a_whole_cluster_that_lost_its_power_comes_back_at_once() {
    let mut daemon = Daemon::new();
    assert!(daemon.starts(1_000, [dead(), dead(), dead()]).is_empty());
    assert_eq!(daemon.starts(2_000, [dead(), dead(), dead()]), ["n1", "n2", "n3"]);
}

#[test]
fn recovery_forgets_old_observations() {
    let mut daemon = Daemon::new();
    assert!(daemon.starts(1_000, n2_dead()).is_empty());
    // The daemon was stopped for a minute: what it saw before proves nothing.
    assert!(daemon.starts(61_000, n2_dead()).is_empty());
    assert_eq!(daemon.starts(62_000, n2_dead()), ["n2"]);
    // A look without the fault in between resets the count.
    let mut daemon = Daemon::new();
    assert!(daemon.starts(1_000, n2_dead()).is_empty());
    assert!(daemon.starts(2_000, all_well()).is_empty());
    assert!(daemon.starts(3_000, n2_dead()).is_empty());
}

#[test]
fn repairs_never_overlap() {
    let mut daemon = Daemon::new();
    daemon.sees(&look(1_000, n2_dead()));
    assert_eq!(daemon.starts(2_000, n2_dead()), ["n2"]);
    // While it is under way, other symptoms of the node are not causes, whatever wakes the daemon.
    for step in 1..100 {
        let mut seen =
            look(2_000 + step * 200, [well("n1"), refusing(ProcessState::Running { pid: None }), well("n3")]);
        seen.findings =
            vec![sighting(FaultKind::ProcessCrash, &["n2"]), sighting(FaultKind::SlowFollower, &["n2"])];
        let decision = daemon.sees(&seen);
        assert!(decision.start.is_empty());
        assert_eq!(decision.plans.len(), 1, "{:?}", decision.plans);
    }
    // Another node's crash is a separate repair.
    let two_down = || [dead(), refusing(ProcessState::Running { pid: None }), well("n3")];
    daemon.sees(&look(23_000, two_down()));
    assert_eq!(daemon.starts(24_000, two_down()), ["n1"]);
}

#[test]
fn failed_attempts_end_with_a_page_and_a_person_gives_another_try() {
    let mut daemon = Daemon::new();
    let mut starts = Vec::new();
    for second in 1..400u64 {
        starts.extend(daemon.starts(second * 1_000, n2_dead()).iter().map(|_| second));
    }
    // Confirmed, then after 10 s, then after 20 s; a fourth attempt is over the budget of three.
    assert_eq!(starts.len(), 3, "{starts:?}");
    assert!(starts[1] - starts[0] >= 10 && starts[2] - starts[1] >= 20, "{starts:?}");
    assert_eq!((daemon.last().phase, daemon.last().gate), (Phase::NeedsPerson, Some(Gate::Budget)));
    let pages = daemon.records.iter().filter(|r| r.phase == Phase::NeedsPerson).count();
    assert_eq!(pages, 3, "said once for each failed start, not every round");
    let mut daemon = daemon.restarted();
    for second in 400..500u64 {
        assert!(
            daemon.starts(second * 1_000, n2_dead()).is_empty(),
            "a restart of the daemon forgets nothing"
        );
    }
    // The node comes back by other means; after the hold time its budget is fresh.
    for second in 500..520u64 {
        daemon.sees(&look(second * 1_000, all_well()));
    }
    assert!(daemon.history.attempts_for("process_crash/n2").is_fresh());
    daemon.sees(&look(521_000, n2_dead()));
    assert_eq!(daemon.starts(522_000, n2_dead()), ["n2"]);
}

#[test]
fn daemon_crash_mid_plan_resumes_safely() {
    let announced = || {
        let mut daemon = Daemon::new();
        daemon.sees(&look(1_000, n2_dead()));
        assert_eq!(daemon.starts(2_000, n2_dead()), ["n2"]);
        daemon.restarted()
    };
    // The step was taken: it is verified, not repeated.
    let mut daemon = announced();
    let starting = || [well("n1"), refusing(ProcessState::Running { pid: Some(5) }), well("n3")];
    for at_ms in [3_000, 4_000, 5_000] {
        assert!(daemon.starts(at_ms, starting()).is_empty());
    }
    daemon.sees(&look(6_000, all_well()));
    assert_eq!(daemon.last().outcome, Some(Outcome::Repaired));
    // It was not taken, or failed: that is an attempt that failed, and its cooldown holds.
    let mut daemon = announced();
    assert!(daemon.starts(3_000, n2_dead()).is_empty());
    assert_eq!(daemon.records.iter().filter(|r| r.outcome == Some(Outcome::Failed)).count(), 1);
    for second in 4..13 {
        assert!(daemon.starts(second * 1_000, n2_dead()).is_empty(), "second {second}");
    }
    assert_eq!(daemon.starts(13_000, n2_dead()), ["n2"]);
    // The state is unclear: nothing is done and nothing is concluded.
    let mut daemon = announced();
    let unclear = || [well("n1"), refusing(ProcessState::Unclear { why: "?".into() }), well("n3")];
    for second in 3..10 {
        assert!(daemon.starts(second * 1_000, unclear()).is_empty());
    }
    assert!(daemon.records.iter().all(|record| record.outcome.is_none()));
}

#[test]
fn the_brake_an_acknowledgement_and_denials_survive_a_restart() {
    let mut daemon = Daemon::new();
    let at = |ms| Timestamp::from_millisecond(ms).unwrap();
    let mut brake = Record::new(at(500), "daemon", Phase::Brake, 1, "a person");
    brake.on = Some(true);
    daemon.history.apply(&brake);
    daemon.records.push(brake);
    for second in 1..10 {
        assert!(daemon.starts(second * 1_000, n2_dead()).is_empty());
    }
    assert_eq!(daemon.phases(), [Phase::Brake, Phase::Seen, Phase::NeedsPerson]);
    let mut daemon = daemon.restarted();
    for second in 10..20 {
        assert!(daemon.starts(second * 1_000, n2_dead()).is_empty());
    }
    assert_eq!(daemon.phases(), [Phase::Brake, Phase::Seen, Phase::NeedsPerson], "nothing is said twice");
    let mut release = Record::new(at(20_000), "daemon", Phase::Brake, 20, "go on");
    release.on = Some(false);
    daemon.history.apply(&release);
    assert_eq!(daemon.starts(20_500, n2_dead()), ["n2"]);
}

#[test]
fn the_lease_is_left_to_those_who_can_take_the_step() {
    let wants = |startable: bool, change: fn(&mut Daemon)| {
        let mut daemon = Daemon::repairing();
        daemon.lease = Lease::Taken;
        change(&mut daemon);
        let wants = |round: u64| {
            let report = Err(ScrapeFailure::TimedOut { connected: true, waited_ms: 500 });
            let hangs = NodeView { report, process: ProcessState::Paused { pid: 7 }, startable };
            let mut seen = look(1_000 * round, [well("n1"), hangs, well("n3")]);
            seen.findings = vec![sighting(FaultKind::Deadlock, &["n2"])];
            daemon.sees(&seen).wants_lease()
        };
        (1..20).map(wants).last().unwrap()
    };
    assert!(wants(true, |_| {}));
    assert!(!wants(false, |_| {}), "its process is on another host");
    assert!(!wants(true, |daemon| daemon.policy.rule_mut(FaultKind::Deadlock).enabled = false));
}

#[test]
fn a_dry_run_goes_as_far_as_the_step() {
    let mut daemon = Daemon::new();
    daemon.dry_run = true;
    for second in 1..10 {
        assert!(daemon.starts(second * 1_000, n2_dead()).is_empty());
    }
    assert_eq!(daemon.phases(), [Phase::Seen, Phase::Denied]);
    assert_eq!(daemon.last().detail, "would start the process of n2");
    assert_eq!(daemon.last().outcome, Some(Outcome::DryRun));
}

#[test]
fn what_is_not_repaired_is_paged_once_and_ends_by_itself() {
    let mut daemon = Daemon::new();
    let split = |at_ms| {
        let mut seen = look(at_ms, all_well());
        seen.findings = vec![sighting(FaultKind::SplitBrain, &["n1", "n2"])];
        seen
    };
    for second in 1..10 {
        assert!(daemon.sees(&split(second * 1_000)).start.is_empty());
    }
    assert_eq!(daemon.phases(), [Phase::Seen, Phase::NeedsPerson]);
    assert!(daemon.last().detail.contains("nothing is touched"));
    // A blind daemon concludes nothing.
    let decision = daemon.sees(&look(10_000, [silent(), silent(), silent()]));
    assert!(decision.blind && decision.records.is_empty() && decision.start.is_empty());
    daemon.sees(&look(11_000, all_well()));
    assert_eq!(daemon.last().outcome, Some(Outcome::Gone));
}

/// What happens to a node in the random histories.
#[derive(Debug, Clone, Copy)]
enum Event {
    Dies,
    Hangs,
    Recovers,
    StartedByHand,
    LookFails,
    DaemonRestarts,
    Brake(bool),
}

fn event() -> impl Strategy<Value = (usize, Event, u64)> {
    let event = prop_oneof![
        4 => Just(Event::Dies),
        2 => Just(Event::Hangs),
        4 => Just(Event::Recovers),
        2 => Just(Event::StartedByHand),
        2 => Just(Event::LookFails),
        1 => Just(Event::DaemonRestarts),
        1 => any::<bool>().prop_map(Event::Brake),
    ];
    (0..3usize, event, 100..5_000u64)
}

/// The truth about a node, and whether the next look at its host fails.
#[derive(Debug, Clone, Copy, Default)]
struct Truth {
    dead: bool,
    hangs: bool,
    look_fails: bool,
}

impl Truth {
    fn view(self, node: &str) -> NodeView {
        match self {
            Truth { look_fails: true, .. } => refusing(ProcessState::Unclear { why: "error".into() }),
            Truth { dead: true, .. } => dead(),
            Truth { hangs: true, .. } => refusing(ProcessState::Running { pid: Some(1) }),
            _ => well(node),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Whatever happens in whatever order: a node is started only while it is dead, never twice
    /// without an outcome in between, never with the brake on, never beyond its budget.
    #[test]
    fn no_history_makes_it_start_a_living_node(history in proptest::collection::vec(event(), 1..120)) {
        let mut daemon = Daemon::new();
        let mut truth = [Truth::default(); 3];
        let mut open: BTreeMap<String, u32> = BTreeMap::new();
        let mut now_ms = 1_000;
        let mut braked = false;
        for (node, event, pause_ms) in history {
            now_ms += pause_ms;
            let state = &mut truth[node];
            match event {
                Event::Dies => *state = Truth { dead: true, ..Truth::default() },
                Event::Hangs => state.hangs = !state.dead,
                Event::Recovers => state.hangs = false,
                Event::StartedByHand => *state = Truth::default(),
                Event::LookFails => state.look_fails = true,
                Event::DaemonRestarts => daemon = daemon.restarted(),
                Event::Brake(on) => {
                    braked = on;
                    let at = Timestamp::from_millisecond(now_ms as i64).unwrap();
                    let mut record = Record::new(at, "daemon", Phase::Brake, 1, "test");
                    record.on = Some(on);
                    daemon.history.apply(&record);
                    daemon.records.push(record);
                }
            }
            let views = [0, 1, 2].map(|i| truth[i].view(["n1", "n2", "n3"][i]));
            let written = daemon.records.len();
            let started = daemon.starts(now_ms, views);
            for record in &daemon.records[written..] {
                let count = open.entry(record.nodes.join(",")).or_default();
                match (record.phase, record.outcome) {
                    (Phase::Intent, _) => *count += 1,
                    (Phase::Outcome, Some(Outcome::Repaired | Outcome::Failed)) => *count = 0,
                    _ => {}
                }
                prop_assert!(*count <= 1, "two starts of {:?} without an outcome", record.nodes);
            }
            for name in started {
                let i = ["n1", "n2", "n3"].iter().position(|n| *n == name).unwrap();
                prop_assert!(truth[i].dead && !truth[i].look_fails, "{name} was alive or unclear");
                prop_assert!(!braked, "the brake was on");
                // Every second start works.
                if now_ms % 2 == 0 {
                    truth[i] = Truth::default();
                }
            }
            truth.iter_mut().for_each(|state| state.look_fails = false);
        }
        for fault in daemon.history.faults.values() {
            prop_assert!(fault.failures <= 3, "{fault:?}");
        }
    }
}
