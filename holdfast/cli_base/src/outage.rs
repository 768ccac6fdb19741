//! Tells the user why a command waits, or has failed, while the cluster has no leader.
//!
//! This module only observes. The command keeps trying for as long as it would anyway, so it outlasts an election.
//! A *roll call* asks every node for its status.
//!
//! If the command fails because a node knows no leader, this module adds the cause to the error. It leaves all other
//! errors alone, including those that leave open whether a change was made. The added text never claims that nothing was
//! done, because earlier requests of the command may have taken effect.

use crate::roll_call::{ANSWER_LIMIT, RollCall};
use crate::{CliError, print};
use api::ErrorCode;
use client::{Client, ClientError};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::SetOnce;

/// How long a command may go without an answer before the nodes are asked for their status. With the default timers, an
/// election is over by then.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a node may take to answer the first roll call. It is short, so that a frozen node does not delay the notice.
const QUICK_LIMIT: Duration = Duration::from_millis(400);

/// The cluster that this process's command talks to.
static CLUSTER: SetOnce<Client> = SetOnce::const_new();

/// Records which cluster to ask during an outage. Only the first call has an effect.
pub fn note_cluster(client: &Client) {
    let _ = CLUSTER.set(client.clone());
}

/// Runs a command that needs a leader, and explains an outage that delays it or makes it fail.
///
/// If `is_quiet` is set, no notice is printed while the command waits.
pub async fn explained(
    command: impl Future<Output = Result<u8, CliError>>,
    is_quiet: bool,
) -> Result<u8, CliError> {
    let notice = async {
        if !is_quiet {
            say_what_is_awaited(CLUSTER.wait().await).await;
        }
        std::future::pending().await
    };
    let mut outcome = tokio::select! {
        biased;
        outcome = command => outcome,
        never = notice => never,
    };

    if let Err(error) = &mut outcome {
        reword(error).await;
    }
    outcome
}

/// Asks every node for its status with a short time limit, and again with the usual limit if none has answered in time.
async fn quick_roll_call(client: &Client) -> RollCall {
    let began = Instant::now();
    let call = RollCall::take(client, QUICK_LIMIT).await;

    // Nodes that missed the short limit may merely be far away.
    if call.answers.is_empty() && began.elapsed() >= QUICK_LIMIT {
        return RollCall::take(client, ANSWER_LIMIT).await;
    }
    call
}

/// Waits until the command has had no answer for [`PATIENCE`]. Returns the time of the last answer, if there was one.
async fn wait_for_silence(client: &Client) -> Option<Instant> {
    tokio::time::sleep(PATIENCE).await;
    loop {
        match client.contact().last_answer {
            Some(at) if at.elapsed() < PATIENCE => tokio::time::sleep_until((at + PATIENCE).into()).await,
            last_answer => return last_answer,
        }
    }
}

/// Waits until the command stalls, and then prints once what it is waiting for, if the nodes' answers show that.
async fn say_what_is_awaited(client: &Client) {
    let last_answer = wait_for_silence(client).await;
    let call = quick_roll_call(client).await;

    // If the command got an answer during the roll call, there is nothing to explain.
    let contact = client.contact();
    if contact.last_answer != last_answer {
        return;
    }

    // A roll call also fails on a slow machine, or through a proxy that does not pass on `/api/status`. So the nodes
    // count as unreachable only if the command's own requests have failed too.
    let reaches_nobody = contact.is_unreachable && last_answer.is_none() && call.answers.is_empty();
    let is_unreachable =
        |(_, error): &(String, ClientError)| matches!(error, ClientError::Unreachable { .. });
    if let Some(outage) = Outage::of(&call) {
        print::say(&format!("Waiting for a leader: {}.", outage.cause()));
    } else if reaches_nobody && call.failures.iter().all(is_unreachable) {
        print::say(&format!("Waiting for a node to respond at {}.", client.addresses().join(", ")));
    }
}

/// If a node has refused a request for lack of a leader, adds the cause that a roll call of all nodes shows.
///
/// The error code is not changed, so neither is the exit code.
async fn reword(error: &mut CliError) {
    let refusal = match error {
        CliError::Client(refusal) => refusal,
        CliError::NotSubmitted { source, .. } => &mut source.source,
        _ => return,
    };
    let ClientError::Problem(problem) = refusal else { return };
    if problem.code != ErrorCode::NoLeader {
        return;
    }

    let Some(client) = CLUSTER.get() else { return };
    if let Some(outage) = Outage::of(&quick_roll_call(client).await) {
        problem.title = "The cluster has no leader".into();
        problem.detail = outage.refusal(&problem.detail);
    }
}

/// The voters of a cluster that has no working leader.
#[derive(Debug)]
pub struct Outage {
    /// The number of voters.
    voters: usize,
    /// The voters that did not answer, and that no answering node can reach.
    down: Vec<String>,
    /// Whether some node reaches a majority.
    is_connected: bool,
}

impl Outage {
    /// The outage that a roll call shows. None if the cluster has a leader and a quorum, or if no member has answered.
    pub fn of(call: &RollCall) -> Option<Outage> {
        let members = call.answers.values().filter(|status| !status.voters.is_empty());
        let newest = members.max_by_key(|status| (status.term, status.applied_index))?;
        let voters = &newest.voters;
        let quorum = voters.len() / 2 + 1;

        let mut up = BTreeSet::new();
        let mut is_connected = false;
        let mut has_leader = false;
        for status in call.answers.values().filter(|status| status.cluster_id == newest.cluster_id) {
            let peers = status.peers.iter().filter(|peer| peer.reachable).map(|peer| &peer.node_id);
            let reached = Vec::from_iter(peers.chain([&status.node_id]).filter(|id| voters.contains(id)));
            is_connected |= reached.len() >= quorum;
            has_leader |= status.current_leader.is_some();
            up.extend(reached);
        }

        // A leader that has just lost its followers still calls itself the leader. So a quorum must be up too.
        if has_leader && up.len() >= quorum {
            return None;
        }
        let down = voters.iter().filter(|id| !up.contains(id)).map(|id| print::name(id)).collect();
        Some(Outage { voters: voters.len(), down, is_connected })
    }

    /// The number of voters that are up.
    fn up(&self) -> usize {
        self.voters - self.down.len()
    }

    /// Whether too few voters are up to form a quorum.
    fn lacks_nodes(&self) -> bool {
        self.up() <= self.voters / 2
    }

    /// Why there is no leader, such as `only 1 of 3 nodes is up`.
    pub fn cause(&self) -> String {
        let verb = if self.up() == 1 { "is" } else { "are" };
        let count = format!("{} of {} nodes {verb} up", self.up(), self.voters);
        if self.lacks_nodes() {
            format!("only {count}")
        } else if self.is_connected {
            format!("{count}, but none has been elected yet")
        } else {
            format!("{count}, but they can't reach each other")
        }
    }

    /// The text of the error, with the cause and what to do.
    ///
    /// Only the node's `answer` can tell what became of the request, so the text quotes it.
    fn refusal(&self, answer: &str) -> String {
        let mut lines = vec![format!("{}. See `holdfast status`.", self.cause())];
        if self.lacks_nodes() {
            lines.push(format!("The cluster has no quorum. Start or reconnect {}.", self.down.join(" and ")));
            lines.push("If they are lost for good, see `holdfast recover-quorum --help`.".into());
        }
        lines.push(format!("The answer to this command's last request: {answer}"));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roll_call::fixture::answers_of;

    fn cause(call: &RollCall) -> Option<String> {
        Outage::of(call).map(|outage| outage.cause())
    }

    #[test]
    fn only_the_node_says_that_nothing_was_done() {
        for up in [&[1][..], &[1, 2]] {
            let outage = Outage::of(&answers_of(up)).unwrap();
            assert!(!outage.refusal("no leader is known").contains("nothing was done"));
            assert!(outage.refusal("nothing was done").ends_with("last request: nothing was done"));
        }
    }

    #[test]
    fn the_cause_says_only_what_the_nodes_show() {
        assert_eq!(cause(&answers_of(&[])), None);
        assert_eq!(cause(&answers_of(&[1])).unwrap(), "only 1 of 3 nodes is up");
        assert_eq!(
            cause(&answers_of(&[1, 2])).unwrap(),
            "2 of 3 nodes are up, but they can't reach each other"
        );

        // A node that only its peers reach, as behind a tunnel, is up too.
        let mut call = answers_of(&[1]);
        call.answers.get_mut("h1:1").unwrap().peers[0].reachable = true;
        assert_eq!(cause(&call).unwrap(), "2 of 3 nodes are up, but none has been elected yet");

        call.answers.get_mut("h1:1").unwrap().current_leader = Some("node-2".into());
        assert_eq!(cause(&call), None);
    }
}
