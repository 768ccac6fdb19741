//! A node's health verdicts.
//!
//! The verdicts are pure: [`Vitals`] in, [`Health`] out. [`NodeHealth`] gathers the vitals from the
//! node (progress of its threads), the store, and the [`Sampler`] (processor, memory, disk).
//!
//! There are three verdicts, because different people and programs act on them:
//!
//! - *Live*: do the threads make progress? If not, the process may be restarted, unless [`restart`] objects. A node
//!   without a quorum is still live, or the loss of a quorum would restart the remaining nodes too.
//! - *Ready*: does the node serve reads and writes?
//! - *Health*: the overall status for people, with every check that degrades it.

mod node_health;
pub mod restart;
mod sampler;

pub use node_health::NodeHealth;
pub use sampler::Sampler;

use api::cluster::{Check, DISK_PLENTY_BYTES, Health, HealthStatus, PartHealth, Progress, Resources, Role};
use api::service::{Obstacle, Reason};
use coordinator_node::RaftView;
use coordinator_node::capacity::DiskLevel;
use coordinator_store::StoreHealth;
use serde_json::Value;
use std::collections::BTreeMap;

/// A thread that has been in one piece of work for longer than this is stuck.
const STUCK_MS: u64 = 10_000;
/// A thread that has been in one piece of work for longer than this degrades the node's health.
const SLOW_MS: u64 = 1_000;
/// A node is not ready if its state machine is more than this many entries behind the commit index.
const MAX_APPLY_LAG_ENTRIES: u64 = 1_000;
/// The offset of a peer's clock above which the node warns.
const CLOCK_WARN_MS: u64 = 250;
/// Disk use that is worth a warning, percent.
const DISK_WARN_PERCENT: f64 = 85.0;
/// Resident memory that is worth a warning, percent of the limit.
const MEMORY_WARN_PERCENT: u64 = 90;

/// Everything a verdict is made from.
#[derive(Debug, Clone)]
pub struct Vitals {
    pub view: RaftView,
    pub applied_index: u64,
    /// Progress of the threads.
    pub progress: Progress,
    /// How long the Raft thread has made no progress.
    pub raft_still_ms: u64,
    /// The database's health.
    pub db: PartHealth,
    /// Damage that checks of integrity found.
    pub findings: Vec<String>,
    /// Why a restored cluster assigns no tasks yet.
    pub held_back: Option<String>,
    /// What the process uses.
    pub resources: Resources,
    /// The memory that the process may use.
    pub max_memory_bytes: u64,
    /// Whether the disk has room for writes.
    pub disk_level: DiskLevel,
    /// Why the data directory takes no writes.
    pub disk_obstacle: Option<Obstacle>,
    /// Why clients should use another node, whatever this one's role is.
    pub not_ready: Option<String>,
    /// Each peer's id, and the offset of its clock from this node's.
    pub clock_offsets_ms: Vec<(String, i64)>,
}

impl Vitals {
    /// The vitals of a node that has not opened its data yet. Nothing is known to be wrong with it.
    pub fn before_start(max_memory_bytes: u64) -> Vitals {
        let details = BTreeMap::from([("detail".to_owned(), Value::from("not open yet"))]);
        Vitals {
            view: RaftView::begin(),
            applied_index: 0,
            progress: Progress::default(),
            raft_still_ms: 0,
            db: PartHealth { healthy: true, details },
            findings: Vec::new(),
            held_back: None,
            resources: sampler::process_resources(),
            max_memory_bytes,
            disk_level: DiskLevel::Open,
            disk_obstacle: None,
            not_ready: None,
            clock_offsets_ms: Vec::new(),
        }
    }
}

/// The checks of a node that has not opened its data yet, and so knows nothing about its database or its disk.
pub fn while_starting(vitals: &Vitals) -> Health {
    combine(vec![raft(vitals), leader(vitals), memory(vitals)])
}

/// Every check, for `GET /api/health`.
pub fn overall(vitals: &Vitals) -> Health {
    let mut checks = vec![
        raft(vitals),
        log_thread(vitals),
        apply_thread(vitals),
        leader(vitals),
        db(vitals),
        integrity(vitals),
        disk(vitals),
        memory(vitals),
        clocks(vitals),
    ];
    checks.extend(vitals.held_back.iter().map(|why| check("maintenance", HealthStatus::Degraded, why)));
    combine(checks)
}

/// Whether the node's threads make progress. Needs neither a leader nor a quorum.
pub fn live(vitals: &Vitals) -> Health {
    combine(vec![raft_liveness(vitals), log_thread(vitals), apply_thread(vitals)])
}

/// Makes a stuck node pass its liveness probe, and says why it must not be killed.
pub fn pass_liveness_despite_stall(mut live: Health, why: &str) -> Health {
    live.checks.push(check("restart", HealthStatus::Degraded, format!("do not kill this node: {why}")));
    Health { status: HealthStatus::Degraded, ..live }
}

/// Whether systemd's watchdog may be fed. The log thread is left out, because ending the process does not cure a
/// sync that hangs in the disk.
pub fn makes_progress(vitals: &Vitals) -> bool {
    let threads = [raft_liveness(vitals), apply_thread(vitals)];
    threads.iter().all(|check| check.status != HealthStatus::Failing)
}

/// Whether the node serves reads and writes.
pub fn ready(vitals: &Vitals) -> Health {
    let mut checks = vec![leader(vitals), role(vitals), apply_lag(vitals)];
    checks.extend(vitals.not_ready.iter().map(|why| check("service", HealthStatus::Failing, why)));
    combine(checks)
}

/// The log's health, without its integrity check.
pub fn log(vitals: &Vitals) -> PartHealth {
    let view = &vitals.view;
    let progress = &vitals.progress;
    let details = BTreeMap::from([
        ("first_index".to_owned(), Value::from(view.first_index)),
        ("last_index".to_owned(), Value::from(view.last_index)),
        ("commit_index".to_owned(), Value::from(view.commit_index)),
        ("applied_index".to_owned(), Value::from(vitals.applied_index)),
        ("snapshot_index".to_owned(), Value::from(view.snapshot_index)),
        ("entries".to_owned(), Value::from((view.last_index + 1).saturating_sub(view.first_index))),
        ("syncs".to_owned(), Value::from(progress.log_syncs)),
        ("busy_ms".to_owned(), Value::from(progress.log_busy_ms)),
        ("role".to_owned(), Value::from(view.role.as_str())),
        ("role_detail".to_owned(), view.role_detail.clone().map_or(Value::Null, Value::from)),
    ]);

    let is_intact = !matches!(view.role, Role::Suspect | Role::Failed);
    let removed =
        vitals.disk_obstacle.as_ref().is_some_and(|obstacle| obstacle.reason == Reason::DataRemoved);
    PartHealth { healthy: is_intact && !removed, details }
}

/// The database's health, without its integrity check.
fn db_part(store: &StoreHealth) -> PartHealth {
    let text = |value: &Option<String>| value.clone().map_or(Value::Null, Value::from);
    let details = BTreeMap::from([
        ("detail".to_owned(), Value::from(store.detail.as_str())),
        ("applied_index".to_owned(), Value::from(store.applied_index)),
        ("durable_index".to_owned(), Value::from(store.durable_index)),
        ("lag_entries".to_owned(), Value::from(store.appended_index.saturating_sub(store.applied_index))),
        ("backlog_effects".to_owned(), Value::from(store.backlog_effects)),
        ("backlog_bound".to_owned(), Value::from(store.backlog_bound)),
        ("blocked".to_owned(), Value::from(store.blocked)),
        ("needs_rebuild".to_owned(), Value::from(store.needs_rebuild)),
        ("dropped_effects".to_owned(), Value::from(store.dropped_effects)),
        ("rows".to_owned(), store.rows.iter().map(|(table, n)| (table.clone(), Value::from(*n))).collect()),
        ("file_bytes".to_owned(), Value::from(store.file_bytes)),
        ("transactions".to_owned(), Value::from(store.transactions)),
        ("last_error".to_owned(), text(&store.last_error)),
        ("quarantined".to_owned(), text(&store.quarantined)),
    ]);
    // A blocked database can't be written at the moment, but is not damaged.
    PartHealth { healthy: store.healthy || store.blocked, details }
}

/// The health that results from these checks, whose status is that of the worst check.
fn combine(checks: Vec<Check>) -> Health {
    let rank = |status: HealthStatus| match status {
        HealthStatus::Ok => 0,
        HealthStatus::Degraded => 1,
        HealthStatus::Failing => 2,
    };
    let worst = checks.iter().map(|check| check.status).max_by_key(|status| rank(*status));
    Health { status: worst.unwrap_or(HealthStatus::Ok), checks }
}

fn check(name: &str, status: HealthStatus, detail: impl Into<String>) -> Check {
    Check { name: name.to_owned(), status, detail: detail.into() }
}

/// Checks the Raft thread for liveness. A failed node has no Raft thread, but counts only as degraded, so that it
/// stays up and can be repaired.
fn raft_liveness(vitals: &Vitals) -> Check {
    let mut check = raft(vitals);
    if vitals.view.role == Role::Failed {
        check.status = HealthStatus::Degraded;
    }
    check
}

/// Judges a thread by how long its current work has taken. If the thread is fine, the check's detail is `ok_detail`.
/// Otherwise the detail is the text `busy`, followed by the time.
fn check_busy_time(name: &str, busy_ms: u64, ok_detail: String, busy: &str) -> Check {
    match busy_ms {
        ms if ms > STUCK_MS => check(name, HealthStatus::Failing, format!("{busy} for {ms} ms: stuck")),
        ms if ms > SLOW_MS => check(name, HealthStatus::Degraded, format!("{busy} for {ms} ms")),
        _ => check(name, HealthStatus::Ok, ok_detail),
    }
}

/// Checks the Raft thread. A node that waits to found or join a cluster has none yet, and a removed node has none
/// any more. Both count as healthy, because a restart would help neither.
fn raft(vitals: &Vitals) -> Check {
    let view = &vitals.view;
    let turns = vitals.progress.raft_turns;
    let why = || view.role_detail.as_deref().map_or_else(String::new, |why| format!(": {why}"));
    match view.role {
        Role::Uninitialised | Role::Joining if turns == 0 => {
            return check("raft", HealthStatus::Ok, format!("not running yet, {}{}", view.role, why()));
        }
        Role::Removed => {
            return check("raft", HealthStatus::Ok, format!("no longer running, {}{}", view.role, why()));
        }
        Role::Failed => {
            return check("raft", HealthStatus::Failing, format!("not running, {}{}", view.role, why()));
        }
        _ => {}
    }
    check_busy_time(
        "raft",
        vitals.raft_still_ms,
        format!("{turns} turns"),
        "the Raft thread has made no progress",
    )
}

fn log_thread(vitals: &Vitals) -> Check {
    let syncs = vitals.progress.log_syncs;
    check_busy_time(
        "log",
        vitals.progress.log_busy_ms,
        format!("{syncs} syncs"),
        "one write of the log has been running",
    )
}

fn apply_thread(vitals: &Vitals) -> Check {
    let entries = vitals.progress.applied_entries;
    let busy_ms = vitals.progress.apply_busy_ms;
    check_busy_time("apply", busy_ms, format!("{entries} entries applied"), "one batch has been applying")
}

fn leader(vitals: &Vitals) -> Check {
    match (&vitals.view.leader, vitals.view.role) {
        (Some(_), Role::Leader) if !vitals.view.leader_ready => {
            check("leader", HealthStatus::Failing, "leads, but has not committed in its term yet")
        }
        (Some(leader), _) => {
            check("leader", HealthStatus::Ok, format!("{leader} leads term {}", vitals.view.term))
        }
        (None, _) => check("leader", HealthStatus::Failing, "no leader is known"),
    }
}

fn role(vitals: &Vitals) -> Check {
    let role = vitals.view.role;
    match role {
        Role::Leader | Role::Follower | Role::Learner => check("role", HealthStatus::Ok, role.as_str()),
        _ => {
            let why = vitals.view.role_detail.as_deref().unwrap_or("does not serve");
            check("role", HealthStatus::Failing, format!("{role}: {why}"))
        }
    }
}

fn apply_lag(vitals: &Vitals) -> Check {
    let lag_entries = vitals.view.commit_index.saturating_sub(vitals.applied_index);
    let status = if lag_entries > MAX_APPLY_LAG_ENTRIES { HealthStatus::Failing } else { HealthStatus::Ok };
    check("applied", status, format!("{lag_entries} entries behind the commit index"))
}

fn db(vitals: &Vitals) -> Check {
    // Writes never wait for DuckDB, so a broken database makes the node degraded, but never failing.
    let is_blocked = vitals.db.details.get("blocked") == Some(&Value::Bool(true));
    if vitals.db.healthy && !is_blocked {
        let history = api::history::HistoryStatus::of(&vitals.db);
        if !history.is_whole() {
            return check(
                "db",
                HealthStatus::Degraded,
                format!("the history is incomplete: {}", history.detail),
            );
        }
        return check("db", HealthStatus::Ok, "accepting writes");
    }
    let why = vitals.db.details.get("detail").and_then(Value::as_str).unwrap_or("not accepting writes");
    check("db", HealthStatus::Degraded, why)
}

fn integrity(vitals: &Vitals) -> Check {
    if vitals.findings.is_empty() {
        return check("integrity", HealthStatus::Ok, "no damage was found");
    }

    // A node whose log is damaged may have to keep serving and voting. Its `role_detail` then tells the operator what to
    // do, so that advice goes before the findings.
    let serves = matches!(vitals.view.role, Role::Leader | Role::Follower | Role::Candidate | Role::Learner);
    let damaged_log_advice = if serves { vitals.view.role_detail.clone() } else { None };
    let found: Vec<String> = damaged_log_advice.into_iter().chain(vitals.findings.iter().cloned()).collect();
    check("integrity", HealthStatus::Degraded, found.join("; "))
}

/// Whether free space is low enough for a warning.
pub(crate) fn disk_is_short(resources: &Resources) -> bool {
    resources.disk_usage >= DISK_WARN_PERCENT && resources.disk_free_bytes < DISK_PLENTY_BYTES
}

fn disk(vitals: &Vitals) -> Check {
    let resources = &vitals.resources;
    let used = resources.disk_usage;
    let free_mb = resources.disk_free_bytes / (1024 * 1024);
    let usage = format!("{used:.1} % used, {free_mb} MiB free");

    // The disk has room, but something else keeps it from taking writes.
    if let Some(obstacle) = &vitals.disk_obstacle
        && vitals.disk_level == DiskLevel::Open
    {
        let status = if obstacle.reason == Reason::DiskStalled {
            HealthStatus::Degraded
        } else {
            HealthStatus::Failing
        };
        return check("disk", status, &obstacle.detail);
    }

    if resources.disk_total_bytes == 0 {
        return check("disk", HealthStatus::Degraded, "free space is unknown: the measurement failed");
    }
    match vitals.disk_level {
        DiskLevel::Open => {}
        DiskLevel::ReadOnly => {
            let why = format!("{usage}: below the limit; the node refuses writes until space is freed");
            return check("disk", HealthStatus::Failing, why);
        }
        DiskLevel::Closed => {
            return check(
                "disk",
                HealthStatus::Failing,
                format!("{usage}: the log can't grow; free disk space"),
            );
        }
    }

    let status = if disk_is_short(resources) { HealthStatus::Degraded } else { HealthStatus::Ok };
    check("disk", status, usage)
}

/// Warns if this node's clock is wrong, which confuses logs and the retention of history. The check uses the median
/// offset from the peers, so that a single peer with a wrong clock does not make this node look wrong.
fn clocks(vitals: &Vitals) -> Check {
    let mut offsets: Vec<&(String, i64)> = vitals.clock_offsets_ms.iter().collect();
    offsets.sort_by_key(|(_, offset_ms)| offset_ms.unsigned_abs());
    let median = offsets.get(offsets.len().saturating_sub(1) / 2);
    match median {
        Some((peer, offset_ms)) if offset_ms.unsigned_abs() > CLOCK_WARN_MS => {
            let why =
                format!("the clock of {peer} is {offset_ms} ms off ours; is time synchronised on both?");
            check("clock", HealthStatus::Degraded, why)
        }
        Some((peer, offset_ms)) => {
            check("clock", HealthStatus::Ok, format!("{offset_ms} ms from {peer}, the median"))
        }
        None => check("clock", HealthStatus::Ok, "no peer to compare with"),
    }
}

fn memory(vitals: &Vitals) -> Check {
    let used = vitals.resources.memory_bytes;
    let most = vitals.max_memory_bytes;
    let usage = format!("{} of {} MiB", used / (1024 * 1024), most / (1024 * 1024));
    let high = used.saturating_mul(100) > most.saturating_mul(MEMORY_WARN_PERCENT);
    check("memory", if high { HealthStatus::Degraded } else { HealthStatus::Ok }, usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sound() -> Vitals {
        Vitals {
            view: RaftView {
                role: Role::Follower,
                role_detail: None,
                lost_log_instruction: None,
                leader: Some("n2".into()),
                leader_ready: false,
                term: 4,
                commit_index: 100,
                first_index: 1,
                last_index: 100,
                snapshot_index: 0,
                leader_changes: 1,
            },
            applied_index: 100,
            progress: Progress { raft_turns: 10, log_syncs: 5, applied_entries: 100, ..Progress::default() },
            raft_still_ms: 0,
            db: PartHealth { healthy: true, details: BTreeMap::new() },
            findings: Vec::new(),
            held_back: None,
            resources: Resources {
                cpu_usage: 1.0,
                memory_usage: 1.0,
                disk_usage: 40.0,
                memory_bytes: 100 << 20,
                memory_total_bytes: 8 << 30,
                disk_free_bytes: 3 << 30,
                disk_total_bytes: 5 << 30,
                data_dir_bytes: 1 << 20,
                open_fds: 20,
                max_fds: 1024,
                threads: 12,
            },
            max_memory_bytes: 1 << 30,
            disk_level: DiskLevel::Open,
            disk_obstacle: None,
            not_ready: None,
            clock_offsets_ms: vec![("n2".into(), -3)],
        }
    }

    fn with(change: impl FnOnce(&mut Vitals)) -> Vitals {
        let mut vitals = sound();
        change(&mut vitals);
        vitals
    }

    #[test]
    fn a_sound_node_is_ok_live_and_ready() {
        for health in [overall(&sound()), live(&sound()), ready(&sound())] {
            assert_eq!(health.status, HealthStatus::Ok, "{health:?}");
        }
        assert!(log(&sound()).healthy);
    }

    #[test]
    fn live_probe_sees_stuck_raft_loop() {
        for stuck in [
            with(|v| v.raft_still_ms = 10_001),
            with(|v| v.progress.log_busy_ms = 10_001),
            with(|v| v.progress.apply_busy_ms = 10_001),
        ] {
            assert_eq!(live(&stuck).status, HealthStatus::Failing, "{stuck:?}");
            assert_eq!(overall(&stuck).status, HealthStatus::Failing);
            assert_eq!(makes_progress(&stuck), stuck.progress.log_busy_ms > 0, "{stuck:?}");
        }
        assert!(log(&with(|v| v.progress.log_busy_ms = 10_001)).healthy, "a blocked write is no damage");
    }

    #[test]
    fn liveness_does_not_restart_a_node_whose_raft_is_not_to_run() {
        for (role, turns) in [(Role::Uninitialised, 0), (Role::Joining, 0), (Role::Removed, 10)] {
            let waiting = with(|v| {
                (v.view.role, v.view.leader, v.view.role_detail) = (role, None, Some("the reason".into()));
                (v.progress.raft_turns, v.raft_still_ms) = (turns, 60_000);
            });
            assert_eq!(live(&waiting).status, HealthStatus::Ok, "{role}");
            assert!(live(&waiting).checks[0].detail.contains("the reason"), "{role}");
            assert_eq!(overall(&waiting).status, HealthStatus::Failing, "{role}");
            assert_eq!(ready(&waiting).status, HealthStatus::Failing, "{role}");
        }
        // One that failed is not well, but nothing of it hangs.
        let failed = with(|v| (v.view.role, v.raft_still_ms) = (Role::Failed, 60_000));
        assert_eq!(
            (live(&failed).status, overall(&failed).status),
            (HealthStatus::Degraded, HealthStatus::Failing)
        );
        assert_eq!(live(&failed).checks[0].detail, "not running, failed");
        assert!(makes_progress(&failed));
        // A thread that ran and has stalled is stuck in any other role.
        let stuck = with(|v| (v.view.role, v.raft_still_ms) = (Role::Joining, 60_000));
        assert_eq!(live(&stuck).status, HealthStatus::Failing);
    }

    #[test]
    fn liveness_does_not_restart_a_busy_node() {
        assert_eq!(live(&with(|v| v.progress.log_busy_ms = 5_000)).status, HealthStatus::Degraded);
        // Without a leader there is no service, but a restart would not help.
        let alone = with(|v| (v.view.role, v.view.leader) = (Role::Candidate, None));
        assert_eq!(live(&alone).status, HealthStatus::Ok);
        assert_eq!(overall(&alone).status, HealthStatus::Failing);
        assert_eq!(ready(&alone).status, HealthStatus::Failing);
    }

    #[test]
    fn a_node_that_must_not_serve_is_not_ready_and_says_why() {
        let failed = with(|v| {
            v.view.role = Role::Failed;
            v.view.role_detail = Some("the log is damaged".into());
        });
        let health = ready(&failed);
        assert_eq!(health.status, HealthStatus::Failing);
        assert!(health.checks.iter().any(|c| c.detail.contains("the log is damaged")), "{health:?}");
        assert!(!log(&failed).healthy);
    }

    #[test]
    fn a_leader_serves_once_it_has_committed_in_its_term() {
        let fresh = with(|v| (v.view.role, v.view.leader) = (Role::Leader, Some("n1".into())));
        assert_eq!(ready(&fresh).status, HealthStatus::Failing);
        assert_eq!(
            ready(&Vitals { view: RaftView { leader_ready: true, ..fresh.view.clone() }, ..fresh }).status,
            HealthStatus::Ok
        );
    }

    #[test]
    fn a_node_far_behind_is_not_ready() {
        assert_eq!(ready(&with(|v| v.view.commit_index = 1100)).status, HealthStatus::Ok);
        assert_eq!(ready(&with(|v| v.view.commit_index = 1101)).status, HealthStatus::Failing);
    }

    #[test]
    fn disk_full_is_named() {
        let worst = |vitals: &Vitals| {
            let health = overall(vitals);
            let disk = health.checks.iter().find(|c| c.name == "disk").cloned().unwrap();
            (disk.status, disk.detail)
        };
        assert_eq!(worst(&with(|v| v.resources.disk_usage = 86.0)).0, HealthStatus::Degraded);
        let (status, detail) = worst(&with(|v| v.disk_level = DiskLevel::ReadOnly));
        assert_eq!(status, HealthStatus::Failing);
        assert!(detail.contains("refuses writes until space is freed"), "{detail}");
        let (_, detail) = worst(&with(|v| v.disk_level = DiskLevel::Closed));
        assert!(detail.contains("the log can't grow"), "{detail}");
    }

    #[test]
    fn a_broken_database_degrades_and_no_more() {
        let broken = with(|v| {
            v.db.healthy = false;
            v.db.details.insert("detail".into(), "disk I/O".into());
        });
        let health = overall(&broken);
        assert_eq!(health.status, HealthStatus::Degraded);
        assert!(health.checks.iter().any(|c| c.detail.contains("disk I/O")));
        assert_eq!(ready(&broken).status, HealthStatus::Ok);
    }

    #[test]
    fn a_clock_far_away_is_a_warning_that_names_the_peer() {
        let one = with(|v| v.clock_offsets_ms = vec![("n2".into(), 20), ("n3".into(), -3_600_000)]);
        let clock = overall(&one).checks.into_iter().find(|c| c.name == "clock").unwrap();
        assert_eq!(clock.status, HealthStatus::Ok, "it is the peer's");
        let off = with(|v| v.clock_offsets_ms = vec![("n2".into(), 3_600_020), ("n3".into(), -3_600_000)]);
        let clock = overall(&off).checks.into_iter().find(|c| c.name == "clock").unwrap();
        assert_eq!(clock.status, HealthStatus::Degraded);
        assert!(clock.detail.contains("n3") && clock.detail.contains("-3600000 ms"), "{}", clock.detail);
    }

    #[test]
    fn much_memory_is_a_warning() {
        assert_eq!(overall(&with(|v| v.resources.memory_bytes = 950 << 20)).status, HealthStatus::Degraded);
    }
}
