//! PURE. The rules for adding, promoting, replacing and removing members.
//!
//! A voter is *following* if it answers the leader, has an undamaged log and is nearly caught up. It is *healthy* if
//! it can also persist entries, which it can't while its disk is full, failing or stalled.
//!
//! Most rules require a quorum of healthy voters. A promotion requires only a quorum of following voters, or else a
//! node whose disk is too small could not be replaced. That is safe because the promoted learner is healthy itself, so
//! a promotion never lowers the number of healthy voters.
//!
//! Each refusal includes the numbers, so that an operator can see what to repair first.
//!
//! A *spare* is a learner that gets a vote only when it replaces a voter. `MemberStatus::own` marks this node.

use super::MemberStatus;
use api::cluster::{CAUGHT_UP_ENTRIES, CanLose};
use api::name;

/// A voter whose log is further behind than this is not healthy.
pub const MAX_LAG_ENTRIES: u64 = 1000;
/// A voter that has been silent for longer than this is not healthy.
pub const MAX_SILENCE_MS: u64 = 3000;
/// How long the old incarnation of a node must have been silent before a new one may join.
pub const OLD_VOTER_SILENCE_MS: u64 = 10_000;
pub const MAX_VOTERS: usize = 7;
/// Voters and learners at most.
pub const MAX_MEMBERS: usize = 16;

/// How many of `voters` must agree.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Why a member is not healthy, or `None` if it is.
pub fn why_unhealthy(member: &MemberStatus) -> Option<String> {
    why_not_following(member).or_else(|| match member {
        MemberStatus { damaged: true, .. } => Some("has a damaged log".into()),
        MemberStatus { cannot_persist: true, .. } => Some("can't persist writes".into()),
        _ => None,
    })
}

/// Why a member is not following, or `None` if it is.
fn why_not_following(member: &MemberStatus) -> Option<String> {
    if member.own {
        return None;
    }
    if !member.reachable {
        return Some("is unreachable".into());
    }
    if member.silent_ms > MAX_SILENCE_MS {
        return Some(format!("has not responded for {} ms", member.silent_ms));
    }
    if member.damaged {
        return Some("has a damaged log".into());
    }
    match member.lag_entries {
        None => Some("has not reported its log yet".into()),
        Some(lag) if lag > MAX_LAG_ENTRIES => Some(format!("is {lag} entries behind")),
        Some(_) => None,
    }
}

/// May `node`, whose log is damaged, stop voting? Only while the other voters form a quorum of healthy ones.
pub fn may_stop_voting(voters: &[u64], node: u64, is_healthy: impl Fn(u64) -> bool) -> bool {
    let others = voters.iter().filter(|voter| **voter != node && is_healthy(**voter)).count();
    others >= quorum(voters.len())
}

fn voters(members: &[MemberStatus]) -> impl Iterator<Item = &MemberStatus> {
    members.iter().filter(|m| m.voter)
}

/// The voters that count towards a quorum, and why the others don't.
struct VoterTally<'a> {
    /// The node ids of the voters that count.
    counted: Vec<&'a str>,
    /// A phrase for each other voter, such as "n2 is unreachable".
    not_counted: Vec<String>,
}

impl VoterTally<'_> {
    fn count(&self) -> usize {
        self.counted.len()
    }

    /// Lists both kinds of voter, for a message.
    fn describe(&self) -> String {
        let names = if self.counted.is_empty() { "none".to_owned() } else { self.counted.join(", ") };
        if self.not_counted.is_empty() {
            return names;
        }
        format!("{names}; not counted: {}", self.not_counted.join(", "))
    }
}

/// Tallies the voters, except those whose Raft ids are in `left_out`. A voter counts if `why_not` has no objection.
fn tally_voters<'a>(
    members: &'a [MemberStatus],
    left_out: &[u64],
    why_not: fn(&MemberStatus) -> Option<String>,
) -> VoterTally<'a> {
    let mut tally = VoterTally { counted: Vec::new(), not_counted: Vec::new() };
    for voter in voters(members).filter(|v| !left_out.contains(&v.raft_id)) {
        match why_not(voter) {
            None => tally.counted.push(voter.node_id.as_str()),
            Some(why) => tally.not_counted.push(format!("{} {why}", voter.node_id)),
        }
    }
    tally
}

/// Why a node with this id, incarnation and address can't be a member. The values come from the joining node, and
/// must pass the same checks as values in a config file.
pub fn fault_of_member(node_id: &str, incarnation: &str, address: &str) -> Option<String> {
    let shown = |text: &str| text.chars().take(80).flat_map(char::escape_debug).collect::<String>();
    name::fault_of_node_id(node_id)
        .map(|why| format!("`node_id` is `{}`: {why}", shown(node_id)))
        .or_else(|| {
            name::fault(incarnation, name::MAX_NODE_ID_BYTES).map(|why| format!("`incarnation` {why}"))
        })
        .or_else(|| {
            name::fault_of_address(address).map(|why| format!("`address` is `{}`: {why}", shown(address)))
        })
}

/// Does the cluster keep its quorum without `node`? None if that is not a member.
pub fn can_lose(members: &[MemberStatus], node: &str) -> Option<CanLose> {
    let verdict = |can_lose, why| Some(CanLose { node: node.to_owned(), can_lose, why });
    // While a node is being replaced, it has two incarnations. The one that votes is the one that matters.
    let member = members.iter().filter(|m| m.node_id == node).max_by_key(|m| m.voter)?;
    if !member.voter {
        return verdict(true, format!("{node} is a learner and has no vote"));
    }

    let count = voters(members).count();
    let healthy = tally_voters(members, &[member.raft_id], why_unhealthy);
    let needed = quorum(count);
    let why = format!(
        "without {node}, {} of {count} voters are up and caught up ({}); a quorum is {needed}",
        healthy.count(),
        healthy.describe()
    );
    verdict(healthy.count() >= needed, why)
}

/// Checks that `node` may be removed. Returns the Raft ids of all its incarnations, which are removed together.
pub fn may_remove(members: &[MemberStatus], node: &str) -> Result<Vec<u64>, String> {
    let ids: Vec<u64> = members.iter().filter(|m| m.node_id == node).map(|m| m.raft_id).collect();
    if !voters(members).any(|v| v.node_id == node) {
        return Ok(ids);
    }
    let remaining = voters(members).filter(|v| v.node_id != node).count();
    if remaining == 0 {
        return Err(format!("{node} is the only voter; a cluster needs one"));
    }

    let healthy = tally_voters(members, &ids, why_unhealthy);
    let needed = quorum(remaining);
    if healthy.count() < needed {
        return Err(format!(
            "of the {remaining} remaining voters, {} are up and caught up ({}), but a quorum is {needed}: bring the others back first, or add a member",
            healthy.count(),
            healthy.describe()
        ));
    }
    Ok(ids)
}

/// Whether the learner `spare` may take the vote of `voter`. Returns the spare.
pub fn may_replace<'a>(
    members: &'a [MemberStatus],
    voter: &str,
    spare: &str,
) -> Result<&'a MemberStatus, String> {
    let old = voters(members).find(|m| m.node_id == voter).ok_or(format!("`{voter}` is not a voter"))?;
    if members.iter().any(|m| m.node_id == voter && (m.own || m.reachable)) {
        return Err(format!("{voter} responds, and only an unreachable voter is replaced"));
    }

    // The spare must be a learner that is not about to get some other vote.
    let is_free = |m: &&MemberStatus| !m.voter && (!m.wants_vote || m.replaces == Some(old.raft_id));
    let new = members.iter().filter(is_free).find(|m| m.node_id == spare);
    let new = new.ok_or(format!("`{spare}` is not a spare: add it with `holdfast members add --learner`"))?;
    if let Some(other) = members.iter().find(|m| m.replaces == Some(old.raft_id) && !m.voter && *m != new) {
        return Err(format!("{} is already taking the place of {voter}", other.node_id));
    }
    match why_unhealthy(new) {
        None => Ok(new),
        Some(why) => Err(format!("the spare {spare} {why}")),
    }
}

/// What is to be done with a node that asks to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Join {
    /// It is a member already.
    Member,
    /// Take it in as a learner.
    Learner {
        /// The voter with the same node id, which the new learner replaces once it has caught up.
        replaces: Option<u64>,
        /// A learner with the same node id, which is removed.
        drops: Option<u64>,
    },
}

/// A node that may not join now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotTaken {
    /// Why, and what to do.
    pub why: String,
    /// Whether waiting may help.
    pub later: bool,
}

/// Whether the old incarnation may still be a working node, which a new incarnation must not displace. This is so
/// if it responded recently, unless it reported a damaged log and is unreachable: such a node must be replaced
/// anyway.
fn may_be_alive(old: &MemberStatus) -> bool {
    old.silent_ms < OLD_VOTER_SILENCE_MS && (old.reachable || !old.damaged)
}

/// May the incarnation `raft_id` of `node_id` join?
pub fn may_join(members: &[MemberStatus], node_id: &str, raft_id: u64) -> Result<Join, NotTaken> {
    if members.iter().any(|m| m.raft_id == raft_id) {
        return Ok(Join::Member);
    }

    // An older incarnation of the node gives way, unless it may still be running.
    let mut replaces = None;
    let mut drops = None;
    for old in members.iter().filter(|m| m.node_id == node_id) {
        if old.own || may_be_alive(old) {
            return Err(NotTaken {
                why: format!(
                    "another process of node {node_id} responded {} s ago: two nodes have the same node_id, or this node has just lost its disk; it can join once the other process has not responded for {} s",
                    if old.own { 0 } else { old.silent_ms / 1000 },
                    OLD_VOTER_SILENCE_MS / 1000
                ),
                later: true,
            });
        }
        if old.voter {
            replaces = Some(old.raft_id);
        } else {
            drops = Some(old.raft_id);
        }
    }

    if members.len() >= MAX_MEMBERS && drops.is_none() {
        return Err(NotTaken {
            why: format!("the cluster has {} members; the limit is {MAX_MEMBERS}", members.len()),
            later: false,
        });
    }
    Ok(Join::Learner { replaces, drops })
}

/// The next step towards making a learner a voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Promotion {
    /// Make the learner with this Raft id a voter.
    Vote(u64),
    /// Make `new` a voter and remove `old`, in one membership change.
    Replace { new: u64, old: u64 },
    /// The learner replaces the leader itself, so leadership must be transferred first.
    MoveLeadership,
}

/// Finds the first healthy, caught-up learner that wants a vote, and returns its promotion or the reason why it
/// must wait. Returns `None` if there is no such learner.
pub fn next_promotion(members: &[MemberStatus]) -> Option<Result<Promotion, String>> {
    let ready = |m: &&MemberStatus| {
        !m.voter
            && m.wants_vote
            && why_unhealthy(m).is_none()
            && m.lag_entries.is_some_and(|lag| lag <= CAUGHT_UP_ENTRIES)
    };
    let learner = members.iter().find(ready)?;

    let replaced = learner.replaces.and_then(|id| voters(members).find(|v| v.raft_id == id));
    Some(match replaced {
        Some(old) => promote_in_place_of(members, learner, old),
        None => promote_as_additional_voter(members, learner),
    })
}

/// Checks that `learner` may take the vote of `old`. The number of voters, and so the quorum, stays the same.
fn promote_in_place_of(
    members: &[MemberStatus],
    learner: &MemberStatus,
    old: &MemberStatus,
) -> Result<Promotion, String> {
    if old.node_id == learner.node_id && may_be_alive(old) {
        return Err(format!(
            "{} has caught up, but its old incarnation responded {} ms ago",
            learner.node_id, old.silent_ms
        ));
    }
    if old.own {
        return Ok(Promotion::MoveLeadership);
    }

    let count = voters(members).count();
    let following = tally_voters(members, &[old.raft_id], why_not_following);
    let following_after = following.count() + 1;
    if following_after < quorum(count) {
        return Err(format!(
            "{} has caught up, but with it only {following_after} of {count} voters would be healthy ({})",
            learner.node_id,
            following.describe()
        ));
    }
    Ok(Promotion::Replace { new: learner.raft_id, old: old.raft_id })
}

/// Checks that `learner` may become one more voter, which may raise the quorum.
fn promote_as_additional_voter(
    members: &[MemberStatus],
    learner: &MemberStatus,
) -> Result<Promotion, String> {
    let count = voters(members).count();
    if count >= MAX_VOTERS {
        return Err(format!(
            "{} remains a learner: the cluster has {count} voters, and the limit is {MAX_VOTERS}",
            learner.node_id
        ));
    }

    let count_after = count + 1;
    let following = tally_voters(members, &[], why_not_following);
    let following_after = following.count() + 1;
    if following_after < quorum(count_after) {
        return Err(format!(
            "{} has caught up, but with it only {following_after} of {count_after} voters would be healthy ({})",
            learner.node_id,
            following.describe()
        ));
    }
    Ok(Promotion::Vote(learner.raft_id))
}

/// The first member that has been silent for `after_ms` and may be removed without an operator.
pub fn dead_member(members: &[MemberStatus], after_ms: u64) -> Option<u64> {
    let is_dead = |m: &MemberStatus| !m.own && !m.reachable && m.silent_ms >= after_ms;
    let member = members.iter().find(|m| is_dead(m) && may_remove_automatically(members, m))?;
    Some(member.raft_id)
}

/// A learner may always be removed. A voter may be removed only if no learner is replacing it, and if more than a
/// quorum of the remaining voters are healthy: the cluster must be able to lose another voter right afterwards.
fn may_remove_automatically(members: &[MemberStatus], member: &MemberStatus) -> bool {
    if !member.voter {
        return true;
    }
    let is_being_replaced = members.iter().any(|m| m.replaces == Some(member.raft_id));
    let remaining = voters(members).count() - 1;
    let healthy = tally_voters(members, &[member.raft_id], why_unhealthy);
    !is_being_replaced && remaining > 0 && healthy.count() > quorum(remaining)
}

/// Returns the voters that have been silent for `after_ms` and are missing from this node's config. An operator has
/// probably stopped them and deleted them from the config, but they still count towards the size of the quorum.
pub fn forgotten(
    members: &[MemberStatus],
    configured: impl Fn(&MemberStatus) -> bool,
    after_ms: u64,
) -> Vec<&MemberStatus> {
    // A silence of `u64::MAX` does not count. It means that this node is not taking part in Raft, so it has no
    // connections and can't tell who stopped responding.
    let is_silent = |m: &MemberStatus| m.silent_ms >= after_ms && m.silent_ms < u64::MAX;
    let is_forgotten = |m: &&MemberStatus| !m.own && !m.reachable && is_silent(m) && !configured(m);
    voters(members).filter(is_forgotten).collect()
}
