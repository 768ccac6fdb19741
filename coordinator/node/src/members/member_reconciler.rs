//! What the leader does about the members by itself, a few times a second.
//!
//! In each *round*, the leader makes the first of these changes that is due:
//!
//! 1. It raises the machine version to the base version, or logs it again to stop a member whose program is too old.
//! 2. It gives a vote to a learner that has caught up.
//! 3. It writes a member's new address into the log.
//! 4. It removes a member that has been dead for long, if the config says so.
//!
//! A change that a check refuses is tried again in the next round, and the reason is logged once.
//!
//! Every node, whether it leads or not, also uses the rounds to warn of two things. One is a restored cluster that
//! assigns no tasks yet. The other is a *forgotten* voter: one that does not answer and is missing from the config,
//! but still counts toward the quorum.

use crate::error::NodeError;
use crate::node::Node;
use api::cluster::Role;
use coordinator_config::live::Live;
use coordinator_config::{Config, Peer};
use coordinator_core::command::Command;
use coordinator_core::machine::members::{MemberChange, MemberRecord, MemberStep};
use coordinator_core::machine::version::rise_due;
use coordinator_core::members::MemberStatus;
use coordinator_core::members::checks::{self, Promotion};
use coordinator_core::members::watch::Watch;
use program::condition::Reason;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(250);
/// A voter that does not respond for this long and is not in the config is reported as forgotten.
const FORGOTTEN_AFTER_MS: u64 = 30_000;
/// How often the warning about a forgotten voter is repeated.
const WARN_AGAIN: Duration = Duration::from_secs(600);

/// Starts the task that runs the rounds. The task never ends by itself.
pub fn spawn(node: Node, live: Live) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        let mut member_reconciler = MemberReconciler {
            node,
            live,
            wait_reason: String::new(),
            warned_at: BTreeMap::new(),
            silence_watch: Watch::default(),
            began: Instant::now(),
            members_read_at_index: 0,
            has_repeated_version: false,
        };
        loop {
            tokio::time::sleep(PAUSE).await;
            member_reconciler.round().await;
        }
    })
}

struct MemberReconciler {
    node: Node,
    live: Live,
    /// Why the last round's change had to wait, or empty. It is kept so that each reason is logged only once.
    wait_reason: String,
    /// When a forgotten voter was last reported, by node id.
    warned_at: BTreeMap<String, Instant>,
    /// How long this node, as the leader, has been watching without a break which members are silent.
    silence_watch: Watch,
    /// The start of the clock that `silence_watch` uses.
    began: Instant,
    /// The applied index just before this round read the members.
    members_read_at_index: u64,
    /// Whether this process has logged the cluster's machine version again, for a member that does not support it.
    has_repeated_version: bool,
}

impl MemberReconciler {
    async fn round(&mut self) {
        self.members_read_at_index = self.node.applied_index();
        let members = self.node.member_standings();
        self.warn_of_forgotten(&members);
        let view = self.node.view();
        self.warn_of_restore(view.leader.is_some());
        if view.role != Role::Leader || !view.leader_ready {
            self.silence_watch.reset();
            return;
        }

        let watched_long_enough = self.silence_watch.record_round(self.began.elapsed().as_millis() as u64);
        let outcome = self.make_next_change(&members, watched_long_enough).await;
        let wait_reason = outcome.err().unwrap_or_default();
        if wait_reason != self.wait_reason && !wait_reason.is_empty() {
            tracing::info!(why = %wait_reason, "a membership change is waiting");
        }
        self.wait_reason = wait_reason;
    }

    /// Makes at most one change. An error says why a change has to wait. `watched_long_enough` is true once this
    /// leader has watched the members long enough to take a silent member for dead.
    async fn make_next_change(
        &mut self,
        members: &[MemberStatus],
        watched_long_enough: bool,
    ) -> Result<(), String> {
        let current_version = self.node.machine().version();
        // `None` if any member has yet to say which version it supports.
        let versions: Option<Vec<u32>> = members.iter().map(|m| m.machine_version).collect();
        if let Some(new_version) = versions.and_then(|known| rise_due(current_version, known)) {
            return self.raise_version(current_version, new_version).await;
        }

        // Releases up to 0.3.0 don't check the version at which a cluster began, and would apply its log by their own
        // rules. They do stop at an entry that names the version.
        let is_too_old = |m: &MemberStatus| m.machine_version.is_some_and(|known| known < current_version);
        if !self.has_repeated_version && members.iter().any(is_too_old) {
            self.node
                .propose(Command::RaiseVersion { to: current_version })
                .await
                .map_err(|e| e.to_string())?;
            self.has_repeated_version = true;
            return Ok(());
        }

        let (candidates, deferral_reason) = self.defer_replacements(members).await;
        match checks::next_promotion(&candidates) {
            Some(Ok(promotion)) => return self.promote(promotion, members).await,
            Some(Err(wait_reason)) => return Err(wait_reason),
            None => {}
        }

        if let Some(member) = members.iter().find(|m| m.moved_to.is_some()) {
            return self.propose_new_address(member).await;
        }

        // A setting of 0 turns the removal of dead members off.
        let dead_after_seconds = self.live.config().dead_node_cleanup_seconds;
        if dead_after_seconds > 0
            && watched_long_enough
            && let Some(dead_id) = checks::dead_member(members, dead_after_seconds.saturating_mul(1000))
        {
            return self.remove_dead_member(dead_id, members, dead_after_seconds).await;
        }

        // No change is due, except perhaps a replacement that was deferred.
        match deferral_reason {
            Some(wait_reason) => Err(wait_reason),
            None => Ok(()),
        }
    }

    async fn raise_version(&self, from: u32, to: u32) -> Result<(), String> {
        tracing::info!(
            from,
            to,
            "every member supports a newer machine version; raising the cluster's version"
        );
        let raised = self.node.propose(Command::RaiseVersion { to }).await;
        raised.map(drop).map_err(|e| e.to_string())
    }

    /// Removes a dead member, unless no other member has the whole history of finished tasks.
    async fn remove_dead_member(
        &self,
        raft_id: u64,
        members: &[MemberStatus],
        silent_seconds: u64,
    ) -> Result<(), String> {
        let name = name_of(members, raft_id);
        // Another incarnation of the same node has the same database. If one remains, no history is lost.
        let has_other_incarnation = members.iter().any(|m| m.node_id == name && m.raft_id != raft_id);
        if !has_other_incarnation {
            self.node.check_history_stays(&name).await?;
        }

        program::passing!(warn, node = %name, silent_seconds = silent_seconds, "removing a dead member (dead_node_cleanup_seconds)");
        self.propose_change(vec![MemberStep::Remove(raft_id)], Vec::new()).await
    }

    /// Defers the promotion of each learner that would replace the last member with the whole history.
    ///
    /// Returns a copy of the members, and the reason for the deferral, if any. In the copy, the deferred learners have
    /// `wants_vote` cleared, so that `next_promotion` skips them. Other learners, such as a node's new incarnation,
    /// get their votes meanwhile.
    async fn defer_replacements(&self, members: &[MemberStatus]) -> (Vec<MemberStatus>, Option<String>) {
        let mut candidates = members.to_vec();
        let mut deferral_reason = None;
        for learner in candidates.iter_mut().filter(|m| !m.voter && m.wants_vote && m.reachable) {
            if let Some(old) = members.iter().find(|old| Some(old.raft_id) == learner.replaces)
                && old.node_id != learner.node_id
                && let Err(why) = self.node.check_history_stays(&old.node_id).await
            {
                learner.wants_vote = false;
                deferral_reason = Some(why);
            }
        }
        (candidates, deferral_reason)
    }

    /// Gives a learner its vote, or first transfers leadership if the learner replaces this leader.
    async fn promote(&self, promotion: Promotion, members: &[MemberStatus]) -> Result<(), String> {
        let steps = match promotion {
            Promotion::MoveLeadership => {
                tracing::info!("a caught-up member replaces this leader: transferring leadership first");
                return self.node.transfer(None).await.map_err(|e| e.to_string());
            }
            Promotion::Vote(id) => {
                tracing::info!(node = %name_of(members, id), "a learner has caught up and becomes a voter");
                vec![MemberStep::Voter(id)]
            }
            Promotion::Replace { new, old } => {
                tracing::info!(node = %name_of(members, new), replaces = %name_of(members, old), "a learner has caught up and replaces a voter");
                vec![MemberStep::Voter(new), MemberStep::Remove(old)]
            }
        };
        self.propose_change(steps, Vec::new()).await
    }

    /// Writes the new address of a member that has moved into the log. The member stays a voter or a learner.
    async fn propose_new_address(&self, member: &MemberStatus) -> Result<(), String> {
        let Some(address) = &member.moved_to else { return Ok(()) };
        let Some(mut record) = self.node.membership().records.remove(&member.raft_id) else { return Ok(()) };
        tracing::info!(node = %member.node_id, from = %record.address, to = %address, "a member's address has changed");
        record.address.clone_from(address);

        // The record travels in a membership change. The change's only step repeats the role that the member has.
        let step = if member.voter {
            MemberStep::Voter(member.raft_id)
        } else {
            MemberStep::Learner(member.raft_id)
        };
        self.propose_change(vec![step], vec![(member.raft_id, record)]).await
    }

    async fn propose_change(
        &self,
        steps: Vec<MemberStep>,
        records: Vec<(u64, MemberRecord)>,
    ) -> Result<(), String> {
        // `change_members` fills in `wall_ms`.
        let change = MemberChange { steps, records, wall_ms: 0 };
        match self.node.change_members(change, self.members_read_at_index).await {
            Ok(_) => Ok(()),
            // The next round looks again.
            Err(NodeError::ChangePending | NodeError::NotLeader) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Warns while a restored cluster assigns no tasks. Leaves the warning unchanged while there is no leader,
    /// because the log's last entries may not be applied yet.
    fn warn_of_restore(&self, has_leader: bool) {
        if has_leader {
            Reason::HeldBack.about("").set(
                self.node.held_back(),
                "Make sure that the old cluster has stopped, then end the maintenance.",
            );
        }
    }

    fn warn_of_forgotten(&mut self, members: &[MemberStatus]) {
        for member in forgotten(&self.live.config(), members) {
            let is_due = self.warned_at.get(&member.node_id).is_none_or(|at| at.elapsed() >= WARN_AGAIN);
            if is_due {
                program::diagnosed!("forgotten_voter", warn, "{}", forgotten_text(member));
                self.warned_at.insert(member.node_id.clone(), Instant::now());
            }
        }
        self.warned_at.retain(|id, _| members.iter().any(|m| m.node_id == *id && !m.reachable));
    }
}

fn name_of(members: &[MemberStatus], raft_id: u64) -> String {
    members.iter().find(|m| m.raft_id == raft_id).map(|m| m.node_id.clone()).unwrap_or_default()
}

/// Voters that neither answer nor appear in this node's config.
pub fn forgotten<'a>(config: &Config, members: &'a [MemberStatus]) -> Vec<&'a MemberStatus> {
    if config.peers.is_empty() || config.peers_are_seeds {
        return Vec::new();
    }
    let is_configured =
        |member: &MemberStatus| config.peers.iter().any(|peer| may_stand_for(peer, member, config, members));
    checks::forgotten(members, is_configured, FORGOTTEN_AFTER_MS)
}

/// Whether `peer`, which is an entry of the config, may stand for `member`.
fn may_stand_for(peer: &Peer, member: &MemberStatus, config: &Config, members: &[MemberStatus]) -> bool {
    if let Some(id) = &peer.id {
        return *id == member.node_id;
    }

    // An entry without an id stands for the member at its address.
    let address = peer.address();
    if address == member.address {
        return true;
    }

    // If no node is known to have that address, the entry may stand for any member, because any may have moved there.
    let is_known_address =
        address == config.address() || members.iter().any(|other| other.address == address);
    !is_known_address
}

/// The warning about a forgotten voter, with the command that removes it.
pub fn forgotten_text(member: &MemberStatus) -> String {
    format!(
        "{} is still a voter, but it is unreachable and this node's config does not name it: it still counts toward the quorum, and only a quorum can remove it. If it is not coming back: coordinator members remove {}",
        member.node_id, member.node_id
    )
}
