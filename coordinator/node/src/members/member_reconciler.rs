//! What the leader does about the members by itself, a few times a second.
//!
//! The leader gives votes to learners that have caught up, raises the machine version when every member's program
//! supports a newer one, writes a member's new address into the log, and, if the config says so, removes members that
//! have been dead for long. It makes one change per round. A change that a check refuses is tried again in the next
//! round, and the reason is logged once.

use crate::error::NodeError;
use crate::node::Node;
use api::cluster::Role;
use coordinator_config::Config;
use coordinator_config::live::Live;
use coordinator_core::command::Command;
use coordinator_core::machine::members::{MemberChange, MemberStep};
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

/// Works for as long as the node runs.
pub fn spawn(node: Node, live: Live) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        let mut member_reconciler = MemberReconciler {
            node,
            live,
            wait_reason: String::new(),
            warned_at: BTreeMap::new(),
            watch: Watch::default(),
            began: Instant::now(),
            members_read_at_index: 0,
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
    /// How long this node, as the leader, has been watching which members are silent.
    watch: Watch,
    /// The start of the clock that `watch` uses.
    began: Instant,
    /// The applied index just before this round read the members.
    members_read_at_index: u64,
}

impl MemberReconciler {
    async fn round(&mut self) {
        self.members_read_at_index = self.node.applied_index();
        let members = self.node.member_standings();
        self.warn_of_forgotten(&members);
        let view = self.node.view();
        self.warn_of_restore(view.leader.is_some());
        if view.role != Role::Leader || !view.leader_ready {
            self.watch.reset();
            return;
        }

        let watched_long_enough = self.watch.record_round(self.began.elapsed().as_millis() as u64);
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
        &self,
        members: &[MemberStatus],
        watched_long_enough: bool,
    ) -> Result<(), String> {
        let current_version = self.node.machine().version();
        let versions: Option<Vec<u32>> = members.iter().map(|m| m.machine_version).collect();
        if let Some(to) = versions.and_then(|known| rise_due(current_version, known)) {
            tracing::info!(
                from = current_version,
                to,
                "every member supports a newer machine version; raising the cluster's version"
            );
            let raised = self.node.propose(Command::RaiseVersion { to }).await;
            return raised.map(drop).map_err(|e| e.to_string());
        }

        let (candidates, waiting) = self.defer_replacements(members).await;
        if let Some(promotion) = checks::next_promotion(&candidates) {
            return self.promote(promotion?, members).await;
        }

        if let Some(member) = members.iter().find(|m| m.moved_to.is_some()) {
            return self.propose_new_address(member).await;
        }

        let after_seconds = self.live.config().dead_node_cleanup_seconds;
        let after_ms = after_seconds.saturating_mul(1000);
        if after_ms > 0
            && watched_long_enough
            && let Some(dead) = checks::dead_member(members, after_ms)
        {
            let name = name_of(members, dead);
            // Some member must keep the whole history. The check is skipped if another incarnation of the same node
            // remains, because that incarnation has the same database.
            if !members.iter().any(|m| m.node_id == name && m.raft_id != dead) {
                self.node.check_history_stays(&name).await?;
            }
            program::passing!(warn, node = %name, silent_seconds = after_seconds, "removing a dead member (dead_node_cleanup_seconds)");
            return self.propose_change(vec![MemberStep::Remove(dead)], Vec::new()).await;
        }

        waiting.map_or(Ok(()), Err)
    }

    /// Delays the promotion of each learner that would replace the last member with a complete history.
    ///
    /// Returns the members, with `wants_vote` cleared for those learners, and the reason for the delay. Other
    /// learners, such as a node's new incarnation, get their votes meanwhile.
    async fn defer_replacements(&self, members: &[MemberStatus]) -> (Vec<MemberStatus>, Option<String>) {
        let mut candidates = members.to_vec();
        let mut waiting = None;
        for learner in candidates.iter_mut().filter(|m| !m.voter && m.wants_vote && m.reachable) {
            if let Some(old) = members.iter().find(|old| Some(old.raft_id) == learner.replaces)
                && old.node_id != learner.node_id
                && let Err(why) = self.node.check_history_stays(&old.node_id).await
            {
                learner.wants_vote = false;
                waiting = Some(why);
            }
        }
        (candidates, waiting)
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
        records: Vec<(u64, coordinator_core::machine::members::MemberRecord)>,
    ) -> Result<(), String> {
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
    if config.peers.is_empty() {
        return Vec::new();
    }
    let configured = |m: &MemberStatus| {
        config.peers.iter().any(|p| match &p.id {
            Some(id) => *id == m.node_id,
            // A peer without an id matches the member at its address. If the address is neither this node's nor any
            // member's, the peer matches too, because the member may have moved there.
            None => {
                p.address() == m.address
                    || p.address() != config.address()
                        && members.iter().all(|other| other.address != p.address())
            }
        })
    };
    checks::forgotten(members, configured, FORGOTTEN_AFTER_MS)
}

/// The warning about a forgotten voter, with the command that removes it.
pub fn forgotten_text(member: &MemberStatus) -> String {
    format!(
        "{} is still a voter, but it is unreachable and this node's config does not name it: it still counts toward the quorum, and only a quorum can remove it. If it is not coming back: coordinator members remove {}",
        member.node_id, member.node_id
    )
}
