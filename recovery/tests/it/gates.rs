//! Policy, diagnosis and verification as tables.

use crate::sample::diagnose;
use crate::sample::found;
use crate::sample::{case, dead, look, refusing, report, sighting, silent, target, well};
use recovery::audit::incident_history::AttemptHistory;
use recovery::decide::plan::{Next, Plan, Risk, plan};
use recovery::decide::policy::{
    Circumstances, MAX_STARTS_IN_WINDOW, Policy, PolicyDecision, QuorumView, Rule, backoff_ms, check_quorum,
    judge,
};
use recovery::decide::remedy::PlanInput;
use recovery::decide::step::{Gate, Lease};
use recovery::decide::verify::{self, Judgement};
use recovery::observe::incidents::{Incident, Proof};
use recovery::observe::observation::{NodeView, ProcessState};
use triage::FaultKind::{self, *};
use triage::{Cause, Finding};

fn names(ids: &[&str]) -> Vec<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

fn crash_plan() -> Plan {
    let incident = Incident::remembered(Cause::Crashed, names(&["n2"]), vec!["gone".into()], Proof::Dead);
    plan("f", &incident, case(&look(1, [well("n1"), dead(), well("n3")])), 1)
}

fn restarting_policy() -> Policy {
    let mut policy = Policy::observe_only(Rule::default(), 5);
    policy.rule_mut(ProcessCrash).enabled = true;
    policy
}

/// Circumstances in which a restart is allowed.
fn calm<'a>(history: &'a AttemptHistory, voters: &'a [String], healthy: &'a [String]) -> Circumstances<'a> {
    Circumstances {
        now_ms: 1_000_000,
        brake: None,
        maintenance: false,
        acknowledged: false,
        observed_at_ms: 999_900,
        max_evidence_age_ms: 2_000,
        blind: false,
        rounds_seen: 2,
        busy_with: None,
        hazard: None,
        ambiguity: None,
        lease: Lease::Asked,
        has_quorum: true,
        continues_repair: false,
        quorum: QuorumView { voters, healthy },
        history,
        has_needed_actuator: true,
        dry_run: false,
    }
}

fn gate_of(change: impl FnOnce(&mut Circumstances<'_>)) -> Option<Gate> {
    let history = AttemptHistory::default();
    let voters = names(&["n1", "n2", "n3"]);
    let mut circumstances = calm(&history, &voters, &voters);
    change(&mut circumstances);
    match judge(&crash_plan(), &restarting_policy(), &circumstances) {
        PolicyDecision::Allow => None,
        PolicyDecision::Deny { gate, .. } => Some(gate),
    }
}

#[test]
fn each_gate_denies_a_restart_for_its_own_reason_only() {
    assert_eq!(gate_of(|_| {}), None);
    assert_eq!(gate_of(|c| c.brake = Some("a person")), Some(Gate::Brake));
    // Maintenance and an acknowledgement let the restart of a dead process through, and so does a
    // total loss of the cluster.
    assert_eq!(gate_of(|c| c.maintenance = true), None);
    assert_eq!(gate_of(|c| c.acknowledged = true), None);
    assert_eq!(gate_of(|c| c.blind = true), None);
    assert_eq!(gate_of(|c| c.observed_at_ms = 997_000), Some(Gate::Evidence));
    assert_eq!(gate_of(|c| c.busy_with = Some("another")), Some(Gate::Busy));
    assert_eq!(gate_of(|c| c.rounds_seen = 1), Some(Gate::Confirmation));
    assert_eq!(gate_of(|c| c.has_needed_actuator = false), Some(Gate::Actuator));
    assert_eq!(gate_of(|c| c.dry_run = true), Some(Gate::DryRun));
    // The brake is asked first.
    assert_eq!(
        gate_of(|c| {
            c.brake = Some("a person");
            c.dry_run = true;
            c.rounds_seen = 0;
        }),
        Some(Gate::Brake)
    );
}

#[test]
fn a_policy_that_observes_denies_everything() {
    let voters = names(&["n1", "n2", "n3"]);
    let history = AttemptHistory::default();
    let policy = Policy::observe_only(Rule::default(), 5);
    let verdict = judge(&crash_plan(), &policy, &calm(&history, &voters, &voters));
    assert!(matches!(verdict, PolicyDecision::Deny { gate: Gate::Policy, .. }), "{verdict:?}");
}

#[test]
fn failed_attempts_wait_longer_and_longer_and_then_stop() {
    assert_eq!([0, 1, 2, 3, 5, 6, 40].map(|n| backoff_ms(60_000, n) / 60_000), [0, 1, 2, 4, 16, 16, 16]);
    let voters = names(&["n1", "n2", "n3"]);
    let verdict = |history: &AttemptHistory, now_ms: u64| {
        let mut circumstances = calm(history, &voters, &voters);
        (circumstances.now_ms, circumstances.observed_at_ms) = (now_ms, now_ms);
        match judge(&crash_plan(), &restarting_policy(), &circumstances) {
            PolicyDecision::Allow => None,
            PolicyDecision::Deny { gate, .. } => Some(gate),
        }
    };
    let failed = |failures, unrepaired_failures| AttemptHistory {
        failures,
        unrepaired_failures,
        last_failed_ms: Some(1_000_000),
        ..AttemptHistory::default()
    };
    assert_eq!(verdict(&failed(1, 1), 1_059_999), Some(Gate::Cooldown));
    assert_eq!(verdict(&failed(1, 1), 1_060_000), None);
    assert_eq!(verdict(&failed(2, 2), 1_060_000), Some(Gate::Cooldown));
    assert_eq!(verdict(&failed(2, 2), 1_120_000), None);
    // A verified repair ended the fault: a new crash is repaired at once.
    assert_eq!(verdict(&failed(1, 0), 1_000_001), None);
    assert_eq!(verdict(&failed(5, 5), u64::MAX / 2), Some(Gate::Budget));
    let loops =
        AttemptHistory { starts_ms: vec![1_000_000; MAX_STARTS_IN_WINDOW], ..AttemptHistory::default() };
    assert_eq!(verdict(&loops, 1_000_500), Some(Gate::Budget));
    assert_eq!(verdict(&loops, 1_000_000 + 11 * 60_000), None);
}

#[test]
fn recovery_checks_quorum() {
    // (voters, healthy, node, risk) -> allowed
    let table = [
        (3, "1 2 3", "n2", Risk::TakesWorking, false),
        (5, "1 2 3 4 5", "n2", Risk::TakesWorking, true),
        (5, "1 2 3 4", "n2", Risk::TakesWorking, false),
        (3, "1 3", "n2", Risk::RepairsBroken, true),
        (3, "1", "n2", Risk::RepairsBroken, false),
        (3, "1 2", "n2", Risk::RepairsBroken, false),
        (1, "1", "n1", Risk::TakesWorking, false),
        (3, "", "n2", Risk::None, true),
    ];
    for (count, healthy, node, risk, allowed) in table {
        let voters: Vec<String> = (1..=count).map(|n| format!("n{n}")).collect();
        let healthy: Vec<String> = healthy.split_whitespace().map(|n| format!("n{n}")).collect();
        let verdict = check_quorum(QuorumView { voters: &voters, healthy: &healthy }, node, risk);
        assert_eq!(
            verdict.is_ok(),
            allowed,
            "{count} voters, {healthy:?} healthy, {node}, {risk:?}: {verdict:?}"
        );
    }
}

fn incidents(nodes: [NodeView; 3], seen: &[(FaultKind, &[&str])]) -> Vec<String> {
    let mut look = look(1_000, nodes);
    look.findings = seen.iter().map(|(kind, nodes)| sighting(*kind, nodes)).collect();
    diagnose(&look).iter().map(Incident::key).collect()
}

#[test]
fn each_thing_that_is_wrong_is_explained_once() {
    let all_well = || [well("n1"), well("n2"), well("n3")];
    assert_eq!(incidents(all_well(), &[]), Vec::<String>::new());
    // A dead leader: an election, a follower that was cut off from it, its own silence.
    assert_eq!(
        incidents(
            [dead(), well("n2"), well("n3")],
            &[
                (ProcessCrash, &["n1"]),
                (TermDivergence, &["n1"]),
                (NetworkPartition, &["n1"]),
                (SlowFollower, &["n1"])
            ]
        ),
        ["process_crash/n1"]
    );
    // Damage elsewhere is not explained by a crash.
    assert_eq!(
        incidents(
            [dead(), well("n2"), well("n3")],
            &[(DatabaseCorruption, &["n2"]), (SlowFollower, &["n3"])]
        ),
        ["process_crash/n1", "database_corruption/n2", "slow_follower/n3"]
    );
    assert_eq!(
        incidents(
            all_well(),
            &[(SlowFollower, &["n3"]), (NetworkPartition, &["n1", "n3"]), (TermDivergence, &["n3"])]
        ),
        ["network_partition/n1,n3"]
    );
    assert_eq!(
        incidents(
            all_well(),
            &[(TermDivergence, &[]), (SplitBrain, &["n1", "n2"]), (StateDivergence, &["n2"])]
        ),
        ["split_brain/n1,n2"]
    );
    assert_eq!(
        incidents(all_well(), &[(Deadlock, &["n2"]), (ResourceExhaustion, &["n2"])]),
        ["resource_exhaustion/n2"]
    );
    assert_eq!(
        incidents(all_well(), &[(Deadlock, &["n2"]), (ResourceExhaustion, &["n3"])]),
        ["resource_exhaustion/n3", "deadlock/n2"]
    );
}

/// A damaged database holds up what works on it, and no thread of the node.
#[test]
fn a_damaged_database_explains_an_operation_that_takes_long_and_no_deadlock() {
    let damaged = sighting(DatabaseCorruption, &["n2"]);
    for (cause, incidents) in [(Cause::OperationOverdue, 1), (Cause::ThreadStuck, 2)] {
        let stands_still = found(cause, &["n2"]);
        let mut look = look(1_000, [well("n1"), well("n2"), well("n3")]);
        look.findings = vec![damaged.clone(), stands_still];
        assert_eq!(diagnose(&look).len(), incidents, "{cause:?}");
    }
}

/// Otherwise an operator would hear of the dead node only, and not that the cluster is stalled.
#[test]
fn no_dead_or_stuck_node_explains_that_the_others_elect_nobody() {
    let leaderless = found(Cause::NoLeader, &[]);
    let seen_with = |nodes, others: &[Finding]| {
        let mut look = look(1_000, nodes);
        look.findings = others.iter().cloned().chain([leaderless.clone()]).collect();
        diagnose(&look)
    };
    let all_well = || [well("n1"), well("n2"), well("n3")];
    let crash = seen_with([dead(), well("n2"), well("n3")], &[]);
    let stuck = seen_with(all_well(), &[sighting(Deadlock, &["n1"])]);
    for incidents in [crash, stuck] {
        assert!(incidents.len() == 2 && incidents[1].cause == Cause::NoLeader, "{incidents:?}");
        let look = look(1_000, all_well());
        let next = plan("f", &incidents[1], case(&look), 1).next;
        assert!(
            matches!(&next, Next::Operator(why) if why.to_string().contains("Start every node that is down")),
            "{next:?}"
        );
    }
    assert_eq!(seen_with(all_well(), &[sighting(NetworkPartition, &["n1"])]).len(), 1);
}

#[test]
fn only_the_host_proves_a_death() {
    let at = |view: NodeView, named: bool| {
        let mut look = look(1_000, [well("n1"), view, well("n3")]);
        if named {
            look.findings = vec![sighting(ProcessCrash, &["n2"])];
        }
        diagnose(&look).first().map(|incident| incident.proof.clone())
    };
    assert_eq!(at(dead(), false), Some(Proof::Dead));
    let running = || refusing(ProcessState::Running { pid: Some(9) });
    assert_eq!(at(running(), true), Some(Proof::Alive { pid: Some(9) }));
    let unclear = refusing(ProcessState::Unclear { why: "no LOCK".into() });
    assert_eq!(at(unclear, true), Some(Proof::Unclear("no LOCK".into())));
    assert_eq!(at(refusing(ProcessState::NoActuator), true), Some(Proof::NoActuator));
    // One refusal to one observer, or silence, is no crash.
    assert_eq!(at(refusing(ProcessState::NoActuator), false), None);
    assert_eq!(at(silent(), false), None);
    for view in [running(), refusing(ProcessState::Unclear { why: "x".into() }), silent()] {
        let mut look = look(1_000, [well("n1"), view, well("n3")]);
        look.findings = vec![sighting(ProcessCrash, &["n2"])];
        assert!(diagnose(&look).iter().all(|incident| plan("f", incident, case(&look), 1).step().is_none()));
    }
}

#[test]
fn a_repair_counts_when_the_node_is_ready_caught_up_and_equal() {
    let with = |change: &dyn Fn(&mut api::cluster::Report), at_ms: u64| {
        let mut mine = report("n2", 100, 8);
        change(&mut mine);
        let view = NodeView { report: Ok(Box::new(mine)), process: ProcessState::NotAsked, startable: true };
        verify::judge(&target(100, 30_000), &look(at_ms, [well("n1"), view, well("n3")]))
    };
    assert!(matches!(with(&|_| {}, 1), Judgement::Repaired(why) if why.contains("its data matches")));
    assert!(matches!(with(&|r| r.status.current_leader = None, 1), Judgement::Wait(_)));
    assert!(matches!(with(&|r| r.status.current_leader = None, 30_000), Judgement::Failed(_)));
    assert!(matches!(with(&|r| r.status.role = api::cluster::Role::Suspect, 1), Judgement::Wait(_)));
    assert!(
        matches!(with(&|r| r.status.applied_index = 99, 1), Judgement::Wait(why) if why.contains("99 of 100"))
    );
    assert!(matches!(with(&|r| r.state_checksum.checksum = "f".into(), 1), Judgement::Failed(_)));
    assert!(matches!(with(&|r| r.state_checksum.log_chain = "f".into(), 1), Judgement::Failed(_)));
    let elsewhere = |r: &mut api::cluster::Report| r.state_checksum.applied_index = 101;
    assert!(matches!(with(&elsewhere, 1), Judgement::Wait(_)));
    assert!(
        matches!(with(&elsewhere, 30_000), Judgement::Repaired(why) if why.contains("not be compared yet"))
    );
    let gone = verify::judge(&target(100, 30_000), &look(1, [well("n1"), dead(), well("n3")]));
    assert!(matches!(gone, Judgement::Failed(why) if why.contains("ended again")));
}

#[test]
fn a_restarted_node_catches_up_with_its_own_cluster() {
    let old = || {
        crate::sample::reporting("n3", |r| {
            (r.status.cluster_id, r.status.commit_index) = (Some("old".into()), 9_000)
        })
    };
    let before = look(0, [well("n1"), dead(), old()]);
    let target =
        verify::Target { by_cluster: before.commit_indexes(), ..target(before.commit_index(), 30_000) };
    let judge = |node| verify::judge(&target, &look(1, [well("n1"), node, old()]));
    assert!(matches!(judge(well("n2")), Judgement::Repaired(_)));
    let behind = crate::sample::reporting("n2", |r| r.status.applied_index = 99);
    assert_eq!(judge(behind), Judgement::Wait("applied 99 of 100".into()));
}

/// Its name is gone until the next pod is there, which looks like a broken network.
#[test]
fn a_pod_that_is_replaced_is_neither_stopped_nor_cut_off() {
    let why = "kubernetes: n2 is being deleted";
    let replaced = NodeView { process: ProcessState::Pending { why: why.into() }, ..silent() };
    let mut look = look(1_000, [well("n1"), replaced, well("n3")]);
    look.findings = vec![sighting(NetworkPartition, &["n2"])];
    let incidents = diagnose(&look);
    assert_eq!(incidents.len(), 1, "{incidents:?}");
    assert_eq!(incidents[0].proof, Proof::Pending(why.into()));
    let after = |age_ms| plan("f", &incidents[0], PlanInput { age_ms, ..case(&look) }, 1).next;
    assert!(matches!(after(1_000), Next::Wait(_)));
    assert!(
        matches!(after(recovery::decide::repair_steps::PENDING_GRACE_MS), Next::Operator(_)),
        "it does not come back"
    );
}

/// Gives the observation a daemon's facts about these pods.
fn add_pods(look: &mut recovery::observe::observation::Observation, pods: serde_json::Value) {
    let facts = serde_json::from_value(serde_json::json!({"pods": pods})).unwrap();
    let daemon = triage::evidence::cluster_view::HeardDaemon::new("d1".into(), 0, facts);
    std::sync::Arc::make_mut(&mut look.cluster).add_daemon_facts([daemon]);
}

#[test]
fn a_watched_pod_that_is_replaced_gets_no_plan() {
    let replaced = NodeView { process: ProcessState::Pending { why: "being deleted".into() }, ..silent() };
    let mut look = look(1_000, [well("n1"), replaced, well("n3")]);
    look.findings = vec![sighting(NetworkPartition, &["n2"])];
    add_pods(&mut look, serde_json::json!([{"node": "n2", "state": "running"}]));

    assert!(diagnose(&look).is_empty());
}

/// As at a first installation, or in a rollout that replaces the daemon too.
#[test]
fn a_pod_that_is_new_to_the_daemon_has_crashed_only_if_its_container_has_ended() {
    let has_crashed = |node: NodeView| {
        let answer = triage::NodeReport {
            expected: Some("n1".into()),
            ..triage::NodeReport::new(
                "n1:1".into(),
                Default::default(),
                1.0,
                Err(triage::ScrapeFailure::Refused),
            )
        };
        let input = triage::observer::Input { reports: vec![answer], is_in_pod: true, ..Default::default() };
        let (first_view, _) = recovery::observe::incidents::detector(Default::default()).detect(&input);

        let mut look = look(1_000, [node, well("n2"), well("n3")]);
        std::sync::Arc::make_mut(&mut look.cluster).awaited = first_view.awaited;
        diagnose(&look).iter().any(|incident| incident.cause == triage::Cause::Crashed)
    };

    assert!(!has_crashed(crate::sample::refusing(ProcessState::Pending { why: "not started yet".into() })));
    assert!(!has_crashed(crate::sample::refusing(ProcessState::Running { pid: None })));
    assert!(has_crashed(dead()));
}

/// Its successor would come from the template that has just failed.
#[test]
fn a_crashed_pod_is_not_deleted_during_a_failed_rollout() {
    let mut look = look(1_000, [dead(), silent(), silent()]);
    let pods = serde_json::json!([
        {"node": "n1", "state": "exited", "revision": "old"},
        {"node": "n3", "state": "image_unavailable", "revision": "new"},
    ]);
    add_pods(&mut look, pods);

    let incidents = diagnose(&look);
    assert_eq!(incidents[0].proof, Proof::Dead);
    assert!(matches!(plan("f", &incidents[0], case(&look), 1).next, Next::Wait(_)));
}

#[test]
fn the_manual_has_the_preconditions_of_every_step() {
    use recovery::decide::preconditions::Preconditions;
    use recovery::decide::step::{Action, Restart, Step};
    let manual = include_str!("../../../docs/recovery.md");
    let restart = |restart| Step { restart: Some(restart), ..Step::new(Action::RestartProcess, "n1") };
    let plain = Action::ALL.map(|action| (format!("`{}`", action.as_str()), Step::new(action, "n1")));
    let special =
        [("orderly restart", Restart::Orderly), ("restart without a quorum", Restart::WithoutQuorum)];
    for (name, step) in plain.into_iter().chain(special.map(|(name, kind)| (name.to_owned(), restart(kind))))
    {
        let conditions = Preconditions::of(&step).to_string();
        let has_it = |row: &str| matches!(row.split(" | ").collect::<Vec<_>>()[..], [steps, said, _] if steps.contains(&name) && said == conditions);
        assert!(manual.lines().any(has_it), "docs/recovery.md lacks the row | {name} | {conditions} | … |");
    }
}
