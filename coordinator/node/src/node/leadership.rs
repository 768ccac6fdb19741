//! Transfers leadership, either on request or before this node stops, and tells the peers about a deliberate stop.

use super::Node;
use crate::error::NodeError;
use crate::raft::inbox::Input;
use api::cluster::Role;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How long a node that stops tries to transfer leadership.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(3);

/// How long a successor may take to become the leader.
const TAKE_OVER_LIMIT: Duration = Duration::from_secs(2);

impl Node {
    /// Transfers leadership; succeeds once another node leads, and fails if that takes too long.
    pub async fn transfer(&self, to: Option<&str>) -> Result<(), NodeError> {
        let target = match to {
            None => None,
            Some(name) => Some(self.shared.directory.id_of(name).ok_or(NodeError::NoLeader)?),
        };

        let (reply, begun) = oneshot::channel();
        let asked = self.shared.life.member(|member| member.inbox.send(Input::Transfer(target, reply)));
        asked.ok_or(NodeError::NoLeader)?;
        begun.await.unwrap_or(Err(NodeError::NoLeader))?;

        // The driver has only begun the transfer. It has succeeded once another node leads.
        let mut view = self.watch();
        let local_id = self.node_id().to_owned();
        let other_leads = view.wait_for(|v| v.leader.as_ref().is_some_and(|l| *l != local_id));
        // A containment (see `Node::contain`) may lengthen the election timeouts, so wait longer too.
        let limit =
            TAKE_OVER_LIMIT * self.self_check().containment().map_or(1, |c| c.timer_factor.div_ceil(2));
        match tokio::time::timeout(limit, other_leads).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(NodeError::NoLeader),
            Err(_) => {
                let why = format!("the chosen voter did not become the leader within {} s", limit.as_secs());
                Err(NodeError::NoSuccessor(why))
            }
        }
    }

    /// Tells the peers that this process ends on purpose.
    pub async fn say_goodbye(&self) {
        if let Some(transport) = self.transport() {
            transport.say_goodbye().await;
        }
    }

    /// Transfers leadership if this node leads, and returns whether a transfer succeeded. The node continues as a
    /// follower, so that the commands that it has proposed still get their answers.
    pub async fn hand_over(&self) -> bool {
        let deadline = Instant::now() + HAND_OVER_LIMIT;
        while self.view().role == Role::Leader && self.has_several_voters() {
            match self.transfer(None).await {
                Ok(()) => return true,
                Err(error) if Instant::now() >= deadline => {
                    program::passing!(warn, %error, "no voter took over leadership; the remaining nodes will elect a leader");
                    return false;
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
        false
    }

    fn has_several_voters(&self) -> bool {
        let (voters, _learners) = self.members();
        voters.len() > 1
    }
}
