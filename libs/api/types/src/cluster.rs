//! A node's status, health and report, and the calls for membership, leadership, maintenance, settings and named
//! leases.
//!
//! A *member* is a node that has joined the cluster. It is either a *voter*, or a *learner* that copies the log without
//! voting. A node's *peers* are the other members. An *index* is the position of an entry in the Raft log.

use crate::task::TaskState;
use crate::worker::WorkerState;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many log entries a member may lag behind and still count as caught up. Within this lag, a learner gets its vote,
/// and a rolling restart continues.
pub const CAUGHT_UP_ENTRIES: u64 = 100;

/// A node's role. A node that is `uninitialised`, `joining`, `suspect`, `failed` or `removed` serves no tasks, but
/// still answers the status, health, logs and admin endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node accepts the cluster's writes.
    Leader,
    /// The node is a voter, and copies the leader's log.
    Follower,
    /// The node is asking for votes in an election.
    Candidate,
    /// The node copies the leader's log, but has no vote.
    Learner,
    /// The node has not founded or joined a cluster yet, or is still reading its data after a start.
    Uninitialised,
    /// The node is waiting to be added to a cluster.
    Joining,
    /// The node has lost the end of its log, and does not vote until it has caught up.
    Suspect,
    /// The node's log or identity is damaged, so it takes no part in the cluster.
    Failed,
    /// The node was removed from its cluster.
    Removed,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 9] = [
        Role::Leader,
        Role::Follower,
        Role::Candidate,
        Role::Learner,
        Role::Uninitialised,
        Role::Joining,
        Role::Suspect,
        Role::Failed,
        Role::Removed,
    ];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
            Role::Uninitialised => "uninitialised",
            Role::Joining => "joining",
            Role::Suspect => "suspect",
            Role::Failed => "failed",
            Role::Removed => "removed",
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Another member of the cluster, as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PeerStatus {
    /// The peer's node id.
    pub node_id: String,
    /// The address (`host:port`) at which this node reaches the peer.
    pub address: String,
    /// True while this node has a working connection to the peer.
    pub reachable: bool,
    /// How long ago this node last received anything from the peer. Null if it never has.
    pub last_contact_ms: Option<u64>,
    /// The smoothed round-trip time to the peer. Null until it has been measured.
    pub rtt_ms: Option<f64>,
    /// The index up to which the peer's log matches the leader's. Null unless this node is the leader.
    pub match_index: Option<u64>,
    /// The peer's clock minus this node's clock. It comes from the recent measurement that had the shortest round trip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_offset_ms: Option<i64>,
    /// Why the peer is not reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Set if the peer announced that it was stopping on purpose. It is cleared when this node meets a new process of
    /// the peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goodbye: Option<Goodbye>,
}

/// A node's announcement that its process is stopping on purpose. A node that crashes or is killed sends none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Goodbye {
    /// The `boot_nonce` of the process that made the announcement.
    pub boot_nonce: String,
    /// How long ago the announcement arrived.
    pub ago_ms: u64,
}

/// Whether the cluster is in maintenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Maintenance {
    /// True while the cluster neither accepts new tasks nor assigns tasks to workers. Running tasks continue.
    pub enabled: bool,
    /// When maintenance was turned on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Timestamp>,
    /// Who turned maintenance on: the `by` of the request, or else its `User-Agent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// The optional body of `POST /api/maintenance/enable` and `POST /api/maintenance/disable`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SwitchMaintenance {
    /// Who turns maintenance on or off, in at most 128 bytes. The default is the request's `User-Agent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// What one node knows about itself and its cluster, without asking another node (`GET /api/status`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Status {
    /// The node's id.
    pub node_id: String,
    /// The cluster's id. Null until the node has founded or joined a cluster.
    pub cluster_id: Option<String>,
    /// The id of the cluster whose tasks this cluster took over, from a backup or from a surviving node. Absent if this
    /// cluster began empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// The node's role.
    pub role: Role,
    /// Why the node has a role in which it serves no tasks. Absent in the other roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_detail: Option<String>,
    /// The node id of the leader. Null if this node knows of no leader.
    pub current_leader: Option<String>,
    /// The leader's address (`host:port`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_address: Option<String>,
    /// The node's Raft term.
    pub term: u64,
    /// The highest log index that the node knows to be committed.
    pub commit_index: u64,
    /// The highest log index that the node has applied to its state machine.
    pub applied_index: u64,
    /// The index of the oldest entry that the node's log still holds.
    pub first_log_index: u64,
    /// The index of the newest entry in the node's log.
    pub last_log_index: u64,
    /// The log index of the node's newest snapshot, or 0 if it has none.
    pub snapshot_index: u64,
    /// The node ids of the voters.
    pub voters: Vec<String>,
    /// The node ids of the learners.
    pub learners: Vec<String>,
    /// The other members, as this node sees them.
    pub peers: Vec<PeerStatus>,
    /// The number of tasks in memory, by state. Every state has an entry.
    pub tasks: BTreeMap<TaskState, u64>,
    /// The number of workers, by state. Every state has an entry.
    pub workers: BTreeMap<WorkerState, u64>,
    /// The slots of the workers that are `active` or `busy`.
    #[serde(default)]
    pub slots: Slots,
    /// The workers that get few tasks because they could not run tasks that other workers ran. It maps at most 20
    /// worker ids to the reason. `GET /api/work` lists the workers that are held for other reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held_workers: BTreeMap<String, String>,
    /// Whether the cluster is in maintenance.
    pub maintenance: Maintenance,
    /// How long ago the node's process started.
    pub uptime_seconds: f64,
    /// The version of the node's program.
    pub version: String,
    /// The node's process id, which the recovery daemon on the same host uses.
    #[serde(default)]
    pub pid: u32,
    /// A random value that changes with every start of the node's process.
    #[serde(default)]
    pub boot_nonce: String,
    /// How many changes of leader this node has seen since it started.
    #[serde(default)]
    pub leader_changes: u64,
    /// How many elections this node has begun since it started, because it had no contact with a leader. A transfer of
    /// leadership does not count. Absent if the node's release does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elections: Option<u64>,
    /// How often since its start this node has handed over leadership by itself, because its disk or one of its threads
    /// had stalled.
    #[serde(default)]
    pub forced_handovers: u64,
    /// Problems that an operator should look at, each with the command that repairs it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// How many tasks the workers run, and how many they could run at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Slots {
    /// The number of slots in use.
    pub busy: u64,
    /// The number of all slots, whether in use or free.
    pub total: u64,
}

/// The result of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// Nothing is wrong.
    Ok,
    /// The node serves requests, but something needs attention.
    Degraded,
    /// The node does not serve requests.
    Failing,
}

impl HealthStatus {
    /// Every status, from the best to the worst.
    pub const ALL: [HealthStatus; 3] = [HealthStatus::Ok, HealthStatus::Degraded, HealthStatus::Failing];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            HealthStatus::Ok => "ok",
            HealthStatus::Degraded => "degraded",
            HealthStatus::Failing => "failing",
        }
    }
}

/// One check of `GET /api/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Check {
    /// What was checked, such as `raft`, `apply`, `log`, `db`, `leader` or `disk`.
    pub name: String,
    /// The check's result.
    pub status: HealthStatus,
    /// What the check found, for people to read.
    pub detail: String,
}

/// A node's health (`GET /api/health`). The HTTP status is 503 if `status` is `failing`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Health {
    /// The worst status among the checks.
    pub status: HealthStatus,
    /// The individual checks.
    pub checks: Vec<Check>,
}

/// The health of a node's database (`GET /api/health/db`) or of its Raft log (`GET /api/health/log`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PartHealth {
    /// True if the part works, and its last integrity check found no damage.
    pub healthy: bool,
    /// Measurements and findings, by name. The database and the log have different ones.
    pub details: BTreeMap<String, serde_json::Value>,
}

/// A checkpoint: a node's two checksums at one log index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CheckpointRecord {
    /// The log index at which both checksums were taken.
    pub index: u64,
    /// The checksum of the state machine, as 32 hex digits.
    pub checksum: String,
    /// The hash chain over the log entries up to `index`, as 32 hex digits.
    pub log_chain: String,
}

/// The checksums of a node's state (`GET /api/health/state_checksum`). Compare two nodes only at a log index that both
/// have applied, because a node that merely lags has different checksums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StateChecksum {
    /// The checksum of the state machine at `applied_index`.
    pub checksum: String,
    /// The highest log index that the node has applied.
    pub applied_index: u64,
    /// The Raft term of the entry at `applied_index`.
    pub term: u64,
    /// The hash chain over the log entries up to `applied_index`.
    pub log_chain: String,
    /// The last 64 checkpoints, oldest first.
    pub checkpoints: Vec<CheckpointRecord>,
    /// The result of the last check of the state machine's records against these checksums. Absent before the first
    /// check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub integrity: Option<crate::admin::IntegrityCheck>,
}

/// A disk with this many free bytes does not count as low, whatever share of it is used. A large disk that is
/// 90% full still has room for a long time.
pub const DISK_PLENTY_BYTES: u64 = 5 << 30;

/// The resources that a node's process uses (`GET /api/health/resources`). In a container, percentages refer to the
/// container's limits instead of the whole machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Resources {
    /// The process's CPU use over the last sampling interval, in percent of one core.
    pub cpu_usage: f64,
    /// The process's resident memory, in percent of `memory_total_bytes`.
    pub memory_usage: f64,
    /// How full the data directory's file system is, in percent.
    pub disk_usage: f64,
    /// The process's resident memory.
    pub memory_bytes: u64,
    /// The memory that the process may use: the machine's memory, or the container's limit if that is lower.
    pub memory_total_bytes: u64,
    /// The free space on the data directory's file system.
    pub disk_free_bytes: u64,
    /// The size of the data directory's file system, without the space that is reserved for the superuser.
    pub disk_total_bytes: u64,
    /// The size of the data directory, without the cache of project files.
    pub data_dir_bytes: u64,
    /// The number of open file descriptors.
    pub open_fds: u64,
    /// The limit on open file descriptors.
    pub max_fds: u64,
    /// The number of threads in the process.
    pub threads: u64,
}

/// A long-running piece of work on a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Operation {
    /// The operation's id, by which `POST /api/admin/cancel_operations` can name it.
    pub id: String,
    /// The kind of work, such as `apply`, `log_write`, `snapshot`, `verify` or `force_sync`.
    pub kind: String,
    /// When the operation started.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// For how long the operation has been running.
    pub duration_seconds: f64,
    /// What the operation is doing, for people to read.
    pub detail: String,
}

/// `GET /api/health/operations`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Operations {
    /// The operations that have been running for at least 250 ms, oldest first.
    pub operations: Vec<Operation>,
}

/// Progress counters of a node's Raft thread, log writer and applier. The counters grow while the node works. The
/// monitor compares them over time to tell a stuck thread from a slow one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Progress {
    /// How many times the Raft thread has gone through its loop.
    pub raft_turns: u64,
    /// How many batches the log writer has synced to disk.
    pub log_syncs: u64,
    /// For how long the log writer has been in its current write, or 0 if it is idle.
    pub log_busy_ms: u64,
    /// How many log entries the applier has applied to the state machine.
    pub applied_entries: u64,
    /// For how long the applier has been in its current batch, or 0 if it is idle.
    pub apply_busy_ms: u64,
}

/// A node's status, health and counters in one document, which the monitor reads (`GET /api/report`).
/// [`crate::report::FullReport`] also has the fields that later releases added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Report {
    /// The time on the node's clock when it made the report.
    #[schema(value_type = String, format = DateTime)]
    pub now: Timestamp,
    /// The answer to `GET /api/status`.
    pub status: Status,
    /// The answer to `GET /api/health`.
    pub health: Health,
    /// The answer to `GET /api/health/db`.
    pub db: PartHealth,
    /// The answer to `GET /api/health/log`.
    pub log: PartHealth,
    /// The answer to `GET /api/health/state_checksum`.
    pub state_checksum: StateChecksum,
    /// The answer to `GET /api/health/resources`.
    pub resources: Resources,
    /// The answer to `GET /api/health/operations`.
    pub operations: Operations,
    /// The progress counters of the node's threads.
    pub progress: Progress,
    /// Counts of tasks since the process started, under the keys `submitted`, `completed`, `failed`, `cancelled`,
    /// `retried` and `expired`.
    #[serde(default)]
    pub totals: BTreeMap<String, u64>,
    /// How much work the node has done since its process started, and how long that work took.
    #[serde(default)]
    pub performance: crate::performance::Performance,
    /// Where the node's config comes from, and the outcome of the last reload.
    #[serde(default)]
    pub config: ConfigStanding,
    /// One sentence for each peer in this node's config that is not a member, and for each member that the config does
    /// not name.
    #[serde(default)]
    pub config_differs: Vec<String>,
    /// The waiting tasks that no running worker could ever take, grouped by reason. At most 20 reasons are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unplaceable: Vec<Unplaceable>,
}

/// The end of an entry of [`Report::config_differs`] for a member that the config does not name. The member's node id
/// and a space come before it.
pub const NOT_CONFIGURED: &str = "is a member, but not configured";

/// A group of waiting tasks that no running worker can take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Unplaceable {
    /// The number of tasks in the group.
    pub tasks: u64,
    /// What the tasks require that no worker has, and which worker comes closest.
    pub why: String,
}

/// The status of a node's config.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ConfigStanding {
    /// The file from which the config was read. Null if the config came from environment variables alone.
    pub file: Option<String>,
    /// When the node loaded the config at its start.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub loaded_at: Option<Timestamp>,
    /// The node's location, such as a rack, a zone or a region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// How often the node has reloaded its config.
    pub reloads: u64,
    /// The outcome of the last reload. Absent if there has been none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reload: Option<ConfigReload>,
}

/// The outcome of reloading a node's config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ConfigReload {
    /// When the node reloaded the config.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// The keys whose new values have taken effect.
    pub applied: Vec<String>,
    /// The keys whose new values take effect only after a restart.
    pub needs_restart: Vec<String>,
    /// Why the node refused the new config and changed nothing. Empty if it accepted the config.
    pub faults: Vec<String>,
}

/// One entry of the Raft log, as `GET /api/debug/raft_log` shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LogEntry {
    /// The entry's index.
    pub index: u64,
    /// The Raft term in which the entry was written.
    pub term: u64,
    /// The kind of entry: `normal`, `empty` or `conf_change`.
    pub kind: String,
    /// The size of the entry's data.
    pub bytes: usize,
    /// The decoded commands in the entry. Each command is one change to the state machine.
    pub commands: Vec<serde_json::Value>,
}

/// A page of entries of the Raft log (`GET /api/debug/raft_log`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LogPage {
    /// The index of the oldest entry that the log holds.
    pub first_index: u64,
    /// The index of the newest entry that the log holds.
    pub last_index: u64,
    /// The requested entries.
    pub entries: Vec<LogEntry>,
}

/// A request to acquire, renew or release a named lease (`POST /api/leases/{name}`). A named lease is a lock that is
/// valid across the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedLeaseRequest {
    /// The caller's name. If this holder already has the lease, the request renews it.
    pub holder: String,
    /// How long the lease lasts once it is granted, at most 24 hours. A value of 0 releases the lease.
    pub ttl_ms: u64,
}

/// The answer to `POST /api/leases/{name}`. If another holder has the lease, the answer is the error `lease_held`
/// instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct NamedLease {
    /// The lease's name.
    pub name: String,
    /// Who holds the lease.
    pub holder: String,
    /// A number that grows each time the lease is newly acquired, and stays the same when it is renewed. The holder of
    /// the lease `recovery` sends it with every admin call that replaces data.
    pub epoch: u64,
    /// How long the lease lasts unless it is renewed.
    pub ttl_ms: u64,
    /// The id of the cluster that granted the lease.
    pub cluster_id: String,
}

/// One of the cluster's settings. Settings are replicated, so all nodes have the same values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SettingRecord {
    /// The setting's name.
    pub name: String,
    /// The current value.
    pub value: u64,
    /// The default value.
    pub default: u64,
    /// The lowest value that is allowed.
    pub min: u64,
    /// The highest value that is allowed.
    pub max: u64,
    /// What the setting controls.
    pub help: String,
}

/// The cluster's settings, as `/api/settings` returns them for a read or after a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Settings {
    /// The log index at which the settings had these values.
    pub index: u64,
    /// Every setting, sorted by name.
    pub settings: Vec<SettingRecord>,
}

/// One of a node's log lines, as `GET /api/logs` shows it. Log lines are not part of the Raft log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LogLine {
    /// The line's number, which counts up within one process. Pass it as `since` to get the lines that follow.
    pub seq: u64,
    /// When the line was logged.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// The line's level: `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`.
    pub level: String,
    /// The Rust module that logged the line.
    pub target: String,
    /// The message.
    pub message: String,
    /// The line's other fields, by name.
    #[serde(default)]
    pub fields: BTreeMap<String, String>,
}

/// A node's recent log lines (`GET /api/logs`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LogLines {
    /// The lines, oldest first.
    pub lines: Vec<LogLine>,
    /// Pass this as `since` to get the lines that follow.
    pub next: u64,
    /// How many lines could not be written since the process started.
    #[serde(default)]
    pub lost_lines: u64,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Member {
    /// The member's node id.
    pub node_id: String,
    /// The member's address (`host:port`). Null if the answering node does not know it.
    pub address: Option<String>,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// True for the leader.
    pub leader: bool,
    /// True while the answering node can reach the member.
    #[serde(default)]
    pub reachable: bool,
    /// How long ago the answering node last received anything from the member. Null if it never has.
    #[serde(default)]
    pub last_contact_ms: Option<u64>,
    /// By how many entries the member's log is behind the leader's. Null unless the answering node is the leader.
    #[serde(default)]
    pub lag_entries: Option<u64>,
    /// The node id of the voter that this learner will replace once it has caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takes_place_of: Option<String>,
}

/// The cluster's members (`GET /api/cluster/members`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Members {
    /// The voters, followed by the learners. Each group is sorted by node id.
    pub members: Vec<Member>,
    /// True while Raft is in joint consensus, that is, halfway through a change that affects several members at once.
    #[serde(default)]
    pub joint: bool,
    /// The version of the state machine, which decides the features that log entries may use. It rises only when every
    /// member's program supports the next version.
    #[serde(default)]
    pub machine_version: u32,
}

/// A request to add a node to the cluster (`POST /api/cluster/members`). The node must be running, and the `peers` in
/// its config must name members of this cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddMember {
    /// The address (`host:port`) of the node to add.
    pub address: String,
    /// The node id of a voter that the new node replaces. The two are swapped in one change as soon as the new node has
    /// caught up, or at once if it is already a voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// If true, the node stays a learner. Otherwise it becomes a voter once it has caught up.
    #[serde(default)]
    pub learner: bool,
}

/// The answer to a request that adds, replaces or removes a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MemberChanged {
    /// The id of the node that was added or removed.
    pub node_id: String,
    /// The log index by which the change has been made. Null if nothing had to change.
    pub index: Option<u64>,
}

/// A request that makes a failed or removed node rejoin as a new member (`POST /api/admin/rejoin`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Rejoin {
    /// The id of the node that should rejoin. Any other node refuses the request, which guards against a wrong address.
    pub node_id: String,
}

/// The answer to `POST /api/admin/rejoin`. The operation continues in the background.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RejoinStarted {
    /// The id of the node that is rejoining.
    pub node_id: String,
    /// The operation's id in `GET /api/health/operations`. Absent if the node was already asking to join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
}

/// Whether the cluster can do without one node (`GET /api/cluster/can_lose?node=`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CanLose {
    /// The id of the node that the request named.
    pub node: String,
    /// Whether the cluster keeps its quorum without the node. False during a change of the membership.
    pub can_lose: bool,
    /// The reason for the answer, with the numbers behind it.
    pub why: String,
}

/// A request to transfer leadership to another voter (`POST /api/cluster/transfer`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The node id of the new leader. The default is the voter that is most caught up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The leader after a transfer or a step-down, as far as the answering node knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Leadership {
    /// The leader's node id. Null while an election is under way.
    pub leader: Option<String>,
    /// The answering node's Raft term.
    pub term: u64,
}
