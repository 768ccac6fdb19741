//! Forced synchronisation: replaces this node's state with the majority's state. The node normally keeps its
//! identity, vote and log.
//!
//! There are two steps:
//!
//! - *Prepare* (this file) runs while the node is up. The node asks its peers for their checksums. If a majority of
//!   the voters agrees at one index, one of these voters writes a snapshot. The node fetches the snapshot into a
//!   separate folder, reads all of it, and compares it with the majority's checksum. It then saves a *plan*
//!   (`plan.json`) and restarts its process.
//! - *Finish* ([`finish()`]) carries out the plan at the next start, before anything is open. It records the new
//!   snapshot in the log, in one synced batch, and then moves the database and the old snapshot into quarantine.
//!
//! The node can't keep a log that is damaged or forked. A log is *forked* if its committed entries differ from the
//! majority's, which shows in the *log chain*, a running hash of the applied entries. In both cases the log, the
//! snapshots and the database go into quarantine, and the node joins its cluster as a new incarnation. It then gets
//! a snapshot like any new node, and fetches the older history from a peer's database.
//!
//! Invariants:
//! - Nothing is touched until its replacement has been fetched and verified.
//! - A forked log is given up only at an operator's request, because it may be the only copy of its entries.
//! - A crash at any point leaves the plan or its result; the next start resumes from there.
//! - A request is carried out once. A `--force-sync` that stays on the command line is not a new request.

mod agreement;
mod finish;

pub use finish::{SyncOutcome, finish, give_up};

use crate::node::Node;
use crate::operations::Operation;
use crate::raft::log_end::{self, LogEnd};
use crate::raft::peer_http::PeerHttp;
use crate::raft::snapshots::{SnapshotName, Snapshots};
use agreement::{MajorityState, confirm, log_differs, majority};
use api::cluster::{Role, StateChecksum, Status};
use coordinator_config::Config;
use program::condition::Reason;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The route on which a peer is asked to write a snapshot of its current state.
pub const SNAPSHOT_NOW_PATH: &str = "/raft/snapshot";
/// How long a peer may take to write that snapshot.
pub const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);
/// How many attempts the node makes to fetch the majority's state.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The version of a plan that this program writes and carries out.
const PLAN_VERSION: u32 = 1;

/// What is to be done at the next start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Plan {
    version: u32,
    snapshot: SnapshotName,
    /// The id of the node that wrote the snapshot.
    source: String,
    /// The nodes that agreed on the state, with its index and checksum.
    majority: MajorityState,
    /// Why the log can't be kept, so that the node must become a new incarnation. `None` if the log can stay.
    #[serde(rename = "new_incarnation")]
    new_incarnation_reason: Option<String>,
    /// The database is intact and stays.
    #[serde(default)]
    keep_database: bool,
    /// True if no operator asked for the synchronisation. A forked log must then be kept.
    #[serde(default)]
    automatic: bool,
    /// Why the synchronisation was requested.
    why: String,
}

/// A request for a forced synchronisation.
#[derive(Debug, Clone)]
pub struct Request {
    pub why: String,
    /// Only the snapshot file is damaged: the database stays.
    pub keep_database: bool,
    /// An operator asks, and accepts that a forked log is given up.
    pub by_hand: bool,
}

/// The record of the last finished synchronisation, in `done.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SyncSummary {
    /// Whether `--force-sync` was on the command line.
    flag: bool,
    snapshot_index: u64,
    source: String,
    /// The folder in quarantine that holds the old state.
    quarantined: Option<String>,
    at: jiff::Timestamp,
}

/// The folder for the plan, the fetched snapshots and the records of earlier synchronisations.
pub(super) fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join("force_sync")
}

/// Reads a JSON file from the `force_sync` folder. Returns `None` if the file does not exist.
pub(super) fn read<T: serde::de::DeserializeOwned>(data_dir: &Path, file: &str) -> Result<Option<T>, String> {
    let path = folder(data_dir).join(file);
    match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|e| format!("{}: {e}", path.display())),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(format!("{}: {e}", path.display())),
    }
}

/// Durably replaces a JSON file in the `force_sync` folder.
pub(super) fn write(data_dir: &Path, file: &str, content: &impl Serialize) -> Result<(), String> {
    let folder = folder(data_dir);
    let path = folder.join(file);
    let written = std::fs::create_dir_all(&folder)
        .and_then(|()| program::durable::replace(&path, &serde_json::to_vec_pretty(content)?));
    written.map_err(|e| format!("{}: {e}", path.display()))
}

fn remove(data_dir: &Path, file: &str) -> Result<(), String> {
    let path = folder(data_dir).join(file);
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(format!("{}: {e}", path.display())),
        _ => Ok(()),
    }
}

/// Deletes the fetched snapshots, unless a plan still needs them.
fn discard_fetched(data_dir: &Path) {
    if matches!(folder(data_dir).join("plan.json").try_exists(), Ok(false)) {
        let _ = std::fs::remove_dir_all(folder(data_dir).join("snapshots"));
    }
}

/// Whether `--force-sync` is a request that has not been carried out yet. `is_flag_set` says whether it is on the command
/// line. After one start without the flag, the flag counts as a new request again.
pub fn asked_by_flag(data_dir: &Path, is_flag_set: bool) -> Result<bool, String> {
    let done: Option<SyncSummary> = read(data_dir, "done.json")?;
    let Some(SyncSummary { flag: true, at, .. }) = done else {
        // The flag has not caused a synchronisation yet.
        return Ok(is_flag_set);
    };

    if is_flag_set {
        program::passing!(warn, %at, "--force-sync has already been done and is not repeated; remove it from the command line");
    } else {
        remove(data_dir, "done.json")?;
    }
    Ok(false)
}

/// Fetches the majority's state and restarts the process with it; a failure is returned and changes nothing.
pub async fn sync_state(
    node: &Node,
    config: &Config,
    request: &Request,
    operation: Operation,
) -> Result<(), String> {
    let why = &request.why;
    program::passing!(
        warn,
        why,
        "replacing this node's state with the majority's; the node stops serving reads"
    );
    node.set_reads_blocked(Some("its state is being replaced with the majority's (force_sync)".into()));
    if node.view().role == Role::Leader {
        // A node whose state may be wrong must not lead. A failed transfer is ignored: if no other node can lead, the
        // peers have no majority either, and `prepare` reports that.
        let _ = node.transfer(None).await;
    }

    let prepared = prepare(node, config, request, &operation).await;
    match &prepared {
        Ok(()) => {
            operation.set_detail("restarting the process with the fetched state");
            // Cancelling this token makes the process restart.
            node.restart_token().cancel();
        }
        Err(why) => {
            program::passing!(error, why, "the state was not replaced; nothing was changed");
            discard_fetched(&config.data_dir);
            node.set_reads_blocked(None);
        }
    }
    prepared
}

/// Asks the peers, fetches and verifies the majority's state, and leaves the plan for the next
/// start.
async fn prepare(
    node: &Node,
    config: &Config,
    request: &Request,
    operation: &Operation,
) -> Result<(), String> {
    let http = PeerHttp::new(node.outbound()?);
    let mut last_failure = String::new();

    for _ in 0..MAX_ATTEMPTS {
        let work = attempt(node, config, request, operation, &http);
        let outcome = tokio::select! {
            outcome = work => outcome,
            () = operation.token().cancelled() => return Err("it was cancelled; nothing was changed".into()),
        };

        match outcome {
            Ok(()) => return Ok(()),
            // Retrying is useless once a fork is known, because only an operator may give up a forked log.
            Err(why) if !request.by_hand && node.fork().is_some() => return Err(why),
            Err(why) => {
                operation.set_detail(format!("retrying: {why}"));
                Reason::CannotFetch.about("state").recur(
                    Duration::from_secs(10),
                    format!("the majority's state is not available yet; retrying: {why}"),
                    "Start the voters that are down, so that a majority can agree.",
                );
                last_failure = why;
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(last_failure)
}

/// Makes one attempt to fetch and verify the majority's state, and saves the plan if that succeeds.
async fn attempt(
    node: &Node,
    config: &Config,
    request: &Request,
    operation: &Operation,
    http: &PeerHttp,
) -> Result<(), String> {
    operation.set_detail("asking the peers for their checksums");
    let PeerChecksums { voters, checksums, leader } = ask_peers(node, config, http).await?;
    let agreed = majority(voters, &checksums)?;

    // The source is the leader if it is one of the majority, and otherwise the first node that is.
    let source =
        agreed.nodes.iter().find(|id| leader.as_ref() == Some(id)).unwrap_or(&agreed.nodes[0]).clone();
    let address = address_of(node, config, &source).ok_or(format!("the address of {source} is not known"))?;
    operation.set_detail(format!("{source} is writing a snapshot"));
    let body = serde_json::json!({});
    let name: SnapshotName = http.post(&address, SNAPSHOT_NOW_PATH, &body, SNAPSHOT_LIMIT).await?;
    if name.index < agreed.index {
        return Err(format!("{source} sent a snapshot at index {}, older than {}", name.index, agreed.index));
    }

    operation
        .set_detail(format!("fetching the state of {source} at index {}, {} bytes", name.index, name.bytes));
    let snapshots = Snapshots::new(&folder(&config.data_dir));
    // Each attempt fetches a new snapshot, so delete the snapshots of earlier attempts.
    snapshots.keep_only(None).map_err(|e| format!("can't delete what an earlier round fetched: {e}"))?;
    snapshots.fetch(http, &address, &name).await.map_err(|e| e.to_string())?;

    let reader = snapshots.clone();
    let wanted = name.clone();
    let machine = tokio::task::spawn_blocking(move || reader.read(&wanted).map_err(|e| e.to_string()));
    let machine = machine.await.map_err(|e| e.to_string())??;
    confirm(&machine, &agreed)?;

    // A forked log may be the only copy of accepted writes, so only an operator may give it up.
    let own_checksums = node.machine().state_checksum();
    let fork = node.fork().map(|mark| mark.evidence).or_else(|| log_differs(&own_checksums, &agreed));
    if let Some(evidence) = &fork
        && !request.by_hand
    {
        return Err(node.keep_fork(evidence.clone()));
    }

    let log_folder = config.data_dir.join("raft");
    let judged = tokio::task::spawn_blocking(move || log_end::check_read_only(&log_folder));
    let damaged = match judged.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())? {
        LogEnd::Damaged { file, offset, why } => Some(format!("{} at byte {offset}: {why}", file.display())),
        LogEnd::Whole | LogEnd::Torn { .. } => None,
    };

    let plan = Plan {
        version: PLAN_VERSION,
        snapshot: name,
        source,
        new_incarnation_reason: damaged.or(fork),
        automatic: !request.by_hand,
        majority: agreed,
        keep_database: request.keep_database,
        why: request.why.clone(),
    };
    coordinator_store::failpoint!("sync_before_plan");
    write(&config.data_dir, "plan.json", &plan)?;
    coordinator_store::failpoint!("sync_after_plan");
    Ok(())
}

/// What the peers answered when they were asked for their checksums.
struct PeerChecksums {
    /// How many voters the cluster has.
    voters: usize,
    /// The checksums of the other voters that answered, with their node ids.
    checksums: Vec<(String, StateChecksum)>,
    /// The leader that the peers name. If they differ, the answer with the highest term counts.
    leader: Option<String>,
}

/// Asks every known peer for its status and checksums. Fails if they belong to different clusters.
async fn ask_peers(node: &Node, config: &Config, http: &PeerHttp) -> Result<PeerChecksums, String> {
    let own_id = node.node_id().to_owned();
    let mut addresses: Vec<String> = config.peers.iter().map(coordinator_config::Peer::address).collect();
    addresses.extend(node.other_addresses());
    addresses.sort();
    addresses.dedup();

    let mut checksums = Vec::new();
    let mut voters = Vec::new();
    let mut leader = None;
    let mut term = 0;
    let mut clusters = Vec::new();
    for address in addresses {
        let Ok(status) = http.get::<Status>(&address, "/api/status").await else { continue };
        if status.node_id == own_id || checksums.iter().any(|(id, _)| *id == status.node_id) {
            continue;
        }
        let Ok(peer_checksums) = http.get::<StateChecksum>(&address, "/api/health/state_checksum").await
        else {
            continue;
        };

        clusters.extend(status.cluster_id);
        if status.term >= term && status.current_leader.is_some() {
            term = status.term;
            leader = status.current_leader;
        }
        if status.voters.len() > voters.len() {
            voters = status.voters;
        }
        checksums.push((status.node_id, peer_checksums));
    }

    clusters.extend(node.cluster_id());
    clusters.sort();
    clusters.dedup();
    if clusters.len() > 1 {
        return Err(format!(
            "the peers belong to different clusters ({}); nothing is replaced",
            clusters.join(", ")
        ));
    }

    checksums.retain(|(id, _)| voters.contains(id));
    let (locally_known_voters, _learners) = node.members();
    Ok(PeerChecksums { voters: voters.len().max(locally_known_voters.len()), checksums, leader })
}

fn address_of(node: &Node, config: &Config, node_id: &str) -> Option<String> {
    let configured = config.peers.iter().find(|peer| peer.id.as_deref() == Some(node_id));
    node.address_of(node_id).or_else(|| configured.map(coordinator_config::Peer::address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_that_stays_is_no_new_request() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path();
        assert!(asked_by_flag(data_dir, true).unwrap());
        let done = |flag| SyncSummary {
            flag,
            snapshot_index: 7,
            source: "n2".into(),
            quarantined: None,
            at: jiff::Timestamp::now(),
        };
        write(data_dir, "done.json", &done(false)).unwrap();
        assert!(asked_by_flag(data_dir, true).unwrap(), "another request was done before");
        write(data_dir, "done.json", &done(true)).unwrap();
        assert!(!asked_by_flag(data_dir, true).unwrap());
        assert!(!asked_by_flag(data_dir, true).unwrap());
        assert!(!asked_by_flag(data_dir, false).unwrap());
        assert!(asked_by_flag(data_dir, true).unwrap(), "it was off in between");
    }
}
