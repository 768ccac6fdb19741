//! Handles a *lost* log, that is, one that is damaged or was removed. The node stops voting if the leader permits it
//! ([`coordinator_core::replica::Release`]). Otherwise it keeps voting, and gives the operator an instruction.
//!
//! Invariant: only this module writes that instruction. The text names nodes by id, so it is the same on every node,
//! and the monitor, `doctor` and the recovery daemon quote it. Two different instructions could make an operator
//! restart two nodes at once.
//!
//! The `Driver` is the thread that runs Raft, and `DriverState` is the state that it keeps between its turns.

mod durability;

pub(crate) use durability::Durability;

use super::driver::{Driver, DriverState};
use api::service::BACK_UP_FIRST;
use coordinator_core::replica::{OlderEntries, ReleaseObstacle};
use raft::eraftpb::{Message, MessageType};
use std::time::{Duration, Instant};

/// How long this node's status messages (pulses) may take to tell the leader of a lost log.
const LOSS_REPORT_DELAY: Duration = Duration::from_millis(250);

/// Why a node still votes with a lost log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostLog {
    /// The full text of the node's `role_detail`.
    pub detail: String,
    /// What an operator should do. `None` while the node is still asking the leader whether it may stop voting.
    pub instruction: Option<String>,
}

/// The message of a node that has stopped because its log is damaged. It says how to bring the node back.
pub fn damaged_log_message(damage: &str, address: &str) -> String {
    format!(
        "{damage}; the node does not vote or serve. If that is so on a majority, copy every data directory and see `coordinator recover-quorum --help`. Otherwise, to bring it back as a new member, with its log kept in quarantine: holdfast node rejoin {address}"
    )
}

impl<O: OlderEntries> Driver<O> {
    /// Passes on to the replica what the checks of the log have found.
    pub(super) fn take_damage(&mut self, waiting: &mut DriverState) {
        let damage = self.fitness.writer.disk.lock().loss().map(|loss| loss.detail);
        match (&waiting.damage, &damage) {
            (None, Some(why)) => {
                waiting.damaged_at = Some(Instant::now());
                program::diagnosed!(
                    "log_damaged",
                    error,
                    why,
                    "this node's log is damaged; asking the leader whether the node may stop voting"
                );
            }
            (Some(_), None) => {
                program::passing!(
                    warn,
                    "the damaged part of this node's log is gone; the node remains a voter"
                )
            }
            _ => {}
        }
        self.replica.set_damaged(damage.is_some());
        waiting.damage = damage;
    }

    /// Drops the leader's appends for [`LOSS_REPORT_DELAY`] after damage was found. Until the leader knows that this
    /// log is lost, it would count the acknowledged entries as safely stored. The leader sends dropped entries again.
    pub(super) fn withhold_acknowledgements(&self, messages: &mut Vec<Message>, waiting: &DriverState) {
        if waiting.damage.is_some() && waiting.damaged_at.is_some_and(|at| at.elapsed() < LOSS_REPORT_DELAY) {
            messages.retain(|message| message.get_msg_type() != MessageType::MsgAppend);
        }
    }

    /// Stops Raft on this node if its log is lost and the leader has permitted it to stop voting. Returns whether it
    /// did. The node is then failed, as it would be after a restart with this log.
    pub(super) fn stops_for_damage(&self, waiting: &DriverState) -> bool {
        let Some(damage) = waiting.damage.as_deref() else { return false };
        if !self.replica.is_released() {
            return false;
        }

        program::diagnosed!("log_damaged", error, "the other voters form a quorum: this node stops voting");
        (self.fail)(damaged_log_message(damage, &self.addresses_argument(&[self.raft_id])));
        true
    }

    /// Notes why the node still votes with a damaged log, and logs each new instruction.
    pub(super) fn explain_damage(&self, waiting: &mut DriverState) {
        let still_voting = waiting.damage.as_ref().zip(self.replica.release_obstacle());
        let explained =
            still_voting.map(|(damage, obstacle)| self.describe_lost_log(damage, obstacle, waiting));

        if explained != waiting.lost_log
            && let Some(LostLog { detail: why, instruction: Some(_) }) = &explained
        {
            program::diagnosed!(
                "log_damaged",
                error,
                why,
                "this node's log is lost, and the cluster needs its vote"
            );
        }
        waiting.lost_log = explained;
    }

    fn describe_lost_log(&self, damage: &str, obstacle: ReleaseObstacle, waiting: &DriverState) -> LostLog {
        let Some(step) = self.operator_step(obstacle) else {
            let detail = format!("{damage}. The node is asking the leader whether it may stop voting");
            return LostLog { detail, instruction: None };
        };

        let instruction = format!(
            "{BACK_UP_FIRST}: `coordinator backup --coordinators {} --out holdfast-rescue.tar`. Then {step}.",
            self.addresses_argument(&self.backup_sources(waiting))
        );
        let detail = format!(
            "{damage}. The node still votes, because the sound voters are no majority. {instruction}"
        );
        LostLog { detail, instruction: Some(instruction) }
    }

    /// What the operator should do after taking a backup. `None` while the node is still asking the leader.
    fn operator_step(&self, obstacle: ReleaseObstacle) -> Option<String> {
        let rejoin = |id| {
            format!("if its role is failed, run `holdfast node rejoin {}`", self.addresses_argument(&[id]))
        };
        Some(match obstacle {
            ReleaseObstacle::Asking => return None,
            ReleaseObstacle::Missing(id) => format!(
                "bring {} back; {}. Leave the other nodes running until it votes again",
                self.name(id),
                rejoin(id)
            ),
            ReleaseObstacle::Restart(id) => format!(
                "restart {}; {}. Leave the other nodes running until it votes again",
                self.name(id),
                rejoin(id)
            ),
            ReleaseObstacle::TooFewVoters => {
                "add members until there are three (see `holdfast members add --help`). Leave every node running until they vote".into()
            }
        })
    }

    /// The voters that answer, those with intact logs first.
    fn backup_sources(&self, waiting: &DriverState) -> Vec<u64> {
        let mut voters = waiting.sets.voters.clone();
        voters.retain(|id| self.answers(*id));
        voters.sort_by_key(|id| (self.has_lost_log(*id, waiting), *id));
        voters
    }

    fn name(&self, raft_id: u64) -> String {
        self.publisher.name_of(raft_id).unwrap_or_else(|| format!("member {raft_id}"))
    }

    /// The addresses of these members, as one word of a command line.
    fn addresses_argument(&self, members: &[u64]) -> String {
        let scheme = if self.limits.uses_tls { "https://" } else { "" };
        let urls: Vec<_> =
            members.iter().map(|id| format!("{scheme}{}", self.publisher.address_of(*id))).collect();
        program::shell_word(&urls.join(","))
    }
}
