//! The interface through which other crates propose commands to a running node, read its state and get its status.
//!
//! [`Node`] exists from the first moment, so that status and health answer while the cluster is
//! still being founded, or when the log is damaged and Raft never starts.
//!
//! The node's *view* is its [`RaftView`]: the role, term, leader and log indexes that the Raft thread last published.
//! Most of the node's methods are in the submodules, by topic.

mod addresses;
mod fork;
mod histories;
mod leadership;
mod life;
mod members;
pub mod orders;
mod rejoin;
mod repair;
mod requests;
mod run;
mod service;
mod state;
mod stray;
mod upgrade;

pub use fork::ForkMark;
pub use histories::HistoryGap;
pub use members::MembershipError;

use crate::capacity::{Capacity, CapacityLimits};
use crate::error::NodeError;
use crate::events::Events;
use crate::operations::OperationBook;
use crate::raft::applier::ApplierProgress;
use crate::raft::bootstrap::{Bootstrap, IdentityCard};
use crate::raft::identity::{Founding, Identity};
use crate::raft::limits::RaftLimits;
use crate::raft::log::WriterProgress;
use crate::raft::log_end::{self, LogEnd};
use crate::raft::log_error::LogReadError;
use crate::raft::member_directory::MemberDirectory;
use crate::raft::publish::RaftView;
use crate::raft::self_check::SelfCheck;
use crate::raft::settings::Settings;
use crate::raft::snapshots::Snapshots;
use crate::raft::stored_state::lost_log;
use crate::raft::transport::{RefusalEffect, Transport};
use crate::start_meter::StartMeter;
use api::cluster::{PeerStatus, Progress, Role};
use api::start::{StartProgress, StartStage};
use coordinator_config::access::outbound::Outbound;
use coordinator_config::{Config, Peer};
use coordinator_core::machine::Machine;
use coordinator_core::machine::restore::how_to_go_on;
use coordinator_store::Store;
use coordinator_telemetry::Telemetry;
use life::Life;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use raft::eraftpb::EntryType;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a caller that waits for a snapshot, or for the clean-up after one, checks again.
const SNAPSHOT_POLL: Duration = Duration::from_millis(50);
/// Work that takes longer than this is listed as an operation.
const OPERATION_AFTER: Duration = Duration::from_millis(250);

/// A log entry as stored: index, term, kind, data.
pub type RawEntry = (u64, u64, &'static str, Vec<u8>);

/// The node id and address of each peer in the config. A peer without an id is left out, so it is reached at the
/// address that it advertises.
fn configured_addresses(config: &Config) -> Vec<(String, String)> {
    config.peers.iter().filter_map(|p| p.id.clone().map(|id| (id, p.address()))).collect()
}

/// A handle on the node's threads. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    shared: Arc<NodeShared>,
}

/// The state that all clones of a [`Node`] share.
struct NodeShared {
    node_id: String,
    address: String,
    data_dir: PathBuf,
    /// The config's `enable_redundancy`: whether the node is meant to have peers.
    redundant: bool,
    /// What the Raft thread has measured about this node.
    check: Arc<Mutex<SelfCheck>>,
    /// Detects and fences a cluster that this node has founded by mistake.
    stray: stray::StrayGuard,
    /// Set if this node's committed entries differ from the cluster's.
    fork: Mutex<Option<ForkMark>>,
    boot_nonce: String,
    outbound: OnceLock<Outbound>,
    database_health: OnceLock<histories::DatabaseHealth>,
    bootstrap: Arc<Bootstrap>,
    snapshots: Snapshots,
    limits: Arc<RaftLimits>,
    capacity: Arc<Capacity>,
    /// The record that the cluster began with: its id and its first members.
    founding: RwLock<Option<Founding>>,
    /// The members and their addresses.
    directory: Arc<MemberDirectory>,
    machine: Arc<RwLock<Machine>>,
    settings: Arc<Settings>,
    view: Arc<watch::Sender<RaftView>>,
    /// The index of the last applied entry.
    applied: Arc<watch::Sender<u64>>,
    /// Whether Raft is starting, running or stopped, with its threads.
    life: Life,
    writer: Arc<WriterProgress>,
    applier: Arc<ApplierProgress>,
    /// The long operations that are running, such as repairs.
    operations: OperationBook,
    /// Tracks the reading of the log and the snapshot at the start.
    start_meter: StartMeter,
    events: Events,
    /// Cancelled when the process has to restart.
    restart: CancellationToken,
    /// How many times the Raft thread has gone through its loop.
    turns: Arc<AtomicU64>,
    /// Cancelled when the node stops.
    end: CancellationToken,
    /// Notified when the node is to start again under a new incarnation.
    start_again: tokio::sync::Notify,
}

impl Node {
    /// Creates the node without starting Raft. [`Node::start`] does that.
    ///
    /// Fails if a mark in the data directory can't be read, because each of them protects data from a repair.
    pub fn new(identity: Identity, config: &Config) -> Result<Node, crate::raft::DataError> {
        let unread = |source| crate::raft::DataError::Directory { path: config.data_dir.clone(), source };
        let stray = stray::StrayGuard::open(config, &identity).map_err(unread)?;
        let fork = ForkMark::read(&config.data_dir, identity.incarnation()).map_err(unread)?;

        let node_id = identity.node_id().to_owned();
        let boot_nonce = format!("{:016x}", identity.boot_nonce);
        let events = Events::new(&node_id, &boot_nonce);

        Ok(Node {
            shared: Arc::new(NodeShared {
                events,
                node_id,
                boot_nonce,
                address: config.address(),
                data_dir: config.data_dir.clone(),
                redundant: config.enable_redundancy,
                check: Arc::default(),
                stray,
                fork: Mutex::new(fork),
                outbound: OnceLock::new(),
                database_health: OnceLock::new(),
                bootstrap: Bootstrap::new(identity, config),
                snapshots: Snapshots::new(&config.data_dir),
                limits: Arc::new(RaftLimits::new(config)),
                capacity: Capacity::start(&config.data_dir, CapacityLimits::of(config)),
                founding: RwLock::new(None),
                directory: Arc::default(),
                machine: Arc::new(RwLock::new(Machine::new())),
                settings: Arc::default(),
                view: Arc::new(watch::Sender::new(RaftView::begin())),
                applied: Arc::new(watch::Sender::new(0)),
                life: Life::begin(),
                writer: Arc::default(),
                applier: Arc::default(),
                operations: OperationBook::default(),
                start_meter: StartMeter::default(),
                restart: CancellationToken::new(),
                turns: Arc::default(),
                end: CancellationToken::new(),
                start_again: tokio::sync::Notify::new(),
            }),
        })
    }

    /// Founds or finds the cluster, then starts Raft. Returns once Raft runs. If Raft can't start, returns the
    /// reason, and the node stays up in the role `failed`.
    pub async fn start(
        &self,
        config: &Config,
        store: Arc<Store>,
        telemetry: Telemetry,
    ) -> Result<(), String> {
        let is_log_suspect = self.check_log(config).await.map_err(|why| self.fail(why))?;

        let outbound = self.outbound().map_err(|why| self.fail(why))?;
        let founding =
            self.shared.bootstrap.found(config, &outbound).await.map_err(|e| self.fail(e.to_string()))?;
        // The directory gets the config's peers in two forms: the address of each peer that has a node id, and the
        // list of all addresses, at which the node searches for members that have moved.
        self.shared.directory.begin(&founding, self.shared.bootstrap.known(), configured_addresses(config));
        self.shared.directory.set_listed_addresses(config.peers.iter().map(Peer::address).collect());
        *self.shared.founding.write() = Some(founding.clone());
        telemetry.set_cluster_id(&founding.cluster_id);

        // Start Raft on a blocking thread. On a runtime thread, a slow disk would keep the node from answering.
        let started = tokio::task::spawn_blocking({
            let node = self.clone();
            let config = config.clone();
            move || node.start_raft(&config, &founding, is_log_suspect, store, telemetry)
        });
        started.await.unwrap_or_else(|error| Err(error.to_string())).map_err(|why| self.fail(why))
    }

    /// Checks the log's files before Raft starts, and cuts off a torn last record. Fails if the log is lost or damaged.
    ///
    /// Returns true if the log is *suspect*: it has lost a torn last record, at this start or an earlier one. The node
    /// must then catch up before it votes.
    async fn check_log(&self, config: &Config) -> Result<bool, String> {
        if let Some(why) = lost_log(&config.data_dir, self.shared.bootstrap.has_participated()) {
            self.shared.writer.disk.lock().removed = Some(why.clone());
            return Err(self.cannot_start(&why));
        }

        let folder = config.data_dir.join("raft");
        let checked = tokio::task::spawn_blocking({
            let shared = Arc::clone(&self.shared);
            let folder = folder.clone();
            let quarantine = config.data_dir.join("quarantine");
            move || {
                shared.start_meter.during(StartStage::Log, || log_end::check_and_cut(&folder, &quarantine))
            }
        });
        let log_state = checked.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;

        match log_state {
            LogEnd::Whole => {
                let mark = folder.join(log_end::SUSPECT_MARK);
                mark.try_exists().map_err(|error| format!("can't look for {}: {error}", mark.display()))
            }
            LogEnd::Torn { file, offset, cut_bytes } => {
                program::diagnosed!("log_damaged", warn, file = %file.display(), offset, cut_bytes, "the log's last record was torn and has been truncated; the node does not vote until it has caught up");
                Ok(true)
            }
            LogEnd::Damaged { file, offset, why } => {
                let damage = format!("the log is damaged in {} at byte {offset}: {why}", file.display());
                self.shared.writer.disk.lock().damage = Some(damage.clone());
                Err(self.cannot_start(&damage))
            }
        }
    }

    /// The progress of reading the log and the snapshot at the start. `None` while the node reads neither.
    pub fn start_progress(&self) -> Option<StartProgress> {
        self.shared.start_meter.progress()
    }

    /// Sets the client for requests to peers, before the node starts. The default uses no TLS and no cluster secret.
    pub fn set_outbound(&self, outbound: Outbound) {
        let _ = self.shared.outbound.set(outbound);
    }

    /// The client for requests to peers.
    pub fn outbound(&self) -> Result<Outbound, String> {
        match self.shared.outbound.get() {
            Some(outbound) => Ok(outbound.clone()),
            None => Outbound::new(None, None).map_err(|e| e.to_string()),
        }
    }

    /// Applies the parts of a reloaded config that may change while the node runs: limits and the peers' addresses.
    pub fn apply_config(&self, config: &Config) {
        self.shared.limits.set(config);
        self.shared.capacity.set_limits(CapacityLimits::of(config));
        self.shared.directory.configure(configured_addresses(config));
        self.shared.directory.set_listed_addresses(config.peers.iter().map(Peer::address).collect());
    }

    pub fn snapshots(&self) -> &Snapshots {
        &self.shared.snapshots
    }

    /// How much room disk and memory have.
    pub fn capacity(&self) -> &Capacity {
        &self.shared.capacity
    }

    /// Stops Raft: transfers leadership if this node leads, then stops the threads.
    pub async fn stop(&self) {
        self.hand_over().await;
        self.shared.life.stop();
        self.shared.end.cancel();
        let shared = Arc::clone(&self.shared);
        let joined = tokio::task::spawn_blocking(move || shared.life.await_threads());
        let _ = tokio::time::timeout(Duration::from_secs(5), joined).await;
    }

    /// Stops Raft on this node. The process keeps running, and reports the role `failed` with `why`. Returns `why`, so
    /// that the caller can pass it on as its error.
    pub fn fail(&self, why: String) -> String {
        self.halt(Role::Failed, &why);
        why
    }

    /// Stops Raft on this node. From then on, the node reports `role` and `why`.
    fn halt(&self, role: Role, why: &str) {
        self.shared.life.stop();
        self.shared.view.send_modify(|view| {
            view.role = role;
            view.role_detail = Some(why.to_owned());
            view.lost_log_instruction = None;
            view.leader = None;
            view.leader_ready = false;
        });
    }

    /// Stops Raft because a peer has refused this node for good, or because the log has removed this node. `verdict`
    /// says what is wrong with this node. If the node has already stopped, its first reason stands.
    fn hear_verdict(&self, verdict: RefusalEffect, why: String) {
        if matches!(self.view().role, Role::Failed | Role::Removed) {
            return;
        }
        let rejoin = self.repair_command_line("rejoin");
        match verdict {
            RefusalEffect::Removed => {
                program::diagnosed!(
                    "not_member",
                    error,
                    why,
                    "this node is no longer a member; it is not participating"
                );
                self.halt(Role::Removed, &format!("{why}; to bring it back as a new member: {rejoin}"));
            }
            RefusalEffect::Forked => {
                // This saves a mark that the node's log differs from the cluster's, and stops Raft.
                self.keep_fork(why);
            }
            RefusalEffect::RolledBack => {
                program::diagnosed!(
                    "log_damaged",
                    error,
                    why,
                    "this node's data directory was rolled back; it is not participating"
                );
                self.halt(Role::Failed, &format!("{why}; its votes and acknowledgements can't be trusted. Put the right directory back, or let the node rejoin as a new member: {rejoin}"));
            }
        }
    }

    /// What happened, as this node saw it.
    pub fn events(&self) -> &Events {
        &self.shared.events
    }

    pub fn node_id(&self) -> &str {
        &self.shared.node_id
    }

    /// Changes with every start of the process.
    pub fn boot_nonce(&self) -> &str {
        &self.shared.boot_nonce
    }

    /// The cluster's id once it is founded.
    pub fn cluster_id(&self) -> Option<String> {
        self.shared.founding.read().as_ref().map(|f| f.cluster_id.clone())
    }

    /// The id of the cluster from whose backup this cluster was restored, if any.
    pub fn restored_from(&self) -> Option<String> {
        self.shared.founding.read().as_ref().and_then(|f| f.restored_from.clone())
    }

    /// Why a restored cluster assigns no tasks yet, and what to do. `None` if the cluster is not in that state.
    pub fn held_back(&self) -> Option<String> {
        let from = self.restored_from()?;
        self.shared.settings.summary().held_back.then(|| how_to_go_on(&from))
    }

    /// What this node tells peers that ask who it is.
    pub fn identity_card(&self) -> IdentityCard {
        self.shared.bootstrap.card()
    }

    /// Durably accepts the founding record that a peer proposes, or says why not.
    pub fn accept_founding(&self, founding: &Founding) -> Result<(), String> {
        self.shared.bootstrap.accept(founding)
    }

    /// The peers' connections; none before Raft runs.
    pub fn transport(&self) -> Option<Arc<Transport>> {
        self.shared.life.member(|member| Arc::clone(&member.transport))
    }

    /// The newest view. Until Raft runs, it says what the founding or joining is waiting for. Cheap to call.
    pub fn view(&self) -> RaftView {
        let view = self.shared.view.borrow().clone();
        if view.role == Role::Uninitialised {
            let waiting = self.shared.bootstrap.waiting();
            let role = if waiting.joining { Role::Joining } else { Role::Uninitialised };
            return RaftView { role, role_detail: Some(waiting.why), ..view };
        }
        view
    }

    /// Wakes whenever role, leader or term change.
    pub fn watch(&self) -> watch::Receiver<RaftView> {
        self.shared.view.subscribe()
    }

    /// The address (`host:port`) of a member. This node's config overrides the address that the member advertises.
    pub fn address_of(&self, node_id: &str) -> Option<String> {
        let directory = &self.shared.directory;
        directory.address_of(directory.id_of(node_id)?)
    }

    /// The peers as this node sees them.
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.transport().map(|t| t.statuses()).unwrap_or_default()
    }

    /// The quality of the link to each peer, by node id.
    pub fn link_qualities(&self) -> std::collections::BTreeMap<String, api::witness::LinkQuality> {
        self.transport().map(|t| t.link_qualities()).unwrap_or_default()
    }

    /// Why this node can't connect to each peer, by node id. Lists only the peers for which a specific cause is
    /// known.
    pub fn link_faults(&self) -> std::collections::BTreeMap<String, api::report::LinkFault> {
        self.transport().map(|t| t.link_faults()).unwrap_or_default()
    }

    /// Progress of the threads.
    pub fn progress(&self) -> Progress {
        let busy_ms =
            |since: &Mutex<Option<Instant>>| since.lock().map_or(0, |at| at.elapsed().as_millis() as u64);
        Progress {
            raft_turns: self.shared.turns.load(Ordering::Relaxed),
            log_syncs: self.shared.writer.syncs.load(Ordering::Relaxed),
            log_busy_ms: busy_ms(&self.shared.writer.busy_since),
            applied_entries: self.shared.applier.entries.load(Ordering::Relaxed),
            apply_busy_ms: busy_ms(&self.shared.applier.busy_since),
        }
    }

    /// Locks the state machine for reading. Keep the guard only for a moment, because it blocks the applier.
    pub fn machine(&self) -> RwLockReadGuard<'_, Machine> {
        self.shared.machine.read()
    }

    pub fn applied_index(&self) -> u64 {
        *self.shared.applied.borrow()
    }

    /// Wakes whenever the applied index moves.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    /// Entries from `from` on as the log holds them (index, term, kind, data), at most `limit`.
    pub fn log_entries(&self, from: u64, limit: usize) -> Result<Vec<RawEntry>, LogReadError> {
        let log = self.shared.life.member(|member| member.log.clone());
        let log = log.ok_or_else(|| LogReadError::Unavailable("the log is not open".into()))?;
        let entries = log.page(from, limit)?;
        Ok(entries
            .into_iter()
            .map(|e| {
                let kind = match e.get_entry_type() {
                    EntryType::EntryNormal if e.data.is_empty() => "empty",
                    EntryType::EntryNormal => "normal",
                    _ => "conf_change",
                };
                (e.index, e.term, kind, e.data.to_vec())
            })
            .collect())
    }

    /// Why requests are refused while Raft does not run here.
    fn not_participating(&self) -> NodeError {
        let view = self.view();
        NodeError::Unavailable { role: view.role, why: view.role_detail.unwrap_or_default() }
    }
}
