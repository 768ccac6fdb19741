//! A recovery daemon's check-in with a node, and the node's answer.
//!
//! Each daemon checks in with the nodes once a second. It tells them what it knows, and learns what the other daemons
//! have told them. Holdfast's own programs use the types in this module. The older types in [`crate::holds`] and
//! [`crate::service`] read the same JSON, and remain for released clients.
//!
//! To add a fact about a daemon, add a field with a default to [`DaemonFacts`], and fill it in
//! `recovery/src/driver/facts.rs`. No further code is needed to limit its size, or to bring it into every observer's
//! view of the cluster.

use crate::change::ReportedChange;
use crate::holds::{Holds, TakeOver};
use crate::page::{MAX_PAGES, SentPage};
use crate::past::MAX_CRASHES;
use crate::repair::Repair;
use crate::repair_orders::Pauses;
use crate::service::{CheckIn, DaemonContact, IncidentNote, RepairPause};
use crate::witness::DaemonState;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The largest size of one daemon's facts, as JSON.
const MAX_FACT_BYTES: usize = 64 << 10;
/// The most repairs that are parsed. A daemon sends far fewer.
const MAX_PARSED_REPAIRS: usize = 256;
/// The most entries that are parsed of a list with one entry for each node.
const MAX_PARSED_NODES: usize = 64;

/// What a recovery daemon sends to a node once a second (`POST /api/admin/check_in`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
// The schema keeps its released name, so that the type is not renamed in generated clients.
#[schema(as = CheckIn)]
#[non_exhaustive]
pub struct FullCheckIn {
    /// The daemon's id, which survives its restarts. If it is empty, the node does not list the caller as a daemon.
    pub id: String,
    /// The name of the daemon's host.
    pub host: String,
    /// The address at which the daemon's API listens on its host. It begins with `https://` if the daemon serves TLS.
    pub listen: String,
    /// The newest pause or resume that the daemon knows.
    pub pause: RepairPause,
    /// The take-overs that the daemon knows.
    pub take_overs: Vec<TakeOver>,
    /// Each operator's own pause. Releases up to 0.3.0 neither send nor relay this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pauses: Option<Pauses>,
    /// When the pauses that have a time limit end. Releases up to 0.2.0 give these times only in the pause's text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_ends: Option<PauseEnds>,
    /// The daemon's repairs, in the form that releases up to 0.2.0 read.
    pub notes: Vec<IncidentNote>,
    /// The nodes that the daemon guards, and the incidents that it has found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<DaemonState>,
    /// What the daemon knows about its host and its repairs. Releases up to 0.2.0 neither send nor relay this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub facts: Option<DaemonFacts>,
}

impl FullCheckIn {
    /// Returns the pause and the take-overs that the daemon knows.
    pub fn holds(&self) -> Holds {
        Holds { pause: self.pause.clone(), take_overs: self.take_overs.clone() }
    }

    /// Returns the entry under which a node lists this check-in, `age_ms` after it arrived.
    pub fn contact(&self, age_ms: u64) -> DaemonContact {
        let check_in = CheckIn {
            id: self.id.clone(),
            host: self.host.clone(),
            listen: self.listen.clone(),
            pause: self.pause.clone(),
            notes: self.notes.clone(),
        };
        DaemonContact { check_in, age_ms }
    }
}

/// A node's answer to a check-in. The node can give it without a quorum, and while its state machine is busy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
// The schema keeps its released name, so that the type is not renamed in generated clients.
#[schema(as = DaemonCheckedIn)]
#[non_exhaustive]
pub struct CheckInAnswer {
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
    /// The take-overs that the daemons have sent to this node, merged into one list.
    pub take_overs: Vec<TakeOver>,
    /// The pauses that the daemons have sent to this node, merged. Absent unless the check-in had `pauses`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pauses: Option<Pauses>,
    /// The daemons that have checked in with this node, without their `notes`.
    pub daemons: Vec<DaemonContact>,
    /// The ids of the daemons whose last check-in had all of `take_overs`.
    pub informed: Vec<String>,
    /// Whether the node refuses tasks because of maintenance.
    pub maintenance: bool,
}

impl CheckInAnswer {
    /// Returns the pause and the take-overs that the node relays.
    pub fn holds(&self) -> Holds {
        Holds { pause: self.pause.clone(), take_overs: self.take_overs.clone() }
    }
}

/// The times at which pauses end by themselves. Readers need them because no daemon may be running to lift a pause when
/// its time is up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PauseEnds {
    /// When the pause of all nodes ends. Null if there is no such pause, or if it has no time limit.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub all: Option<Timestamp>,
    /// When the pause of each single node ends, by node id.
    #[schema(value_type = BTreeMap<String, String>)]
    pub nodes: BTreeMap<String, Timestamp>,
}

/// What a recovery daemon knows, as fields that programs can act on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DaemonFacts {
    /// The name of the daemon's host.
    pub host: String,
    /// The ids of the nodes whose processes the daemon can start.
    pub guards: Vec<String>,
    /// The command with which an operator starts a node from the daemon's host, by node id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub start_commands: BTreeMap<String, String>,
    /// The changes on the daemon's host within the last day.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ReportedChange>,
    /// What the daemon does about each incident. An entry stays for some seconds after its incident has ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PARSED_REPAIRS, _, _>")]
    pub repairs: Vec<Repair>,
    /// For each of the daemon's nodes that does not answer, how that node's process ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PARSED_NODES, _, _>")]
    pub last_words: Vec<crate::last_words::LastWords>,
    /// The ids of the nodes whose repair is paused singly.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PARSED_NODES, _, _>")]
    pub paused_nodes: Vec<String>,
    /// The crashes of the daemon's nodes within the last hour, the latest first. At most 32 are listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_CRASHES, _, _>")]
    pub crashes: Vec<crate::last_words::PastCrash>,
    /// The `id` of each open alert that the daemon has sent to its webhook, by the incident's id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub alert_ids: BTreeMap<String, String>,
    /// The pages that the daemon knows its webhook to have, and those that were resolved last. Releases up to 0.4.0
    /// neither send nor relay this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PAGES, _, _>")]
    pub pages: Vec<SentPage>,
    /// The pods of the daemon's nodes, if Kubernetes runs them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PARSED_NODES, _, _>")]
    pub pods: Vec<crate::pod::Pod>,
}

impl DaemonFacts {
    /// Limits the size of the facts. Every text becomes one line, and lists lose items from their ends.
    pub fn bound(&mut self) {
        crate::bounded::fit(self, MAX_FACT_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::holds::{DaemonCheckIn, DaemonCheckedIn};
    use serde_json::json;

    #[test]
    fn a_released_node_reads_a_check_in_with_facts() {
        let full = FullCheckIn {
            id: "d1".into(),
            pause: RepairPause { version: 3, why: Some("an upgrade".into()) },
            pause_ends: Some(PauseEnds { all: Some(Timestamp::UNIX_EPOCH), ..PauseEnds::default() }),
            state: Some(DaemonState::default()),
            facts: Some(DaemonFacts { repairs: vec![Repair::default()], ..DaemonFacts::default() }),
            ..FullCheckIn::default()
        };
        let released: DaemonCheckIn = serde_json::from_value(json!(full)).unwrap();

        assert_eq!(released.check_in, full.contact(0).check_in);
        assert_eq!(json!(released), json!(FullCheckIn { pause_ends: None, facts: None, ..full }));
    }

    #[test]
    fn the_answer_has_the_released_fields() {
        assert_eq!(json!(CheckInAnswer::default()), json!(DaemonCheckedIn::default()));
    }

    #[test]
    fn the_facts_of_a_later_release_can_be_read() {
        let later = json!({"new": 1, "repairs": [{"cause": "new", "blocker": "new", "new": []}]});
        let facts: DaemonFacts = serde_json::from_value(later).unwrap();
        assert_eq!(facts.repairs[0].blocker, Some(crate::repair::Blocker::Other));
    }
}
