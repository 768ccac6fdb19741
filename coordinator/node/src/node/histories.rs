//! Which members hold the whole history of finished tasks.
//!
//! The log and the snapshots hold only the tasks that are in memory. Older tasks exist only in the members'
//! databases, so a member that has caught up with the log may still lack them. A history is *whole* if it lacks no
//! finished task. A *gap* is any reason why a node can't be relied on to have a whole history.
//!
//! Invariant: a node leaves the cluster only while a remaining member has a whole history.

use super::Node;
use api::cluster::PartHealth;
use api::history::{HistoryState, HistoryStatus};
use coordinator_core::members::MemberStatus;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a peer may take to report on its database.
const REPORT_LIMIT: Duration = Duration::from_secs(1);

/// Reads this node's `/api/health/db`; returns none once the node's services have ended.
pub(super) type DatabaseHealth = Box<dyn Fn() -> Option<PartHealth> + Send + Sync>;

/// Why a node can't be relied on to have a whole history. Its text follows the node's name in a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryGap {
    /// The node did not report on its database.
    Unreported,
    /// Its database is damaged, behind or closed.
    Unavailable,
    /// Its database works, but lacks finished tasks.
    Incomplete(HistoryStatus),
}

impl HistoryGap {
    /// The gap of a database; none if it is healthy and whole.
    pub fn new(is_healthy: bool, history: HistoryStatus) -> Option<HistoryGap> {
        if !is_healthy {
            return Some(HistoryGap::Unavailable);
        }
        (!history.is_whole()).then_some(HistoryGap::Incomplete(history))
    }

    /// The gap according to a node's `/api/health/db`, if it answered.
    pub fn of(database: Option<&PartHealth>) -> Option<HistoryGap> {
        let Some(database) = database else { return Some(HistoryGap::Unreported) };
        // Check `needs_rebuild` too, because a database on a full disk stays `healthy` while it drops rows.
        let is_stale = database.details.get("needs_rebuild").is_some_and(|needs| needs == true);
        HistoryGap::new(database.healthy && !is_stale, HistoryStatus::of(database))
    }

    /// Whether the gap is shrinking: the node is copying what it lacks, so waiting helps.
    pub fn is_closing(&self) -> bool {
        matches!(self, HistoryGap::Incomplete(history)
            if matches!(history.state, HistoryState::Filling | HistoryState::Migrating))
    }

    /// The description without the counts, which change while a node copies its history.
    fn summary(&self) -> &'static str {
        match self {
            HistoryGap::Unreported => "does not respond",
            HistoryGap::Unavailable => "has no working database",
            HistoryGap::Incomplete(_) if self.is_closing() => "is still copying its history",
            HistoryGap::Incomplete(_) => "lacks part of its history",
        }
    }
}

impl std::fmt::Display for HistoryGap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            HistoryGap::Incomplete(history) => write!(f, "{} ({})", self.summary(), history.detail),
            _ => f.write_str(self.summary()),
        }
    }
}

/// Returns a gap if a peer is so far behind that it needs a snapshot. `first_index` is where this node's log begins.
///
/// A snapshot skips entries, and the peer's database will lack the tasks that left memory in those entries. The peer
/// itself reports no gap until it has installed the snapshot.
fn gap_from_pending_snapshot(database: &PartHealth, first_index: u64) -> Option<HistoryGap> {
    let number = |name| database.details.get(name)?.as_u64();
    // The peer has applied the entries that its database has written, and those that the database has yet to write.
    let peer_applied_index = number("applied_index")? + number("lag_entries")?;
    let next_needed_index = peer_applied_index + 1;
    if next_needed_index >= first_index {
        return None;
    }
    Some(HistoryGap::Incomplete(HistoryStatus::new(HistoryState::Filling, "it waits for a snapshot")))
}

impl Node {
    /// Tells the node how to read the health of its own database.
    pub fn set_database_health(&self, read: impl Fn() -> Option<PartHealth> + Send + Sync + 'static) {
        let _ = self.shared.database_health.set(Box::new(read));
    }

    /// This node's gap, or `None` if its history is whole.
    pub fn history_gap(&self) -> Option<HistoryGap> {
        HistoryGap::of(self.shared.database_health.get().and_then(|read| read()).as_ref())
    }

    /// The peers that have a whole history, the quickest to answer first.
    pub async fn whole_peers(&self) -> Vec<MemberStatus> {
        let requests = self.ask_for_gaps(self.member_standings().into_iter().filter(|member| !member.own));
        let answers = requests.join_all().await;
        answers.into_iter().filter(|(_, gap)| gap.is_none()).map(|(peer, _)| peer).collect()
    }

    /// Fails unless a member other than `leaving` has a whole history. The error says what an operator can do.
    pub(crate) async fn check_history_stays(&self, leaving: &str) -> Result<(), String> {
        let mut requests =
            self.ask_for_gaps(self.member_standings().into_iter().filter(|m| m.node_id != leaving));
        let mut gaps = Vec::new();
        while let Some(Ok((member, gap))) = requests.join_next().await {
            match gap {
                Some(gap) => gaps.push((member, gap)),
                // One whole history is enough.
                None => return Ok(()),
            }
        }

        gaps.sort_by(|a, b| a.0.node_id.cmp(&b.0.node_id));
        Err(self.explain_last_history(leaving, &gaps))
    }

    /// The message that `leaving` can't go. It lists the remaining members' gaps, and says what an operator can do.
    fn explain_last_history(&self, leaving: &str, gaps: &[(MemberStatus, HistoryGap)]) -> String {
        let way_out = match gaps.iter().find(|(_, gap)| matches!(gap, HistoryGap::Incomplete(_))) {
            Some((member, _)) => format!(
                "Keep {leaving} running until the copy ends, or give up the missing tasks with `holdfast node accept-loss {}`",
                self.address_word(&member.address)
            ),
            None => "Repair one of them first (`holdfast doctor` says how), and wait for its copy".to_owned(),
        };
        let summaries: Vec<_> =
            gaps.iter().map(|(m, gap)| format!("{} {}", m.node_id, gap.summary())).collect();
        format!(
            "without {leaving}, no member would have the whole history of finished tasks: {}. {way_out}",
            summaries.join(", ")
        )
    }

    /// Asks all of these members at once. Each task returns one member with its gap, if it has one.
    fn ask_for_gaps(
        &self,
        members: impl Iterator<Item = MemberStatus>,
    ) -> JoinSet<(MemberStatus, Option<HistoryGap>)> {
        let mut requests = JoinSet::new();
        for member in members {
            let node = self.clone();
            requests.spawn(async move {
                let gap = node.gap_of(&member).await;
                (member, gap)
            });
        }
        requests
    }

    /// A member's gap, or `None` if its history is whole.
    async fn gap_of(&self, member: &MemberStatus) -> Option<HistoryGap> {
        if member.own {
            return self.history_gap();
        }

        let first_index = self.view().first_index;
        let Some(database) = self.fetch_database_health(member).await else {
            return Some(HistoryGap::Unreported);
        };
        HistoryGap::of(Some(&database)).or_else(|| gap_from_pending_snapshot(&database, first_index))
    }

    /// Asks a peer for the health of its database. Returns `None` if the peer does not answer in time.
    async fn fetch_database_health(&self, peer: &MemberStatus) -> Option<PartHealth> {
        let transport = self.transport()?;
        if !peer.reachable {
            return None;
        }

        let report = transport.http().get(&peer.address, "/api/health/db");
        tokio::time::timeout(REPORT_LIMIT, report).await.ok()?.ok()
    }
}
