//! A log that is damaged or was removed: the node stops voting if it may
//! ([`coordinator_core::replica::Release`]), and says what it waits for if it may not.

use super::driver::{Driver, Waiting};
use super::publish::Publisher;
use coordinator_core::replica::{OlderEntries, ReleaseObstacle};

/// What a node says that a damaged log keeps out, with the way back.
pub fn kept_out(damage: &str, address: &str) -> String {
    format!(
        "{damage}; the node does not vote or serve. To bring it back as a new member, with its log kept in quarantine: holdfast node rejoin {address}"
    )
}

impl<O: OlderEntries> Driver<O> {
    /// Passes on to the replica what the checks of the log have found.
    pub(super) fn take_damage(&mut self, waiting: &mut Waiting) {
        let damage = self.fitness.writer.disk.lock().loss().map(|loss| loss.detail);
        match (&waiting.damage, &damage) {
            (None, Some(why)) => {
                tracing::error!(
                    why,
                    "this node's log is damaged; asking the leader whether the node may stop voting"
                );
            }
            (Some(_), None) => {
                tracing::warn!("the damaged part of this node's log is gone; the node remains a voter")
            }
            _ => {}
        }
        self.replica.set_damaged(damage.is_some());
        waiting.damage = damage;
    }

    /// Whether the leader has let this node go: from now on it is what it would be after a restart.
    pub(super) fn stops_for_damage(&self, waiting: &Waiting) -> bool {
        let damage = waiting.damage.as_deref().filter(|_| self.replica.is_released());
        if let Some(damage) = damage {
            tracing::error!("the other voters form a quorum: this node stops voting");
            (self.fail)(kept_out(damage, &self.publisher.address_of(self.raft_id)));
        }
        damage.is_some()
    }

    /// Why the node still votes with a damaged log, and what to do first.
    pub(super) fn held_detail(&self, waiting: &Waiting) -> Option<String> {
        let (damage, held) = (waiting.damage.as_deref()?, self.replica.held()?);
        Some(format!("{damage}. {}", advice(held, self.raft_id, &self.publisher)))
    }
}

fn advice(held: ReleaseObstacle, own: u64, names: &Publisher) -> String {
    let name = |id: u64| names.name_of(id).unwrap_or_else(|| format!("member {id}"));
    match held {
        ReleaseObstacle::Asking => "The node is asking the leader whether it may stop voting".into(),
        ReleaseObstacle::Missing(id) => format!(
            "It still votes, because the others have no quorum without it. Bring {} back first; do not restart this node before that",
            name(id)
        ),
        ReleaseObstacle::Restart(id) => format!(
            "It still votes, because other logs are damaged, too. Restart {} first and let it rejoin (holdfast node rejoin {}); then the others, one at a time",
            if id == own { "this node".into() } else { name(id) }, names.address_of(id)
        ),
        ReleaseObstacle::TooFewVoters => "It still votes, because this cluster needs every voter. Do not restart it: take a backup now (coordinator backup), then add members until there are three".into(),
    }
}
