//! What a running node does when its log is *lost*, that is, damaged or removed. Names and messages that speak of
//! damage cover both cases.
//!
//! The node stops voting if the leader permits it ([`coordinator_core::replica::Release`]). Otherwise it keeps voting,
//! and gives the operator an instruction. All of this runs on the owner thread, as methods of `Driver`.
//!
//! Invariant: only this module writes that instruction. The text names nodes by id, so it is the same on every node,
//! and the monitor, `doctor` and the recovery daemon quote it. Two different instructions could make an operator
//! restart two nodes at once.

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

/// The message of a node that has stopped because its log is lost. It says how to bring the node back.
pub fn damaged_log_message(damage: &str, address: &str) -> String {
    format!(
        "{damage}; the node does not vote or serve. If that is so on a majority, copy every data directory and see `coordinator recover-quorum --help`. Otherwise, to bring it back as a new member, with its log kept in quarantine: holdfast node rejoin {address}"
    )
}

impl<O: OlderEntries> Driver<O> {
    /// Finds out from the checks of the log whether it is lost, and tells the replica. Logs each change.
    pub(super) fn update_damage(&mut self, state: &mut DriverState) {
        let damage = self.fitness.writer.disk.lock().loss().map(|loss| loss.detail);
        match (&state.damage, &damage) {
            (None, Some(why)) => {
                state.damaged_at = Some(Instant::now());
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
        state.damage = damage;
    }

    /// Drops the leader's appends for [`LOSS_REPORT_DELAY`] after the loss was found, so that this node does not
    /// acknowledge them. Until the leader knows of the loss, it would count acknowledged entries as safely stored. The
    /// leader sends dropped entries again.
    pub(super) fn withhold_acknowledgements(&self, messages: &mut Vec<Message>, state: &DriverState) {
        if state.damage.is_some() && state.damaged_at.is_some_and(|at| at.elapsed() < LOSS_REPORT_DELAY) {
            messages.retain(|message| message.get_msg_type() != MessageType::MsgAppend);
        }
    }

    /// Stops Raft on this node if its log is lost and the leader has permitted it to stop voting. Returns whether it
    /// did. The node is then failed, as it would be after a restart with this log.
    pub(super) fn stops_for_damage(&self, state: &DriverState) -> bool {
        let Some(damage) = state.damage.as_deref() else { return false };
        if !self.replica.is_released() {
            return false;
        }

        program::diagnosed!("log_damaged", error, "the other voters form a quorum: this node stops voting");
        (self.fail)(damaged_log_message(damage, &self.addresses_argument(&[self.raft_id])));
        true
    }

    /// Notes why the node still votes with a lost log, and logs each new instruction.
    pub(super) fn explain_damage(&self, state: &mut DriverState) {
        // The replica names an obstacle only while it still votes with a lost log.
        let explained = match (&state.damage, self.replica.release_obstacle()) {
            (Some(damage), Some(obstacle)) => Some(self.describe_lost_log(damage, obstacle, state)),
            _ => None,
        };

        if explained != state.lost_log
            && let Some(LostLog { detail: why, instruction: Some(_) }) = &explained
        {
            program::diagnosed!(
                "log_damaged",
                error,
                why,
                "this node's log is lost, and the cluster needs its vote"
            );
        }
        state.lost_log = explained;
    }

    fn describe_lost_log(&self, damage: &str, obstacle: ReleaseObstacle, state: &DriverState) -> LostLog {
        let Some(step) = self.operator_step(obstacle) else {
            let detail = format!("{damage}. The node is asking the leader whether it may stop voting");
            return LostLog { detail, instruction: None };
        };

        let instruction = format!(
            "{BACK_UP_FIRST}: `coordinator backup --coordinators {} --out holdfast-rescue.tar`. Then {step}.",
            self.addresses_argument(&self.backup_sources(state))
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
    fn backup_sources(&self, state: &DriverState) -> Vec<u64> {
        let mut voters = state.sets.voters.clone();
        voters.retain(|id| self.answers(*id));
        voters.sort_by_key(|id| (self.has_lost_log(*id, state), *id));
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
