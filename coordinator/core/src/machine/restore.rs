//! Prepares the state from a backup for use in a new cluster.
//!
//! The old cluster's workers may still be running tasks, and its named leases may still be held. The new cluster
//! honours neither:
//!
//! - Every lease ends. Its task is queued again, which costs no retry.
//! - Runs continue without their clients, and workers must register again.
//! - Fencing tokens and run numbers skip those that the old cluster may have issued since the backup.
//!
//! The new cluster starts in maintenance, and assigns nothing until an operator turns maintenance off. If the old
//! cluster is still alive, every waiting task would otherwise run twice.
//!
//! The numbers are skipped in two steps:
//!
//! 1. The restore itself advances the token counter by a fixed amount ([`Machine::prepare_restored_state`]).
//! 2. When the maintenance ends, tokens and run numbers advance to values that are derived from the wall clock
//!    ([`Machine::skip_lost_numbers`]). So two restores of one backup use different numbers.
//!
//! The second step can't be part of the restore. Each host may restore the backup by itself, and all must reach the
//! same state, but each would read a different time. The log entry that ends the maintenance gives all of them the same
//! time. No run can start before that entry.

use super::Machine;
use super::attempts::AttemptEnd;
use super::members::Membership;
use crate::command::Stamp;
use api::task::AttemptOutcome;

/// How many tokens a restore skips: more than a cluster gives out in its life.
const TOKEN_JUMP: u64 = 1 << 40;
/// Tokens stay below this.
const TOKEN_BOUND: u64 = 1 << 61;
/// After a restore, run numbers continue from the number of seconds since this Unix time, the start of 2026. That is
/// above the old cluster's numbers, if it started less than one run per second.
const RUN_EPOCH_SECONDS: u64 = 1_767_225_600;
/// How many run numbers are skipped if the number that is derived from the clock is not above the last run number.
const RUN_JUMP: u64 = 1_000_000;
/// After a restore, tokens continue from at least the Unix time in milliseconds times this factor. The product is small
/// enough for JSON readers to keep it exact.
const TOKENS_PER_MS: u64 = 1_000;
/// The value of `maintenance_by` which shows that a restore turned maintenance on.
const MAINTENANCE_BY_RESTORE: &str = "the restore of this cluster";

/// What an operator has to do before a cluster that took over the tasks of `cluster_id` runs them.
pub fn how_to_go_on(cluster_id: &str) -> String {
    format!(
        "this cluster took over the tasks of cluster {cluster_id} and is in maintenance mode: it assigns no tasks, because each would run twice while the old cluster is running. Stop the nodes of cluster {cluster_id}, or cancel the tasks here that must not run twice; then: coordinator maintenance disable"
    )
}

impl Machine {
    /// Prepares a restored state for a new cluster: ends all leases, forgets the workers, skips the tokens that the
    /// old cluster may have issued, and replaces the members.
    pub fn prepare_restored_state(&mut self, wall_ms: i64, members: Membership) -> Result<(), String> {
        let last_token = self.last_token.saturating_add(TOKEN_JUMP);
        if last_token >= TOKEN_BOUND {
            return Err("its token counter is at its limit: it was restored too often".into());
        }

        // The attempts end as handed back, which costs their tasks no retry. No entry is being applied, so nothing
        // receives the effects.
        let at = Stamp { log_ms: self.log_ms, wall_ms };
        let leased_seqs: Vec<u64> = self.leases.values().copied().collect();
        for seq in leased_seqs {
            let why = "the cluster was restored from a backup".to_owned();
            let end = AttemptEnd::unreported(AttemptOutcome::HandedBack, Some(why), at);
            self.end_attempt(seq, end, at, &mut Vec::new());
        }

        // Forget the workers and the named leases. `records_hash`, a part of the machine's checksum, is the sum of the
        // hashes of all records. So each removed record is subtracted from it.
        for worker in std::mem::take(&mut self.workers).into_values() {
            self.records_hash = self.records_hash.wrapping_sub(worker.hash);
        }
        for (name, lease) in std::mem::take(&mut self.named) {
            self.records_hash = self.records_hash.wrapping_sub(lease.compute_hash(&name));
        }

        // Workers that an operator took out of service stay out of service. The automatic holds, which are those with
        // trials, are dropped (see `worker_holds`).
        self.holds.by_worker.retain(|_, hold| hold.trials.is_none());
        self.leave_runs_unattended();

        self.checkpoints.clear();
        self.members = Membership { changed_index: self.applied_index, ..members };
        self.last_token = last_token;
        self.hold_back();
        Ok(())
    }

    /// Skips the run numbers and tokens that the old cluster may have given out, or an earlier restore of the same
    /// backup.
    pub fn skip_lost_numbers(&mut self, wall_ms: i64) {
        let wall_ms = u64::try_from(wall_ms).unwrap_or(0);

        let run_by_clock = (wall_ms / 1000).saturating_sub(RUN_EPOCH_SECONDS);
        self.runs.last = if run_by_clock > self.runs.last { run_by_clock } else { self.runs.last + RUN_JUMP };

        // The cap leaves room for further tokens even if the clock is far ahead.
        let token_by_clock = wall_ms.saturating_mul(TOKENS_PER_MS).min(TOKEN_BOUND / 2);
        self.last_token = self.last_token.max(token_by_clock);
    }

    /// Turns maintenance on, so that nothing is assigned until an operator confirms that no other cluster runs these
    /// tasks. No start time is recorded, because hosts that restore separately must reach the same state.
    pub fn hold_back(&mut self) {
        self.maintenance = true;
        self.maintenance_since = None;
        self.maintenance_by = Some(MAINTENANCE_BY_RESTORE.to_owned());
    }

    /// True until an operator has turned off what [`Machine::hold_back`] turned on.
    pub fn is_held_back(&self) -> bool {
        self.maintenance && self.maintenance_by.as_deref() == Some(MAINTENANCE_BY_RESTORE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::machine::version::SKIPS_NUMBERS_SINCE;

    const NOW_MS: i64 = 1_800_000_000_000;

    /// The last run number and token of a backup with 7 runs, once it is restored and its maintenance has ended.
    fn restored(version: u32, wall_ms: i64) -> (u64, u64) {
        let mut machine = Machine::new();
        machine.runs.last = 7;
        machine.version = version;
        machine.prepare_restored_state(0, Membership::default()).unwrap();

        // Only the first of these ends the maintenance of the restore.
        for enabled in [false, true, false] {
            let command = Command::Maintenance { enabled, by: None };
            machine.apply(1, 1, Stamp { log_ms: 0, wall_ms }, &command, &mut Vec::new());
        }
        (machine.runs.last, machine.last_token)
    }

    #[test]
    fn a_later_restore_of_the_same_backup_has_later_numbers() {
        let (first_run, first_token) = restored(SKIPS_NUMBERS_SINCE, NOW_MS);
        let (second_run, second_token) = restored(SKIPS_NUMBERS_SINCE, NOW_MS + 600_000);
        assert_eq!((first_run, second_run), (32_774_400, 32_775_000));
        assert!(second_token > first_token && second_token < 1 << 53);
    }

    #[test]
    fn numbers_jump_although_the_clock_is_far_behind() {
        assert_eq!(restored(SKIPS_NUMBERS_SINCE, 0), (7 + RUN_JUMP, TOKEN_JUMP));
    }

    #[test]
    fn beside_an_earlier_release_the_end_of_maintenance_skips_nothing() {
        assert_eq!(restored(SKIPS_NUMBERS_SINCE - 1, NOW_MS), (7, TOKEN_JUMP));
    }
}
