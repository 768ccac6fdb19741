//! Whether a node can serve clients, and the calls that the recovery daemons make to a node.
//!
//! Nodes of earlier releases know none of this. Their report has no `service`, and they answer these calls with 404.
//! Every type in this module accepts unknown fields, so that later releases can add fields.

use crate::admin::AdminCall;
use crate::cluster::Report;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The largest `timer_factor` of a [`Containment`].
pub const MAX_TIMER_FACTOR: u32 = 8;
/// The longest time that a [`Containment`] lasts unless it is renewed.
pub const MAX_CONTAINMENT_MS: u64 = 600_000;
/// The most recovery daemons that a node remembers.
pub const MAX_DAEMONS: usize = 16;
/// The most incidents in one check-in.
pub const MAX_NOTES: usize = 16;
/// The most characters of any text in a check-in.
pub const MAX_NOTE_CHARS: usize = 1_000;
/// The beginning of the warning that a node gives when its metrics port is in use.
pub const NO_METRICS: &str = "no metrics are served";
/// The beginning of the instruction at the end of `role_detail`, while a node still votes although its log is lost.
pub const BACK_UP_FIRST: &str = "Take a backup first";

/// A part of the answer to `GET /api/report`: the basic report and the field `service`. [`crate::report::FullReport`]
/// has the whole answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServiceReport {
    /// The node's status, health and counters.
    #[serde(flatten)]
    pub report: Report,
    /// Whether the node can serve clients, and if not, why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
}

/// Whether a node can serve clients, and if not, why.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct Service {
    /// Why the node refuses new tasks now, or null if it accepts them. A follower reports what it would do if it were
    /// the leader.
    pub refuses: Option<Obstacle>,
    /// Why a log entry would not reach the node's disk, or null if it would. A node that can't persist entries does not
    /// count as a copy of the data.
    pub cannot_persist: Option<Obstacle>,
    /// On the leader, for how long its oldest proposed write or its probe has been waiting for a commit.
    pub commit_wait_ms: u64,
    /// How many submissions have failed on this node since its process started, by reason. A forwarded submission
    /// counts on the leader.
    pub refusals: BTreeMap<String, u64>,
    /// For how long every submission to this node has failed. It returns to 0 after a success, or after 3 s without a
    /// submission.
    pub failing_ms: u64,
    /// The error that the last failed submission got.
    pub last_error: Option<String>,
    /// The config key `max_memory_mb`, converted to bytes.
    pub memory_limit_bytes: u64,
    /// The percentage of the last seconds in which the node's Raft thread was ready to run, but got no CPU or was
    /// throttled.
    pub cpu_wait_percent: f64,
    /// How often the node's Raft thread has stalled for longer than an election timeout.
    pub stalls: u64,
    /// How often the node has lost contact with all of its peers at once.
    pub isolations: u64,
    /// The config key `election_timeout_min`.
    pub election_timeout_ms: u64,
    /// The containment that is in force, if any. Its `ttl_ms` is the time that is left.
    pub containment: Option<Containment>,
    /// Whether the node's cluster has ever accepted a client's write, or was restored from another cluster.
    pub held_client_data: bool,
    /// The recovery daemons that have checked in within the last day.
    pub daemons: Vec<DaemonContact>,
}

/// Something that keeps a node from accepting or storing writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Obstacle {
    /// The kind of problem.
    pub reason: Reason,
    /// What was measured, such as `530 of 512 MiB`.
    pub detail: String,
}

/// Why a write is refused, stalls or does not reach the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// The cluster is in maintenance.
    Maintenance,
    /// No leader is known.
    NoLeader,
    /// The node has a role in which it takes no part in the cluster.
    NotMember,
    /// The node's disk is full, or its quota is used up.
    DiskFull,
    /// The disks of a majority of the voters are full.
    MajorityDiskFull,
    /// A write to the node's log does not return.
    DiskStalled,
    /// The node's data directory is read-only, or returns errors.
    DiskFailing,
    /// The node's log was deleted or moved while the node was running.
    DataRemoved,
    /// A part of the node's log does not match its checksum.
    LogDamaged,
    /// The node uses more memory than `max_memory_mb` allows.
    Memory,
    /// The cluster holds as many tasks as its settings allow.
    TaskLimit,
    /// A queue of requests is full.
    Overloaded,
    /// The node has as many connections as `max_concurrent_connections` or its limit on open files allows.
    Connections,
    /// The node has founded a second cluster beside the one that it belongs to, and is barred from accepting writes.
    Fenced,
    /// Anything else, including the reasons that later releases add.
    #[serde(other)]
    Other,
}

impl Reason {
    /// Every reason.
    pub const ALL: &[Reason] = &[
        Reason::Maintenance,
        Reason::NoLeader,
        Reason::NotMember,
        Reason::DiskFull,
        Reason::MajorityDiskFull,
        Reason::DiskStalled,
        Reason::DiskFailing,
        Reason::DataRemoved,
        Reason::LogDamaged,
        Reason::Memory,
        Reason::TaskLimit,
        Reason::Overloaded,
        Reason::Connections,
        Reason::Fenced,
        Reason::Other,
    ];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Reason::Maintenance => "maintenance",
            Reason::NoLeader => "no_leader",
            Reason::NotMember => "not_member",
            Reason::DiskFull => "disk_full",
            Reason::MajorityDiskFull => "majority_disk_full",
            Reason::DiskStalled => "disk_stalled",
            Reason::DiskFailing => "disk_failing",
            Reason::DataRemoved => "data_removed",
            Reason::LogDamaged => "log_damaged",
            Reason::Memory => "memory",
            Reason::TaskLimit => "task_limit",
            Reason::Overloaded => "overloaded",
            Reason::Connections => "connections",
            Reason::Fenced => "fenced",
            Reason::Other => "other",
        }
    }

    /// Creates an [`Obstacle`] with this reason and `detail`.
    pub fn because(self, detail: impl Into<String>) -> Obstacle {
        Obstacle { reason: self, detail: detail.into() }
    }
}

/// Temporary measures that keep a faulty node from hurting clients. A restart of the node ends them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Containment {
    /// The factor, from 1 to 8, by which the node lengthens its election timeouts and its quorum check.
    pub timer_factor: u32,
    /// If true, the node waits longer than any other voter before it starts an election, and is the last choice in a
    /// transfer of leadership.
    pub avoid_leadership: bool,
    /// If true, the node reports that it is not ready, so that load balancers send reads to other nodes.
    pub shed_reads: bool,
    /// How long the containment lasts, at most 10 minutes. A value of 0 ends it.
    pub ttl_ms: u64,
}

/// A request that replaces a node's containment (`POST /api/admin/contain`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Contain {
    /// On whose authority the caller acts. The caller need not hold the lease `recovery` and send its epoch, because
    /// there may be no leader to grant that lease.
    #[serde(default)]
    pub call: AdminCall,
    /// The measures to take.
    pub containment: Containment,
}

/// The body of `POST /api/admin/fence_writes` and `POST /api/admin/set_aside`. Both calls go to a stray node, which is
/// a node that has founded a second cluster by mistake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct StrayCall {
    /// The id of the cluster that the node founded by mistake. A node of any other cluster refuses the call.
    pub cluster_id: String,
    /// The id of the cluster that the node belongs to.
    pub home_cluster_id: String,
    /// The addresses of members of the cluster that the node belongs to.
    pub peers: Vec<String>,
    /// True if an operator accepts that the tasks of the stray cluster go into the quarantine.
    #[serde(default)]
    pub by_hand: bool,
}

/// Whether automatic repair is paused. Of two such values, the one with the higher version counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct RepairPause {
    /// A number that grows with every pause and every resume.
    pub version: u64,
    /// Why automatic repair is paused. Null if it is not paused.
    pub why: Option<String>,
}

/// The basic fields of a check-in, which a recovery daemon sends to a node once a second (`POST /api/admin/check_in`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct CheckIn {
    /// The daemon's id, which survives its restarts.
    pub id: String,
    /// The name of the daemon's host.
    pub host: String,
    /// The address at which the daemon's API listens on its host. It begins with `https://` if the daemon serves TLS.
    pub listen: String,
    /// The newest pause or resume that the daemon knows.
    pub pause: RepairPause,
    /// The daemon's open incidents.
    pub notes: Vec<IncidentNote>,
}

/// What a recovery daemon knows about an incident, beyond what the nodes report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct IncidentNote {
    /// The cause, as `/api/incidents` of the monitor names it.
    pub cause: String,
    /// The ids of the nodes that the incident concerns.
    pub nodes: Vec<String>,
    /// What the node's host shows, such as the last error of a process that does not start.
    pub host_evidence: Option<String>,
    /// Whether this daemon has a step left that it may take.
    pub repairing: bool,
    /// What the daemon does, or why it does nothing.
    pub status: String,
    /// The command that makes the daemon try again after it has given up.
    pub retry: Option<String>,
}

/// A recovery daemon's last check-in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct DaemonContact {
    /// What the daemon sent.
    pub check_in: CheckIn,
    /// How long ago the check-in arrived.
    pub age_ms: u64,
}

/// The basic fields of a node's answer to a check-in. The node can give them without a quorum, and while its state
/// machine is busy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct CheckedIn {
    /// A random value that changes with every start of the node's process.
    pub boot_nonce: String,
    /// The id of the node's cluster. Null if the node has no cluster yet.
    pub cluster_id: Option<String>,
    /// The node's Raft term.
    pub term: u64,
    /// The first sign of trouble that the node sees in itself or in its peers. Null if it sees none.
    pub trouble: Option<String>,
    /// The newest pause or resume that any daemon has sent to this node.
    pub pause: RepairPause,
    /// The daemons that have checked in with this node, without their `notes`.
    pub daemons: Vec<DaemonContact>,
}
