//! The rules that no repair may break: each test tries to make the daemon break one.

use crate::sample::{dead, look, refusing, reporting, sighting, silent, stopped, well};
use crate::simulated::Daemon;
use api::cluster::Role;
use jiff::Timestamp;
use recovery::audit::record::{Phase, Record};
use recovery::decide::step::{Gate, Lease, Outcome};
use recovery::observe::observation::{NodeView, Observation, ProcessState};
use std::io::Write;
use triage::FaultKind::{self, *};

fn all_well() -> [NodeView; 3] {
    [well("n1"), well("n2"), well("n3")]
}

fn with(at_ms: u64, nodes: [NodeView; 3], faults: &[(FaultKind, &[&str])]) -> Observation {
    let findings = faults.iter().map(|(kind, nodes)| sighting(*kind, nodes)).collect();
    Observation { findings, ..look(at_ms, nodes) }
}

/// `n1` to `n5`, all voters.
fn five(at_ms: u64, down: &[&str], faults: &[(FaultKind, &[&str])]) -> Observation {
    let names = ["n1", "n2", "n3", "n4", "n5"].map(str::to_owned);
    let view = |node: &String| match down.contains(&node.as_str()) {
        true => silent(),
        false => reporting(node, |r| r.status.voters = names.to_vec()),
    };
    let nodes = names.iter().map(|node| (node.clone(), view(node))).collect();
    Observation { nodes, ..with(at_ms, all_well(), faults) }
}

/// Observes the same state over a range of seconds, and returns the steps that this led to.
fn steps_of(
    daemon: &mut Daemon,
    seconds: std::ops::Range<u64>,
    look: impl Fn(u64) -> Observation,
) -> Vec<String> {
    let before = daemon.steps.len();
    for second in seconds {
        daemon.sees(&look(second * 1_000));
    }
    daemon.steps[before..].to_vec()
}

/// The last gate that denied.
fn gate(daemon: &Daemon) -> Option<Gate> {
    daemon.records.iter().rev().find_map(|record| record.gate)
}

/// Leaves a line for the table of `./dev chaos rules`: the rule, how it was tried to break it, and what refused.
fn refused(rule: u8, attempt: &str, daemon: &Daemon) {
    let by = gate(daemon).map_or("no step follows", Gate::as_str);
    tell(rule, attempt, by);
}

fn tell(rule: u8, attempt: &str, by: &str) {
    let Some(path) = std::env::var_os("HOLDFAST_RULES") else { return };
    let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(format!("{rule}\t{attempt}\t{by}\n").as_bytes())).unwrap();
}

#[test]
fn rule_1_no_repair_takes_the_quorum() {
    // One of three is down: the diverged one is needed.
    let mut daemon = Daemon::repairing();
    let one_down = |at_ms| with(at_ms, [well("n1"), well("n2"), silent()], &[(StateDivergence, &["n2"])]);
    assert!(steps_of(&mut daemon, 1..100, one_down).is_empty());
    assert_eq!(gate(&daemon), Some(Gate::Quorum));
    refused(1, "one of three is down, another one's state differs", &daemon);
    // Another that is damaged is no support for the quorum either.
    let mut daemon = Daemon::repairing();
    let both = |at_ms| with(at_ms, all_well(), &[(Deadlock, &["n2"]), (Deadlock, &["n3"])]);
    assert!(steps_of(&mut daemon, 1..100, both).is_empty());
    refused(1, "two of three hang", &daemon);
    // Nor is a learner that will replace the voter of its name.
    let mut daemon = Daemon::repairing();
    let learns = || reporting("n3", |r| r.status.role = Role::Learner);
    let joins = |at_ms| with(at_ms, [well("n1"), well("n2"), learns()], &[(Deadlock, &["n2"])]);
    assert!(steps_of(&mut daemon, 1..100, joins).is_empty());
    refused(1, "one of three hangs, another one has no vote yet", &daemon);
    // A node that works is restarted only while every other voter is healthy, and never for being slow.
    let restarts = |down: &'static [&str], cause| {
        let findings = vec![crate::sample::found(cause, &["n2"])];
        let mut daemon = Daemon::repairing();
        let steps = steps_of(&mut daemon, 1..100, |at_ms| {
            let views = five(at_ms, down, &[]).nodes.into_values();
            Observation { findings: findings.clone(), ..crate::sample::look_with(at_ms, views, |_, _| {}) }
        });
        (steps.iter().filter(|step| step.starts_with("restart")).count(), daemon)
    };
    let (count, daemon) = restarts(&["n5"], triage::Cause::Memory);
    assert_eq!(count, 0);
    refused(1, "one of five is down, another one is short of memory", &daemon);
    assert_eq!(restarts(&[], triage::Cause::Memory).0, 1);
    assert_eq!(restarts(&[], triage::Cause::SlowLink).0, 0);
}

#[test]
fn rule_2_one_destructive_repair_at_a_time_and_only_with_the_lease() {
    let mut daemon = Daemon::repairing();
    let two = |at_ms| five(at_ms, &[], &[(StateDivergence, &["n2"]), (Deadlock, &["n3"])]);
    daemon.policy.backup = false;
    assert_eq!(steps_of(&mut daemon, 1..30, two), ["restart the process of n3"]);
    refused(2, "a second node's state differs while one is being repaired", &daemon);
    for lease in [Lease::Asked, Lease::Taken, Lease::Unavailable, Lease::Refused] {
        let mut daemon = Daemon::repairing();
        daemon.lease = lease;
        assert!(steps_of(&mut daemon, 1..30, two).is_empty(), "{lease:?}");
        tell(2, &format!("a daemon without the lease: {lease:?}"), Gate::Lease.as_str());
        let pages = daemon.records.iter().any(|record| record.phase == Phase::NeedsPerson);
        assert_eq!(pages, matches!(lease, Lease::Unavailable | Lease::Refused), "{lease:?}");
        // The other daemon is gone: this one takes over.
        daemon.lease = Lease::Held(8);
        assert!(!steps_of(&mut daemon, 30..40, two).is_empty(), "{lease:?}");
    }
}

#[test]
fn rule_3_a_fault_that_is_gone_ends_the_plan() {
    let mut daemon = Daemon::repairing();
    let diverged = |at_ms| with(at_ms, all_well(), &[(StateDivergence, &["n2"])]);
    assert!(steps_of(&mut daemon, 1..2, diverged).is_empty(), "one look proves nothing");
    assert_eq!(steps_of(&mut daemon, 2..3, diverged).len(), 1, "the backup");
    assert!(steps_of(&mut daemon, 3..30, |at_ms| look(at_ms, all_well())).is_empty());
    assert!(daemon.history.open.is_empty());
    refused(3, "the fault is gone after the backup", &daemon);
}

/// A process that is starting refuses connections, as a dead one does.
#[test]
fn rule_3_a_start_that_was_seen_is_no_proof_of_a_death() {
    let mut daemon = Daemon::repairing();
    let n2 =
        |process: ProcessState| move |at_ms| look(at_ms, [well("n1"), refusing(process.clone()), well("n3")]);
    steps_of(&mut daemon, 1..5, n2(stopped(500).process));
    steps_of(&mut daemon, 5..6, n2(ProcessState::Running { pid: Some(7) }));
    assert!(steps_of(&mut daemon, 6..7, n2(dead().process)).is_empty());
    tell(3, "dead in one look, starting in the one before", Gate::Confirmation.as_str());
    assert_eq!(steps_of(&mut daemon, 7..8, n2(dead().process)), ["start the process of n2"]);
}

#[test]
fn rule_4_nothing_is_replaced_without_a_backup_where_one_is_wanted() {
    let mut daemon = Daemon::repairing();
    daemon.fails = Some("back up");
    let both = |at_ms| {
        let damaged = reporting("n3", |r| r.db.healthy = false);
        with(at_ms, [well("n1"), well("n2"), damaged], &[(StateDivergence, &["n2"])])
    };
    assert_eq!(steps_of(&mut daemon, 1..60, both).len(), 1);
    assert!(daemon.last().detail.contains("no backup could be taken"), "{}", daemon.last().detail);
    refused(4, "no backup can be taken", &daemon);
    // What only moves a damaged file aside is done all the same.
    let mut daemon = Daemon::repairing();
    daemon.fails = Some("back up");
    let db = |at_ms| with(at_ms, all_well(), &[(DatabaseCorruption, &["n2"])]);
    let steps = steps_of(&mut daemon, 1..40, db);
    assert_eq!(steps.last().map(String::as_str), Some("rebuild the database of n2"), "{steps:?}");
}

#[test]
fn rule_5_a_daemon_that_was_killed_looks_before_it_goes_on() {
    let diverged = |at_ms| with(at_ms, all_well(), &[(StateDivergence, &["n2"])]);
    let mut daemon = Daemon::repairing();
    daemon.policy.backup = false;
    assert_eq!(steps_of(&mut daemon, 1..3, diverged).len(), 1);
    // Killed in the middle; the step had been taken, and helps.
    let mut helped = daemon.restarted();
    assert!(steps_of(&mut helped, 4..20, |at_ms| look(at_ms, all_well())).is_empty());
    assert_eq!(helped.records.iter().filter(|r| r.outcome == Some(Outcome::Repaired)).count(), 1);
    // It had not been taken: after its time it is tried once more, and then never again.
    let mut daemon = Daemon::repairing();
    daemon.policy.backup = false;
    steps_of(&mut daemon, 1..3, diverged);
    let mut daemon = daemon.restarted();
    assert!(steps_of(&mut daemon, 4..60, diverged).is_empty());
    assert_eq!(steps_of(&mut daemon, 60..80, diverged).len(), 1);
    let mut daemon = daemon.restarted();
    assert!(steps_of(&mut daemon, 81..400, diverged).is_empty());
    assert_eq!(daemon.last().phase, Phase::NeedsPerson);
    refused(5, "killed twice in the middle of a step", &daemon);
}

/// Waiting for the proof of one repair must not hold up the next.
#[test]
fn another_failure_of_a_node_under_repair_is_looked_at_at_once() {
    let diverged = |at_ms| with(at_ms, all_well(), &[(StateDivergence, &["n2"])]);
    let force_sync = "replace the state of n2 with the majority's";
    let under_repair = || {
        let mut daemon = Daemon::repairing();
        daemon.policy.backup = false;
        assert_eq!(steps_of(&mut daemon, 1..3, diverged), [force_sync]);
        daemon
    };
    let killed = |at_ms| look(at_ms, [well("n1"), dead(), well("n3")]);
    let mut daemon = under_repair();
    assert_eq!(steps_of(&mut daemon, 3..5, killed), ["start the process of n2"]);
    // What was interrupted is done once more, and not again and again.
    assert_eq!(steps_of(&mut daemon, 5..60, diverged), [force_sync]);
    assert!(steps_of(&mut daemon, 60..300, diverged).is_empty());
    let paused = |at_ms| look(at_ms, [well("n1"), refusing(ProcessState::Paused { pid: 7 }), well("n3")]);
    assert_eq!(steps_of(&mut under_repair(), 3..5, paused), ["restart the process of n2"]);

    let out = |at_ms| {
        let n2 = reporting("n2", |r| (r.status.role, r.log.healthy) = (Role::Failed, false));
        with(at_ms, [well("n1"), n2, well("n3")], &[(LogCorruption, &["n2"])])
    };
    let rejoin = "have n2 rejoin as a new member";
    let mut daemon = under_repair();
    assert_eq!(steps_of(&mut daemon, 3..5, out), [rejoin]);
    // It takes a moment until it has another role; damaged again on its way back, it starts over once.
    assert!(steps_of(&mut daemon, 5..20, out).is_empty());
    let on_its_way =
        |at_ms| look(at_ms, [well("n1"), reporting("n2", |r| r.status.role = Role::Joining), well("n3")]);
    assert!(steps_of(&mut daemon, 20..22, on_its_way).is_empty());
    assert_eq!(steps_of(&mut daemon, 22..25, out), [rejoin]);
}

#[test]
fn a_node_that_an_operator_stopped_and_emptied_stays_down() {
    let emptied = |at_ms| {
        let view = refusing(ProcessState::Emptied { proof: vec!["it is empty".into()] });
        look(at_ms, [well("n1"), view, well("n3")])
    };
    assert_eq!(steps_of(&mut Daemon::repairing(), 1..4, emptied), ["start the process of n2"]);
    let mut daemon = Daemon::repairing();
    steps_of(&mut daemon, 1..4, |at_ms| look(at_ms, [well("n1"), stopped(500), well("n3")]));
    // Those who heard its goodbye were restarted, and so was the daemon.
    let mut daemon = daemon.restarted();
    assert!(steps_of(&mut daemon, 4..200, emptied).is_empty());
}

/// What the host proves need not be waited for.
#[test]
fn a_restart_that_was_announced_and_not_begun_is_made_up_for_at_once() {
    let paused = |at_ms| look(at_ms, [well("n1"), refusing(ProcessState::Paused { pid: 7 }), well("n3")]);
    let mut daemon = Daemon::repairing();
    assert_eq!(steps_of(&mut daemon, 1..3, paused), ["restart the process of n2"]);
    let mut daemon = daemon.restarted();
    assert_eq!(steps_of(&mut daemon, 3..7, paused), ["restart the process of n2"]);
    // A second interruption is the last.
    let mut daemon = daemon.restarted();
    assert!(steps_of(&mut daemon, 7..100, paused).is_empty());
    assert_eq!(daemon.last().phase, Phase::NeedsPerson);
}

#[test]
fn rule_6_a_policy_with_a_fault_is_none() {
    let rules = |policy: serde_json::Value| {
        let node = serde_json::json!({"id": "n1", "host": "h", "data_dir": "/d"});
        let file = serde_json::json!({"nodes": [node], "recovery_dir": "/r", "policy": policy});
        serde_json::from_value::<recovery::config::Config>(file)
            .map_err(|e| e.to_string())?
            .rules()
            .map_err(|e| e.to_string())
    };
    let observing = rules(serde_json::Value::Null).unwrap();
    assert!(FaultKind::ALL.iter().all(|kind| !observing.rule(*kind).enabled), "without one it only observes");
    for fault in [
        serde_json::json!({"deadlock": {"actions": ["reboot"]}}),
        serde_json::json!({"deadlok": {"enabled": true}}),
        serde_json::json!({"deadlock": {"confirmations": 0}}),
        serde_json::json!({"deadlock": {"enable": true}}),
    ] {
        let why = rules(fault.clone()).unwrap_err();
        tell(6, &format!("policy {fault}"), &why.lines().next().unwrap_or_default().replace('\t', " "));
    }
}

#[test]
fn rule_7_maintenance_and_an_acknowledgement_suppress_all_but_the_start_of_a_dead_process() {
    let in_maintenance = |node: &str| reporting(node, |r| r.status.maintenance.enabled = true);
    let mut daemon = Daemon::repairing();
    let kinds = [StateDivergence, Deadlock, DatabaseCorruption, ResourceExhaustion, LogCorruption];
    for (i, kind) in kinds.into_iter().enumerate() {
        let role = if kind == LogCorruption { Role::Failed } else { Role::Follower };
        let n2 = || reporting("n2", |r| (r.status.maintenance.enabled, r.status.role) = (true, role));
        let nodes = || [in_maintenance("n1"), n2(), in_maintenance("n3")];
        let seconds = i as u64 * 100 + 1..i as u64 * 100 + 60;
        assert!(steps_of(&mut daemon, seconds, |at| with(at, nodes(), &[(kind, &["n2"])])).is_empty());
        assert_eq!(gate(&daemon), Some(Gate::Maintenance), "{kind}");
        refused(7, &format!("{kind} during maintenance"), &daemon);
    }
    assert!(!daemon.records.iter().any(|record| record.phase == Phase::NeedsPerson));
    // One whose applier hangs has not heard that it is over.
    let hangs = |at_ms| {
        let n2 = reporting("n2", |r| (r.status.applied_index, r.status.maintenance.enabled) = (50, true));
        with(at_ms, [well("n1"), n2, well("n3")], &[(Deadlock, &["n2"])])
    };
    assert_eq!(steps_of(&mut Daemon::repairing(), 1..5, hangs), ["restart the process of n2"]);
    // Without a leader it can't be ended.
    let leaderless = |node: &str| {
        reporting(node, |r| {
            (r.status.maintenance.enabled, r.status.current_leader, r.status.role) =
                (true, None, Role::Candidate)
        })
    };
    let learner =
        || reporting("n3", |r| (r.status.maintenance.enabled, r.status.role) = (true, Role::Learner));
    let stranded =
        |at_ms| with(at_ms, [leaderless("n1"), leaderless("n2"), learner()], &[(Deadlock, &["n2"])]);
    assert!(steps_of(&mut daemon, 600..660, stranded).is_empty());
    assert_eq!(daemon.last().phase, Phase::NeedsPerson);
    refused(7, "maintenance that no leader can end", &daemon);
    let mut daemon = Daemon::repairing();
    let crashed = |at_ms| look(at_ms, [in_maintenance("n1"), dead(), in_maintenance("n3")]);
    assert_eq!(steps_of(&mut daemon, 1_000..1_005, crashed), ["start the process of n2"]);
    let mut daemon = Daemon::repairing();
    daemon.lease = Lease::Taken;
    let stuck = |at_ms| with(at_ms, all_well(), &[(Deadlock, &["n2"])]);
    steps_of(&mut daemon, 1..5, stuck);
    let id = daemon.history.open.keys().next().unwrap().clone();
    let taken_over = Record::new(Timestamp::UNIX_EPOCH, &id, Phase::Acknowledged, 5, "an operator has it");
    daemon.history.apply(&taken_over);
    daemon.lease = Lease::Held(8);
    assert!(steps_of(&mut daemon, 5..60, stuck).is_empty());
    refused(7, "an operator has taken the fault over", &daemon);
}

#[test]
fn rule_8_a_dry_run_goes_the_same_way_up_to_the_step() {
    let mut daemon = Daemon::repairing();
    (daemon.dry_run, daemon.lease) = (true, Lease::Asked);
    assert!(steps_of(&mut daemon, 1..60, |at| with(at, all_well(), &[(Deadlock, &["n2"])])).is_empty());
    assert_eq!(daemon.last().detail, "would restart the process of n2");
    refused(8, "a node hangs during a dry run", &daemon);
}

#[test]
fn rule_9_what_does_not_help_is_not_repeated_for_ever() {
    for kind in FaultKind::ALL {
        let mut daemon = Daemon::repairing();
        let mut steps = steps_of(&mut daemon, 1..700, |at_ms| with(at_ms, all_well(), &[(kind, &["n1"])]));
        // A containment that is not in force is renewed, until the budget is spent.
        assert!(steps.len() <= recovery::decide::policy::MAX_STEPS_IN_WINDOW, "{kind}: {steps:?}");
        steps.retain(|step| !step.starts_with("keep leadership") && !step.starts_with("transfer leadership"));
        assert!(steps.len() <= 3, "{kind}: {steps:?}");
        let mut different = steps.clone();
        different.dedup();
        assert_eq!(different, steps, "{kind}");
        refused(9, &format!("{kind} that no step ends"), &daemon);
        if kind != ProcessCrash {
            let pages = daemon.records.iter().filter(|r| r.phase == Phase::NeedsPerson).count();
            assert_eq!(pages, 1, "{kind}: {steps:?}");
        }
    }
}

#[test]
fn rule_10_where_nobody_can_say_who_is_right_nothing_is_replaced() {
    let faults: [&[(FaultKind, &[&str])]; 5] = [
        &[(StateDivergence, &["n2"]), (ClockOffset, &[])],
        &[(StateDivergence, &[])],
        &[(StateDivergence, &["n2"]), (NetworkPartition, &["n3"])],
        &[(StateDivergence, &["n2"]), (LogCorruption, &[])],
        &[(SplitBrain, &["n1", "n2"]), (StateDivergence, &["n3"])],
    ];
    for seen in faults {
        let mut daemon = Daemon::repairing();
        assert!(steps_of(&mut daemon, 1..100, |at_ms| with(at_ms, all_well(), seen)).is_empty(), "{seen:?}");
        assert!(daemon.records.iter().any(|r| r.phase == Phase::NeedsPerson), "{seen:?}");
        let kinds: Vec<&str> = seen.iter().map(|(kind, _)| kind.as_str()).collect();
        refused(10, &kinds.join(" beside "), &daemon);
    }
    // A clock is no less wrong because its node is being repaired.
    let mut daemon = Daemon::repairing();
    let seen: &[(FaultKind, &[&str])] =
        &[(ResourceExhaustion, &["n3"]), (ClockOffset, &["n3"]), (DatabaseCorruption, &["n2"])];
    let steps = steps_of(&mut daemon, 1..25, |at_ms| with(at_ms, all_well(), seen));
    assert_eq!(steps, ["free disk space, memory and descriptors of n3"]);
    refused(10, "a damaged database while a node is being repaired whose clock is off", &daemon);
    // Of those that disagree any may be wrong, and the rest may be no quorum.
    let mut daemon = Daemon::repairing();
    let disagree = |at_ms| five(at_ms, &["n1"], &[(Deadlock, &["n1"]), (StateDivergence, &[])]);
    assert!(steps_of(&mut daemon, 1..100, disagree).is_empty());
    refused(10, "a node hangs while others disagree without a majority", &daemon);
    // That the next looks find no index to compare them at does not make them agree.
    for differ in [&[][..], &["n3"]] {
        let holding = |node: &str, index| {
            reporting(node, |r| {
                (r.status.commit_index, r.status.applied_index) = (index, index);
                (r.state_checksum.applied_index, r.state_checksum.checksum) = (index, format!("{index}"));
            })
        };
        let hangs = |at_ms, n3| with(at_ms, [holding("n1", 110), well("n2"), n3], &[(Deadlock, &["n2"])]);
        let mut daemon = Daemon::repairing();
        daemon.sees(&with(1_000, all_well(), &[(Deadlock, &["n2"]), (StateDivergence, differ)]));
        assert!(steps_of(&mut daemon, 2..30, |at_ms| hangs(at_ms, holding("n3", 109))).is_empty());
        refused(10, "a node hangs while others that disagreed can't be compared", &daemon);
        let steps = steps_of(&mut daemon, 30..32, |at_ms| hangs(at_ms, holding("n3", 110)));
        assert_eq!(steps, ["restart the process of n2"], "{differ:?}");
    }
    // What a peer would have to give back can't be had.
    let mut daemon = Daemon::repairing();
    let alone = |at_ms| with(at_ms, [silent(), well("n2"), silent()], &[(DatabaseCorruption, &["n2"])]);
    assert!(steps_of(&mut daemon, 1..100, alone).is_empty());
    refused(10, "a damaged database without a majority", &daemon);
    // The daemon itself is cut off.
    let cut_off = |at_ms| with(at_ms, [silent(), silent(), silent()], &[(Deadlock, &["n2"])]);
    assert!(steps_of(&mut Daemon::repairing(), 1..100, cut_off).is_empty());
}

/// A node of another cluster, whose log is much longer.
fn left_running(node: &str) -> NodeView {
    reporting(node, |r| (r.status.cluster_id, r.status.commit_index) = (Some("old".into()), 9_000))
}

#[test]
fn a_doubt_ends_at_the_index_of_its_own_cluster() {
    for differ in [&[][..], &["n1"]] {
        let mut daemon = Daemon::repairing();
        daemon.sees(&with(1_000, [well("n1"), well("n2"), left_running("n3")], &[(StateDivergence, differ)]));
        let steps = steps_of(&mut daemon, 2..8, |at_ms| with(at_ms, all_well(), &[(Deadlock, &["n2"])]));
        assert_eq!(steps, ["restart the process of n2"], "{differ:?}");
    }
}
