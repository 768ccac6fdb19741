//! Looks at clusters that never were.

use api::cluster::Report;
use api::service::Service;
use jiff::Timestamp;
use recovery::decide::remedy::PlanInput;
use recovery::decide::step::Action;
use recovery::decide::verify::Target;
use recovery::observe::incidents::{Incident, incidents_of};
use recovery::observe::observation::{NodeView, Observation, ProcessState};
use serde_json::json;
use triage::{Cause, ClusterView, FaultKind, Finding, Memory, NodeReport, ScrapeFailure};

/// A report of a node that is well: leader `n1`, everything applied up to `applied`.
pub fn report(node: &str, applied: u64, pid: u32) -> Report {
    let role = if node == "n1" { "leader" } else { "follower" };
    let peers: Vec<_> = ["n1", "n2", "n3"]
        .iter()
        .filter(|peer| **peer != node)
        .map(|peer| {
            json!({"node_id": peer, "address": format!("{peer}:1"), "reachable": true,
                "last_contact_ms": 5, "rtt_ms": 0.2, "match_index": null})
        })
        .collect();
    let states = ["pending", "assigned", "running", "completed", "failed", "cancelled"];
    let tasks: serde_json::Map<_, _> = states.iter().map(|s| ((*s).to_owned(), json!(0))).collect();
    let workers: serde_json::Map<_, _> =
        ["active", "busy", "draining", "lost"].iter().map(|s| ((*s).to_owned(), json!(0))).collect();
    let mark = format!("{applied:032x}");
    serde_json::from_value(json!({
        "now": "2026-01-01T00:00:00Z",
        "status": {
            "node_id": node, "cluster_id": "c", "role": role, "current_leader": "n1", "term": 3,
            "commit_index": applied, "applied_index": applied, "first_log_index": 1,
            "last_log_index": applied, "snapshot_index": 0, "voters": ["n1", "n2", "n3"], "learners": [],
            "peers": peers, "tasks": tasks, "workers": workers, "maintenance": {"enabled": false},
            "uptime_seconds": 100.0, "version": "0", "pid": pid, "boot_nonce": format!("{pid}"),
            "leader_changes": 1
        },
        "health": {"status": "ok", "checks": []},
        "db": {"healthy": true, "details": {"history": {"state": "whole", "detail": ""}}},
        "log": {"healthy": true, "details": {}},
        "state_checksum": {"checksum": mark, "applied_index": applied, "term": 3, "log_chain": mark,
            "checkpoints": []},
        "resources": {"cpu_usage": 1.0, "memory_usage": 1.0, "disk_usage": 1.0, "memory_bytes": 1,
            "memory_total_bytes": 100, "disk_free_bytes": 99, "disk_total_bytes": 100,
            "data_dir_bytes": 1, "open_fds": 1, "max_fds": 1000, "threads": 4},
        "operations": {"operations": []},
        "progress": {"raft_turns": applied, "log_syncs": applied, "log_busy_ms": 0,
            "applied_entries": applied, "apply_busy_ms": 0}
    }))
    .unwrap()
}

/// A node that is well.
pub fn well(node: &str) -> NodeView {
    let report = Ok(Box::new(report(node, 100, 7)));
    NodeView { report, process: ProcessState::NotAsked, startable: true }
}

/// A node whose connection is refused and whose process is as given.
pub fn refusing(process: ProcessState) -> NodeView {
    let startable = process != ProcessState::NoActuator;
    NodeView { report: Err(ScrapeFailure::Refused), process, startable }
}

/// A node that is proven dead.
pub fn dead() -> NodeView {
    refusing(ProcessState::Dead { proof: vec!["the lock is free".into()] })
}

/// A node that was stopped on purpose at this time.
pub fn stopped(at_ms: u64) -> NodeView {
    refusing(ProcessState::Stopped { at_ms: Some(at_ms), proof: vec!["the stop is marked".into()] })
}

/// A node that is well, in another cluster.
pub fn well_in(cluster: &str, restored_from: Option<&str>, node: &str) -> NodeView {
    let mut report = report(node, 100, 7);
    report.status.cluster_id = Some(cluster.to_owned());
    report.status.restored_from = restored_from.map(str::to_owned);
    NodeView { report: Ok(Box::new(report)), ..well(node) }
}

/// A node that gives no answer and has no actuator.
pub fn silent() -> NodeView {
    let report = Err(ScrapeFailure::TimedOut { connected: false, waited_ms: 500 });
    NodeView { report, process: ProcessState::NoActuator, startable: false }
}

/// A look at `n1`, `n2` and `n3`.
pub fn look(at_ms: u64, nodes: [NodeView; 3]) -> Observation {
    look_with(at_ms, nodes, |_, _| {})
}

/// The same, with what each node says of its service.
pub fn look_with(
    at_ms: u64,
    nodes: impl IntoIterator<Item = NodeView>,
    change: impl Fn(&str, &mut Service),
) -> Observation {
    let nodes: std::collections::BTreeMap<String, NodeView> =
        (1..).map(|n| format!("n{n}")).zip(nodes).collect();
    let at = Timestamp::UNIX_EPOCH;
    let answer = |(id, view): (&String, &NodeView)| {
        let mut service = Service { election_timeout_ms: 150, ..Service::default() };
        change(id, &mut service);
        NodeReport {
            witness: None,
            access: None,
            stated: None,
            facts: None,
            expected: Some(id.clone()),
            probe: None,
            goodbye: None,
            address: format!("{id}:1"),
            at,
            took_ms: 1.0,
            outcome: view.report.clone().map(|report| *report),
            service: Some(service),
        }
    };
    let cluster =
        ClusterView::join(&nodes.iter().map(answer).collect::<Vec<_>>(), &Memory::default(), 1, at).into();
    let (hosts, clock_skew) = Default::default();
    Observation {
        at_ms,
        nodes,
        hosts,
        clock_skew,
        cluster,
        findings: Vec::new(),
        notices: Vec::new(),
        limits: Default::default(),
        monitor: None,
    }
}

/// A finding of this cause.
pub fn found(cause: Cause, nodes: &[&str]) -> Finding {
    let nodes = nodes.iter().map(|n| (*n).to_owned()).collect();
    Finding::first_seen(cause, nodes, vec![format!("{} was seen", cause.kind())], Timestamp::UNIX_EPOCH)
}

/// A finding with a typical cause of this kind.
pub fn sighting(kind: FaultKind, nodes: &[&str]) -> Finding {
    let typical = [
        Cause::Crashed,
        Cause::LogDamaged,
        Cause::ThreadStuck,
        Cause::Lagging,
        Cause::TwoLeaders,
        Cause::Partition,
        Cause::RepeatedElections,
    ];
    found(*typical.iter().chain(Cause::ALL).find(|cause| cause.kind() == kind).unwrap(), nodes)
}

/// The incidents that a daemon without a past sees.
pub fn diagnose(look: &Observation) -> Vec<Incident> {
    incidents_of(look, &Default::default())
}

/// What `n2` has to reach.
pub fn target(commit_index: u64, deadline_ms: u64) -> Target {
    Target {
        node: "n2".into(),
        action: Action::StartProcess,
        votes: true,
        commit_index,
        by_cluster: Default::default(),
        deadline_ms,
    }
}

/// A fault on this look for which nothing was done yet.
pub fn case(look: &Observation) -> PlanInput<'_> {
    PlanInput {
        dead_node_ms: u64::MAX,
        observation: look,
        taken: &[],
        was_stopped: false,
        age_ms: 0,
        backup: true,
        may_move_leadership: true,
        may_restart: false,
        spares: &[],
        earlier_steps: 0,
        is_calm: true,
    }
}

/// A node that is well, with a report that was changed.
pub fn reporting(node: &str, change: impl FnOnce(&mut Report)) -> NodeView {
    let mut report = report(node, 100, 7);
    change(&mut report);
    NodeView { report: Ok(Box::new(report)), ..well(node) }
}
