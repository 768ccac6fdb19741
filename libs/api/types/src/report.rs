//! A node's full report (`GET /api/report`), as Holdfast's own programs write and read it.
//!
//! A released struct can't gain a field, because clients build it with a struct literal. That is why [`Report`] has
//! three wrappers that each add a field: [`crate::service::ServiceReport`], [`crate::witness::WitnessReport`] and
//! [`crate::condition::StatedReport`]. They remain for released clients. The types in this module are `non_exhaustive`,
//! so they can grow.
//!
//! To add a fact about a node, add a field with a default to [`NodeFacts`], and fill it in
//! `coordinator/http/src/routes/status.rs`. No further code is needed to limit its size, or to bring it into every
//! observer's view of the node.

use crate::change::ReportedChange;
use crate::check_in::DaemonFacts;
use crate::cluster::{
    ConfigStanding, Health, LogLine, Operations, PartHealth, Progress, Report, Resources, StateChecksum,
    Status, Unplaceable,
};
use crate::condition::Stated;
use crate::installation::Installation;
use crate::integrity::CheckOutcome;
use crate::past::{RepeatedCrashes, StoppedWorkers, WorkTrends};
use crate::performance::Performance;
use crate::service::{MAX_DAEMONS, Service};
use crate::witness::Witness;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The largest size of a node's own facts, as JSON. The daemons' facts don't count toward it.
const MAX_FACT_BYTES: usize = 64 << 10;

/// Everything that a node reports about itself, in one document (`GET /api/report`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
// The schema keeps its released name, so that the type is not renamed in generated clients.
#[schema(as = StatedReport)]
#[non_exhaustive]
pub struct FullReport {
    // This struct repeats the fields of `Report` instead of flattening it. With `flatten`, serde would buffer the whole
    // document while parsing, and errors would not name the path of the faulty field.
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
    pub performance: Performance,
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
    /// Whether the node can serve clients, and if not, why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
    /// What the node has seen of its network links, the workers and the recovery daemons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Witness>,
    /// The conditions that the node knows of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stated: Option<Stated>,
    /// Facts that the other fields give only as text, or not at all. Releases up to 0.2.0 don't send this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<NodeFacts>,
}

impl From<Report> for FullReport {
    fn from(report: Report) -> FullReport {
        FullReport {
            now: report.now,
            status: report.status,
            health: report.health,
            db: report.db,
            log: report.log,
            state_checksum: report.state_checksum,
            resources: report.resources,
            operations: report.operations,
            progress: report.progress,
            totals: report.totals,
            performance: report.performance,
            config: report.config,
            config_differs: report.config_differs,
            unplaceable: report.unplaceable,
            service: None,
            witness: None,
            stated: None,
            facts: None,
        }
    }
}

impl From<FullReport> for Report {
    fn from(full: FullReport) -> Report {
        Report {
            now: full.now,
            status: full.status,
            health: full.health,
            db: full.db,
            log: full.log,
            state_checksum: full.state_checksum,
            resources: full.resources,
            operations: full.operations,
            progress: full.progress,
            totals: full.totals,
            performance: full.performance,
            config: full.config,
            config_differs: full.config_differs,
            unplaceable: full.unplaceable,
        }
    }
}

/// What a node knows, as fields that programs can act on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeFacts {
    /// Why the node can't connect to a peer, by the peer's node id. A peer has an entry only if more is known than that
    /// the connection is broken.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub link_faults: BTreeMap<String, LinkFault>,
    /// The limit that makes the node refuse tasks now, or that did so during the flood in `stated.work.flood`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusing_limit: Option<ReachedLimit>,
    /// The limit that the last failed submission ran into. Absent if that submission failed for another reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error_limit: Option<ReachedLimit>,
    /// Whether the node's writes fail because its user's disk quota is used up.
    pub exceeds_quota: bool,
    /// Whether tasks are waiting while no worker is running, and no known worker could take them.
    pub lacks_any_worker: bool,
    /// Set while tasks wait for workers that were stopped in good order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_workers: Option<StoppedWorkers>,
    /// The lost workers that could run waiting tasks which no other worker can. At most 20 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missed_workers: Vec<String>,
    /// The subjects of this node's conditions about refused callers, as far as they keep work from being done: the clients
    /// that have got no recent attempt through, and the workers' addresses while a worker is missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked_callers: Vec<String>,
    /// How many of the pending and the assigned tasks only prepare a worker for a run, or clean up after one. They don't
    /// count as waiting work.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub errands: BTreeMap<crate::task::TaskState, u64>,
    /// How far the node has got with reading its data after a start. Absent once it has read the data, and while it
    /// waits for other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<crate::start::StartProgress>,
    /// Whether the node passes a request with the header `x-holdfast-for-node` on to the member that it names.
    pub relays: bool,
    /// What runs the node's process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub installation: Option<Installation>,
    /// Why the node would not start again if it were restarted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_fault: Option<String>,
    /// Why the node keeps a log whose committed entries differ from the cluster's, and refuses the repairs that would
    /// discard that log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fork: Option<String>,
    /// Why the node serves no metrics, although its config asks for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_fault: Option<String>,
    /// What an operator should do. Set while the node still votes although its log is lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_log_instruction: Option<String>,
    /// How the check in `state_checksum.integrity` ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_check: Option<CheckOutcome>,
    /// The members that the node's config does not name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfigured_members: Vec<String>,
    /// The peers in the node's config that are not members. Each is given by its id if that is known, or else by its
    /// address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configured_non_members: Vec<String>,
    /// The node's own recent crashes. Set while it keeps crashing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeated_crashes: Option<RepeatedCrashes>,
    /// The ways in which the workers and their tasks do worse than before.
    pub trends: WorkTrends,
    /// The changes on the node's host and to its cluster within the last day.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ReportedChange>,
    /// Whether the cluster can go back to an earlier release. Absent until the node has read its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<crate::upgrade::Upgrade>,
    /// The facts in each recovery daemon's last check-in, by the daemon's id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub daemons: BTreeMap<String, DaemonFacts>,
}

impl NodeFacts {
    /// Limits the size of the facts. Every text becomes one line, and lists lose items from their ends.
    pub fn bound(&mut self) {
        // Each daemon's facts have their own size limit, so that no daemon can crowd out the node's facts.
        let all_daemons = std::mem::take(&mut self.daemons);
        let mut daemons = BTreeMap::from_iter(all_daemons.into_iter().take(MAX_DAEMONS));
        daemons.values_mut().for_each(DaemonFacts::bound);

        crate::bounded::fit(self, MAX_FACT_BYTES);
        self.daemons = daemons;
    }
}

/// Why a node can't connect to a peer. The field `kind` is `secret_differs`, `name_unresolved`, `other_node` or
/// `certificate`. With `other_node`, the field `node` names the node that answered. With `certificate`, the field
/// `fault` says what is wrong with the peer's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "kind")]
#[non_exhaustive]
pub enum LinkFault {
    /// The two nodes have different cluster secrets, or only one of them has a secret.
    SecretDiffers,
    /// The peer's name can't be resolved.
    NameUnresolved,
    /// Another member answers at the peer's address.
    OtherNode {
        /// The id of the member that answered.
        node: String,
    },
    /// The peer's certificate is not accepted.
    Certificate {
        /// What is wrong with the certificate, worded to follow "its certificate".
        fault: String,
    },
    /// A reason that a later release has added.
    #[serde(other)]
    Other,
}

/// A limit that has been reached, and the cluster setting that defines it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ReachedLimit {
    /// The name of the setting.
    pub setting: String,
    /// The setting's value.
    pub value: u64,
}

impl ReachedLimit {
    /// The name of the setting that limits the number of unfinished tasks.
    pub const UNFINISHED_TASKS: &str = "unfinished_tasks";

    /// Creates the limit that `setting` defines with `value`.
    pub fn new(setting: &str, value: u64) -> ReachedLimit {
        ReachedLimit { setting: setting.to_owned(), value }
    }
}

/// An event that a node records in a log line for other programs to read. The line's field `event` has the event's
/// name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogEvent {
    /// The node has repaired itself. The fields `part`, `damaged` and `done` say how.
    SelfRepair,
    /// An operator has accepted a loss of history. The field `done` says how much was lost.
    LossAccepted,
}

impl LogEvent {
    /// The name of the log line's field that names the event.
    pub const FIELD: &str = "event";

    /// The event's name, which is the value of the field [`LogEvent::FIELD`].
    pub const fn as_str(self) -> &'static str {
        match self {
            LogEvent::SelfRepair => "self_repair",
            LogEvent::LossAccepted => "loss_accepted",
        }
    }

    /// Whether `line` records this event.
    pub fn is_in(self, line: &LogLine) -> bool {
        line.fields.get(LogEvent::FIELD).is_some_and(|name| name == self.as_str())
    }
}
