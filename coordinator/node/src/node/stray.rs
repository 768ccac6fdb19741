//! Strays: nodes that founded their own cluster while another one lists them as a member.
//!
//! A node that founded its cluster alone and later loses its disk still has the config that says "found a cluster
//! alone". The other members of that cluster, its *home*, keep calling the node. So an empty node waits briefly for
//! such a call before it founds a cluster, and joins its home if a call comes.
//!
//! If the call comes too late, the node *fences* itself: it refuses writes and reads. The fence stays until an
//! operator lifts it or the stray cluster is *set aside*, which moves the node's state into quarantine and restarts
//! the node as a new member of its home.
//!
//! Invariant: only an operator may set aside a cluster that has had client data. To check that safely, writes are
//! queued under the fence's lock. An entry that is proposed after fencing is therefore applied after every write that
//! got in before the fence.

use super::service::serves_repair;
use super::{MembershipError, Node};
use crate::error::NodeError;
use crate::raft::bootstrap::card_at;
use crate::raft::data_dir::{CLIENT_DATA, WRITE_FENCE};
use crate::raft::handshake;
use crate::raft::identity::{Identity, Member};
use crate::raft::peer_http::PeerHttp;
use api::cluster::Status;
use api::service::{Obstacle, Reason, StrayCall};
use axum::http::HeaderMap;
use coordinator_config::Config;
use coordinator_core::command::Command;
use futures_util::future::join_all;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};

/// How long an empty node listens before it founds alone. Members call it every 500 ms.
const LISTEN_FOR: Duration = Duration::from_millis(750);
/// The most callers that are asked for their members at once.
const MAX_INQUIRIES: u32 = 8;
/// How long a write waits for [`CLIENT_DATA`] to be saved on a disk that stalls.
const NOTE_LIMIT: Duration = Duration::from_secs(1);

/// Whether the node is fenced. It is saved in [`WRITE_FENCE`], together with the id of the node's cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum WriteFence {
    Open,
    Fenced {
        home_cluster_id: String,
    },
    /// An operator has decided that this cluster stays.
    Lifted,
}

/// What a node needs to notice that it is a stray, and to stay fenced.
pub(super) struct StrayGuard {
    fence: RwLock<WriteFence>,
    /// Held while the fence is changed or relied on.
    deciding: Mutex<()>,
    /// One permit for each caller that is being asked whether its cluster lists this node.
    inquiries: Semaphore,
    /// Whether the config tells an empty node to found a cluster without other nodes.
    founds_alone: bool,
    /// Whether [`CLIENT_DATA`] names this cluster, or is being written.
    noted_client_data: AtomicBool,
}

impl StrayGuard {
    pub(super) fn open(config: &Config, identity: &Identity) -> StrayGuard {
        // If the file is unreadable, the next call of a member fences the node again.
        let bytes = std::fs::read(config.data_dir.join(WRITE_FENCE)).unwrap_or_default();
        let saved = serde_json::from_slice::<(String, WriteFence)>(&bytes).ok();
        let saved = saved
            .filter(|(cluster_id, _)| identity.founding().is_some_and(|own| own.cluster_id == *cluster_id));
        let noted = std::fs::read_to_string(config.data_dir.join(CLIENT_DATA))
            .is_ok_and(|cluster_id| identity.founding().is_some_and(|own| own.cluster_id == cluster_id));
        StrayGuard {
            noted_client_data: AtomicBool::new(noted),
            fence: RwLock::new(saved.map_or(WriteFence::Open, |(_, fence)| fence)),
            deciding: Mutex::default(),
            inquiries: Semaphore::new(MAX_INQUIRIES as usize),
            founds_alone: !config.enable_redundancy
                || config.peers.iter().all(|peer| peer.address() == config.address()),
        }
    }

    pub(super) fn has_noted_client_data(&self) -> bool {
        self.noted_client_data.load(Ordering::SeqCst)
    }
}

/// Whether this is a client's write that the state machine forgets once the write is undone or expires. Such a write
/// must be recorded in [`CLIENT_DATA`]. Tasks and runs need no such record, because they are counted permanently.
pub(super) fn leaves_no_trace(command: &Command) -> bool {
    matches!(
        command,
        Command::NamedLease { .. } | Command::Maintenance { .. } | Command::ChangeSettings { .. }
    ) && !serves_repair(command)
}

fn refused<T>(why: impl Into<String>) -> Result<T, MembershipError> {
    Err(MembershipError::Refused(why.into()))
}

impl Node {
    fn current_fence(&self) -> WriteFence {
        self.shared.stray.fence.read().clone()
    }

    /// Why this node is fenced, and what to do.
    pub fn fenced(&self) -> Option<Obstacle> {
        self.fence_obstacle(&self.current_fence())
    }

    fn fence_obstacle(&self, fence: &WriteFence) -> Option<Obstacle> {
        let WriteFence::Fenced { home_cluster_id } = fence else { return None };
        Some(Reason::Fenced.because(format!(
            "this node runs a cluster of its own, but is a member of cluster {home_cluster_id} (to read or back up what it accepted, add ?consistency=stray; to return it: {}; to keep it apart: {})",
            self.repair_command_line("set-aside"),
            self.repair_command_line("unfence")
        )))
    }

    /// Remembers, also across restarts, that a client's write is about to be proposed.
    pub(super) async fn note_client_data(&self) {
        let Some(cluster_id) = self.cluster_id() else { return };
        if self.fenced().is_some() {
            return;
        }
        if self.shared.stray.noted_client_data.swap(true, Ordering::SeqCst) {
            return;
        }

        let path = self.shared.data_dir.join(CLIENT_DATA);
        let saving =
            self.write_on_blocking_thread(move || program::durable::replace(&path, cluster_id.as_bytes()));
        if let Ok(Err(error)) = tokio::time::timeout(NOTE_LIMIT, saving).await {
            program::passing!(warn, %error, "can't save that this cluster has held client data");
        }
    }

    /// Calls `queue` under the fence's lock, unless the node is fenced. A checkpoint always passes, because
    /// `check_behind_fence` needs one.
    pub(super) fn unless_fenced(
        &self,
        command: &Command,
        queue: impl FnOnce() -> Result<(), NodeError>,
    ) -> Result<(), NodeError> {
        let fence = self.shared.stray.fence.read();
        match self.fence_obstacle(&fence) {
            Some(obstacle) if !matches!(command, Command::Checkpoint) => Err(NodeError::Refusing(obstacle)),
            _ => queue(),
        }
    }

    /// Changes the fence and saves it. The change takes effect even if it can't be saved.
    async fn set_fence(&self, fence: WriteFence) -> Result<(), MembershipError> {
        *self.shared.stray.fence.write() = fence.clone();
        let node = self.clone();
        self.write_on_blocking_thread(move || {
            let bytes = serde_json::to_vec(&(node.founded_cluster(), fence))?;
            program::durable::replace(&node.shared.data_dir.join(WRITE_FENCE), &bytes)
        })
        .await
    }

    async fn write_on_blocking_thread(
        &self,
        write: impl FnOnce() -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), MembershipError> {
        let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
        written
            .or_else(|error| refused(format!("can't write in {}: {error}", self.shared.data_dir.display())))
    }

    /// The cluster of the data directory, also if Raft never started.
    fn founded_cluster(&self) -> Option<String> {
        self.identity_card().founding.map(|founding| founding.cluster_id)
    }

    /// Before an empty node founds a cluster alone, asks its peers and waits for calls, to find out whether an
    /// existing cluster lists it as a member.
    pub async fn look_for_home(&self, config: &Config) {
        if self.shared.stray.founds_alone
            && self.founded_cluster().is_none()
            && !self.shared.bootstrap.rejoins()
        {
            let asked = join_all(config.peers.iter().map(|peer| self.inquire(peer.address())));
            tokio::join!(asked, tokio::time::sleep(LISTEN_FOR));
            // Taking every permit waits for the inquiries that calls have started.
            drop(self.shared.stray.inquiries.acquire_many(MAX_INQUIRIES).await);
        }
    }

    /// Handles the handshake of an authenticated peer. Asks whether the peer's cluster lists this node as a member,
    /// if this node is about to found a cluster alone, or may be a stray and is in another cluster than the peer.
    pub fn called_by(&self, headers: &HeaderMap) {
        let Some((cluster_id, address)) = handshake::caller(headers) else { return };
        let should_inquire = match self.cluster_id() {
            Some(own) => own != cluster_id && self.may_be_stray(),
            None => self.shared.stray.founds_alone,
        };
        if should_inquire {
            let node = self.clone();
            tokio::spawn(async move {
                if let Ok(_permit) = node.shared.stray.inquiries.try_acquire() {
                    node.inquire(address).await;
                }
            });
        }
    }

    /// Whether this node founded an empty cluster alone, is still its leader and only voter, and has a fence that is
    /// neither set nor lifted.
    fn may_be_stray(&self) -> bool {
        let founded_empty =
            self.founding().is_some_and(|f| f.members.len() == 1 && f.restored_from.is_none());
        founded_empty
            && self.leads()
            && self.membership().voters.len() == 1
            && self.current_fence() == WriteFence::Open
    }

    /// Acts if the cluster of the node at `address` lists this node as a member. A possible stray fences itself, and
    /// a node without a cluster notes that it must join that cluster.
    async fn inquire(&self, address: String) {
        let Some((home_cluster_id, member)) = self.listed_by(&address).await else { return };
        let _deciding = self.shared.stray.deciding.lock().await;
        let saved = if self.may_be_stray() {
            let saved = self.set_fence(WriteFence::Fenced { home_cluster_id }).await;
            program::diagnosed!(
                "stray_cluster",
                error,
                why = self.fenced().map(|fence| fence.detail),
                "refusing all writes"
            );
            saved
        } else {
            let bootstrap = self.shared.bootstrap.clone();
            self.write_on_blocking_thread(move || {
                bootstrap.bind_to_cluster(&home_cluster_id, member).map_err(std::io::Error::other)
            })
            .await
        };
        if let Err(error) = saved {
            program::passing!(warn, %error, "can't save which cluster this node belongs to");
        }
    }

    /// Returns the node at `address` and the id of its cluster, if that is another cluster and lists this node as a
    /// member.
    async fn listed_by(&self, address: &str) -> Option<(String, Member)> {
        let (cluster_id, member) = self.member_at(address).await?;
        let status: Status = PeerHttp::new(self.outbound().ok()?).get(address, "/api/status").await.ok()?;
        let listed = status.voters.iter().chain(&status.learners).any(|id| id == self.node_id());
        // A cluster that was restored from this cluster's backup is not this node's home, even if it lists the node
        // id.
        let is_this_cluster_or_its_restore =
            self.cluster_id().is_some_and(|own| own == cluster_id || status.restored_from == Some(own));
        (listed && !is_this_cluster_or_its_restore).then_some((cluster_id, member))
    }

    /// The other node at `address`, with its cluster.
    async fn member_at(&self, address: &str) -> Option<(String, Member)> {
        let card = card_at(&self.outbound().ok()?, address)
            .await
            .ok()
            .filter(|card| card.node_id != self.node_id())?;
        Some((
            card.founding?.cluster_id,
            Member { node_id: card.node_id, incarnation: card.incarnation, address: address.into() },
        ))
    }

    /// Stops a stray from accepting writes, also after a restart.
    pub async fn fence_writes(&self, call: &StrayCall) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        self.check_stray(call)?;
        let before = self.current_fence();
        self.set_fence(WriteFence::Fenced { home_cluster_id: call.home_cluster_id.clone() }).await?;
        let checked = self.check_behind_fence(call).await;
        match checked {
            Ok(()) => program::diagnosed!(
                "stray_cluster",
                warn,
                home = call.home_cluster_id,
                "this node was fenced against writes"
            ),
            Err(_) => self.set_fence(before).await?,
        }
        checked
    }

    /// Lifts the fence. From now on, only an operator can fence this cluster.
    pub async fn unfence_writes(&self) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        if let Some(why) = self.fork_explanation() {
            return refused(why);
        }
        if self.restart_token().is_cancelled() || self.founded_cluster().is_none() {
            return refused("this node has no cluster to keep: it is restarting, or has yet to join one");
        }
        program::passing!(warn, "an operator lifted the fence against writes");
        self.set_fence(WriteFence::Lifted).await
    }

    /// Restarts a stray as a new member of its home cluster, with its state in quarantine.
    pub async fn set_aside(&self, call: &StrayCall) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        self.check_stray(call)?;
        let home = call.home_cluster_id.clone();
        let fence = WriteFence::Fenced { home_cluster_id: home.clone() };
        if !call.by_hand && self.current_fence() != fence {
            return refused(format!("this node must first be fenced as a member of cluster {home}"));
        }
        self.check_behind_fence(call).await?;

        let found = join_all(call.peers.iter().map(|address| self.member_at(address))).await;
        let members: Vec<_> =
            found.into_iter().flatten().filter(|(id, _)| *id == home).map(|(_, member)| member).collect();
        if members.is_empty() {
            return refused(format!(
                "no member of cluster {home} answers this node at [{}]",
                call.peers.join(", ")
            ));
        }

        self.set_fence(fence).await?;
        let node = self.clone();
        let why = format!("cluster {} was set aside for cluster {home}", call.cluster_id);
        self.write_on_blocking_thread(move || {
            node.start_over(home, members, why).map_err(std::io::Error::other)
        })
        .await
    }

    /// Fails unless the call names this node's cluster. An automatic call also fails if an operator has lifted the
    /// fence, or if the cluster has had client data.
    fn check_stray(&self, call: &StrayCall) -> Result<(), MembershipError> {
        if self.founded_cluster().as_ref() != Some(&call.cluster_id) {
            return refused(format!("this node is not in cluster {}; nothing was done", call.cluster_id));
        }
        let fence = self.current_fence();
        if call.by_hand {
            return Ok(());
        }

        let why = if fence == WriteFence::Lifted {
            "an operator has lifted this node's fence"
        } else if self.held_client_data() {
            "this node's cluster has held client data"
        } else {
            return Ok(());
        };
        refused(format!(
            "{why}, so only an operator may set it aside: {}",
            self.repair_command_line("set-aside")
        ))
    }

    /// Repeats `check_stray` once every write from before the fence is applied. A leader waits for those writes by
    /// proposing a checkpoint. Any other node fails unless it has applied its whole log. An operator's call skips the
    /// check.
    async fn check_behind_fence(&self, call: &StrayCall) -> Result<(), MembershipError> {
        if call.by_hand {
            return Ok(());
        }
        if self.leads() {
            self.propose(Command::Checkpoint).await?;
        } else {
            let view = self.view();
            if self.transport().is_none() || view.term == 0 || self.applied_index() < view.last_index {
                return refused("this node has not applied its whole log, which may hold client data");
            }
        }
        self.check_stray(call)
    }
}
