//! PURE. The rules for adding, promoting, replacing and removing members.
//!
//! The rules count *healthy* voters, which can persist an entry, answer the leader and are nearly caught up. A
//! promotion also counts voters that can't persist. That is safe because a promotion never lowers the number of
//! voters that can, and it is needed to replace a node whose disk is too small. Each refusal includes the numbers,
//! so that an operator can see what to repair first.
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

/// Why a member does not follow the leader's log.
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

/// Splits the voters, except `left_out`, into the names of those without a `fault` and the faults of the others.
fn split_voters<'a>(
    members: &'a [MemberStatus],
    left_out: &[u64],
    fault: fn(&MemberStatus) -> Option<String>,
) -> (Vec<&'a str>, Vec<String>) {
    let mut healthy = Vec::new();
    let mut others = Vec::new();
    for voter in voters(members).filter(|v| !left_out.contains(&v.raft_id)) {
        match fault(voter) {
            None => healthy.push(voter.node_id.as_str()),
            Some(why) => others.push(format!("{} {why}", voter.node_id)),
        }
    }
    (healthy, others)
}

/// Lists the healthy voters and the faults of the others, for a message.
fn describe_voters(healthy: &[&str], others: &[String]) -> String {
    let names = if healthy.is_empty() { "none".to_owned() } else { healthy.join(", ") };
    match others {
        [] => names,
        others => format!("{names}; not counted: {}", others.join(", ")),
    }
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
    let member = members.iter().filter(|m| m.node_id == node).max_by_key(|m| m.voter)?;
    if !member.voter {
        return verdict(true, format!("{node} is a learner and has no vote"));
    }

    let count = voters(members).count();
    let (healthy, others) = split_voters(members, &[member.raft_id], why_unhealthy);
    let needed = quorum(count);
    let why = format!(
        "without {node}, {} of {count} voters are up and caught up ({}); a quorum is {needed}",
        healthy.len(),
        describe_voters(&healthy, &others)
    );
    verdict(healthy.len() >= needed, why)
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

    let (healthy, others) = split_voters(members, &ids, why_unhealthy);
    let needed = quorum(remaining);
    if healthy.len() < needed {
        return Err(format!(
            "of the {remaining} remaining voters, {} are up and caught up ({}), but a quorum is {needed}: bring the others back first, or add a member",
            healthy.len(),
            describe_voters(&healthy, &others)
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
    let count = voters(members).count();

    // A replacement leaves the number of voters as it is.
    let old = learner.replaces.and_then(|id| voters(members).find(|v| v.raft_id == id));
    if let Some(old) = old {
        if old.node_id == learner.node_id && may_be_alive(old) {
            return Some(Err(format!(
                "{} has caught up, but its old incarnation responded {} ms ago",
                learner.node_id, old.silent_ms
            )));
        }
        if old.own {
            return Some(Ok(Promotion::MoveLeadership));
        }
        let (healthy, others) = split_voters(members, &[old.raft_id], why_not_following);
        if healthy.len() + 1 < quorum(count) {
            return Some(Err(format!(
                "{} has caught up, but with it only {} of {count} voters would be healthy ({})",
                learner.node_id,
                healthy.len() + 1,
                describe_voters(&healthy, &others)
            )));
        }
        return Some(Ok(Promotion::Replace { new: learner.raft_id, old: old.raft_id }));
    }

    // An additional voter may raise the quorum.
    if count >= MAX_VOTERS {
        return Some(Err(format!(
            "{} remains a learner: the cluster has {count} voters, and the limit is {MAX_VOTERS}",
            learner.node_id
        )));
    }
    let (healthy, others) = split_voters(members, &[], why_not_following);
    let after = count + 1;
    let healthy_after = healthy.len() + 1;
    if healthy_after < quorum(after) {
        return Some(Err(format!(
            "{} has caught up, but with it only {healthy_after} of {after} voters would be healthy ({})",
            learner.node_id,
            describe_voters(&healthy, &others)
        )));
    }
    Some(Ok(Promotion::Vote(learner.raft_id)))
}

/// The first member that has been silent for `after_ms` and may be removed without an operator.
///
/// A learner may always be removed. A voter is removed only if no learner is replacing it, and if more than a
/// quorum of the remaining voters are healthy: the cluster must be able to lose another voter right afterwards.
pub fn dead_member(members: &[MemberStatus], after_ms: u64) -> Option<u64> {
    let dead = |m: &&MemberStatus| !m.own && !m.reachable && m.silent_ms >= after_ms;
    members.iter().filter(dead).find_map(|member| {
        let is_being_replaced = members.iter().any(|m| m.replaces == Some(member.raft_id));
        if !member.voter {
            return Some(member.raft_id);
        }
        let remaining = voters(members).count() - 1;
        let (healthy, _) = split_voters(members, &[member.raft_id], why_unhealthy);
        (remaining > 0 && !is_being_replaced && healthy.len() > quorum(remaining)).then_some(member.raft_id)
    })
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
