//! Strays: nodes that founded their own cluster while another one lists them as a member.
//!
//! A node that founded its cluster alone and later loses its disk still has the config that says "found a cluster
//! alone". The other members of that cluster, its *home*, keep trying to connect to the node. So an empty node waits
//! briefly for a peer's handshake before it founds a cluster. On a handshake it makes an *inquiry*: it asks the peer
//! whether the peer's cluster lists this node as a member. If so, the node joins that cluster.
//!
//! If the handshake comes too late, the node is already a stray, and *fences* itself: it refuses writes and reads. The
//! fence stays until an operator lifts it or the stray cluster is *set aside*, which moves the node's state into
//! quarantine and restarts the node as a new member of its home.
//!
//! A *call* ([`StrayCall`]) is an API request to fence the node or to set its cluster aside. It is either made by an
//! operator (`by_hand`), or *automatic*, from a recovery daemon.
//!
//! Invariant: only an operator may set aside a cluster that has had client data.
//!
//! The check for client data must not miss a write that is still on its way through Raft. So every write is queued
//! under the fence's lock, which means that it is either queued before the fence is set, or refused. After setting the
//! fence, the leader proposes a checkpoint. Once that is applied, so is every queued write, and the check is reliable.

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

/// How long an empty node waits for a handshake before it founds a cluster alone. Members try to connect every 500 ms.
const LISTEN_FOR: Duration = Duration::from_millis(750);
/// The most inquiries that handshakes may start at once.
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
    /// Held during each decision that reads the fence and then acts on it, so that no other decision comes in between.
    deciding: Mutex<()>,
    /// Each inquiry that a handshake has started holds one permit.
    inquiries: Semaphore,
    /// Whether the config tells an empty node to found a cluster without other nodes.
    founds_alone: bool,
    /// Whether the config names only some of the members, so that a cluster may live on without any of those.
    peers_are_seeds: bool,
    /// Whether [`CLIENT_DATA`] names this cluster, or is being written.
    noted_client_data: AtomicBool,
}

impl StrayGuard {
    pub(super) fn open(config: &Config, identity: &Identity) -> std::io::Result<StrayGuard> {
        // Each of the two files names the cluster that it is about. A file about an earlier cluster is ignored.
        let is_own_cluster =
            |cluster_id: &str| identity.founding().is_some_and(|own| own.cluster_id == cluster_id);

        // If the file is damaged, the next handshake from the home cluster fences the node again.
        let bytes = program::durable::read_or_empty(&config.data_dir.join(WRITE_FENCE))?;
        let fence = match serde_json::from_slice::<(String, WriteFence)>(&bytes) {
            Ok((cluster_id, fence)) if is_own_cluster(&cluster_id) => fence,
            _ => WriteFence::Open,
        };
        let used_cluster = program::durable::read_or_empty(&config.data_dir.join(CLIENT_DATA))?;
        let noted_client_data = is_own_cluster(&String::from_utf8_lossy(&used_cluster));

        Ok(StrayGuard {
            noted_client_data: AtomicBool::new(noted_client_data),
            fence: RwLock::new(fence),
            deciding: Mutex::default(),
            inquiries: Semaphore::new(MAX_INQUIRIES as usize),
            founds_alone: !config.enable_redundancy
                || config.peers.iter().all(|peer| peer.address() == config.address()),
            peers_are_seeds: config.peers_are_seeds,
        })
    }

    /// Whether an empty node could found a cluster although members of its home still run.
    fn may_overlook_home(&self) -> bool {
        self.founds_alone || self.peers_are_seeds
    }

    pub(super) fn has_noted_client_data(&self) -> bool {
        self.noted_client_data.load(Ordering::SeqCst)
    }
}

/// Whether this is a client's write that may later leave no trace in the state machine. For example, nothing shows
/// that maintenance was on once it is off again. Such a write must be recorded in [`CLIENT_DATA`].
///
/// Tasks and runs need no such record, because they are counted permanently. The lease that a repair takes needs none
/// either, because it is not client data.
pub(super) fn leaves_no_trace(command: &Command) -> bool {
    let can_be_undone = matches!(
        command,
        Command::NamedLease { .. } | Command::Maintenance { .. } | Command::ChangeSettings { .. }
    );
    can_be_undone && !serves_repair(command)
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
        let was_noted = self.shared.stray.noted_client_data.swap(true, Ordering::SeqCst);
        if was_noted {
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
    /// `recheck_after_queued_writes` needs one.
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
            let bytes = serde_json::to_vec(&(node.saved_cluster_id(), fence))?;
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

    /// The id of the cluster that the data directory belongs to. Unlike [`Node::cluster_id`], it is known even if Raft
    /// never started.
    fn saved_cluster_id(&self) -> Option<String> {
        self.identity_card().founding.map(|founding| founding.cluster_id)
    }

    /// Before an empty node founds a cluster alone, finds out whether an existing cluster lists it as a member. The
    /// node inquires of the peers in its config, and waits for handshakes from others.
    pub async fn look_for_home(&self, config: &Config) {
        let is_about_to_found_alone = self.shared.stray.founds_alone
            && self.saved_cluster_id().is_none()
            && !self.shared.bootstrap.rejoins();
        if !is_about_to_found_alone {
            return;
        }

        let inquiries = join_all(config.peers.iter().map(|peer| self.inquire(peer.address())));
        tokio::join!(inquiries, tokio::time::sleep(LISTEN_FOR));
        // Taking every permit waits for the inquiries that handshakes have started.
        drop(self.shared.stray.inquiries.acquire_many(MAX_INQUIRIES).await);
    }

    /// Handles the handshake of an authenticated peer. Starts an inquiry in two cases:
    ///
    /// - This node may be a stray, and the peer is in another cluster.
    /// - This node has no cluster yet, and would found one without asking all members of its home.
    pub fn called_by(&self, headers: &HeaderMap) {
        let Some((cluster_id, address)) = handshake::caller(headers) else { return };
        let should_inquire = match self.cluster_id() {
            Some(own) => own != cluster_id && self.may_be_stray(),
            None => self.shared.stray.may_overlook_home(),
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
        // The cluster began with this node alone, and not from a backup.
        let founded_empty_and_alone =
            self.founding().is_some_and(|f| f.members.len() == 1 && f.restored_from.is_none());
        founded_empty_and_alone
            && self.leads()
            && self.membership().voters.len() == 1
            && self.current_fence() == WriteFence::Open
    }

    /// Asks the node at `address` whether its cluster lists this node as a member. If so, a possible stray fences
    /// itself, and a node without a cluster notes that it must join that cluster. Any other node does nothing.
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
            // `bind_to_cluster` does nothing if this node already has a cluster.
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

    /// Returns a cluster id and the node at `address`, if that node is in another cluster which lists this node as a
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

    /// Asks the node at `address` who it is, and returns the id of its cluster and that node. Returns `None` if the node
    /// does not answer, has no cluster, or has this node's id.
    async fn member_at(&self, address: &str) -> Option<(String, Member)> {
        let outbound = self.outbound().ok()?;
        let card = card_at(&outbound, address).await.ok()?;
        if card.node_id == self.node_id() {
            return None;
        }

        let cluster_id = card.founding?.cluster_id;
        let member = Member { node_id: card.node_id, incarnation: card.incarnation, address: address.into() };
        Some((cluster_id, member))
    }

    /// Stops a stray from accepting writes, also after a restart.
    pub async fn fence_writes(&self, call: &StrayCall) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        self.check_call(call)?;
        let previous_fence = self.current_fence();
        self.set_fence(WriteFence::Fenced { home_cluster_id: call.home_cluster_id.clone() }).await?;

        // A client's write may have got in just before the fence. If that can't be ruled out, undo the fencing.
        if let Err(refusal) = self.recheck_after_queued_writes(call).await {
            self.set_fence(previous_fence).await?;
            return Err(refusal);
        }

        program::diagnosed!(
            "stray_cluster",
            warn,
            home = call.home_cluster_id,
            "this node was fenced against writes"
        );
        Ok(())
    }

    /// Lifts the fence. From now on, only an operator can fence this cluster.
    pub async fn unfence_writes(&self) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        if let Some(why) = self.fork_explanation() {
            return refused(why);
        }
        if self.restart_token().is_cancelled() || self.saved_cluster_id().is_none() {
            return refused("this node has no cluster to keep: it is restarting, or has yet to join one");
        }
        program::passing!(warn, "an operator lifted the fence against writes");
        self.set_fence(WriteFence::Lifted).await
    }

    /// Restarts a stray as a new member of its home cluster, with its state in quarantine.
    pub async fn set_aside(&self, call: &StrayCall) -> Result<(), MembershipError> {
        let _deciding = self.shared.stray.deciding.lock().await;
        self.check_call(call)?;
        let home = call.home_cluster_id.clone();
        let fence = WriteFence::Fenced { home_cluster_id: home.clone() };
        if !call.by_hand && self.current_fence() != fence {
            return refused(format!("this node must first be fenced as a member of cluster {home}"));
        }
        self.recheck_after_queued_writes(call).await?;

        // After its restart, the node joins through the members of its home that answer now.
        let answers = join_all(call.peers.iter().map(|address| self.member_at(address))).await;
        let members: Vec<_> = answers
            .into_iter()
            .flatten()
            .filter(|(cluster_id, _)| *cluster_id == home)
            .map(|(_, member)| member)
            .collect();
        if members.is_empty() {
            return refused(format!(
                "no member of cluster {home} answers this node at [{}]",
                call.peers.join(", ")
            ));
        }

        // An operator's call may find the node unfenced. It must accept no more writes before it restarts.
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
    fn check_call(&self, call: &StrayCall) -> Result<(), MembershipError> {
        if self.saved_cluster_id().as_ref() != Some(&call.cluster_id) {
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

    /// Repeats `check_call` once every write that was queued before the fence is applied. A leader waits for those
    /// writes by proposing a checkpoint. Any other node fails unless it has applied its whole log. An operator's call
    /// skips the check.
    async fn recheck_after_queued_writes(&self, call: &StrayCall) -> Result<(), MembershipError> {
        if call.by_hand {
            return Ok(());
        }
        if self.leads() {
            self.propose(Command::Checkpoint).await?;
        } else {
            let view = self.view();
            let has_raft_started = self.transport().is_some() && view.term > 0;
            if !has_raft_started || self.applied_index() < view.last_index {
                return refused("this node has not applied its whole log, which may hold client data");
            }
        }
        self.check_call(call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_node_heeds_a_members_call_if_its_peers_are_only_seeds() {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity::open(folder.path(), "n1").unwrap();

        for peers_are_seeds in [false, true] {
            let object = serde_json::json!({
                "node_id": "n1",
                "host": "a",
                "data_dir": folder.path(),
                "enable_redundancy": true,
                "peers": [{"host": "b"}, {"host": "c"}],
                "peers_are_seeds": peers_are_seeds,
            });
            let config: Config = serde_json::from_value(object).unwrap();
            assert_eq!(StrayGuard::open(&config, &identity).unwrap().may_overlook_home(), peers_are_seeds);
        }
    }
}
