//! Integrity checks, which compare what a node holds with what was written.
//!
//! Three parts are checked:
//! - The log: every record's checksum on disk, the newest snapshot's hash, and the hash chain over the entries, which
//!   must match the chain that the state machine recorded.
//! - The state machine: every record must match its hash, and all records together must match the checksum.
//! - The database: the file is reopened and read to its last row, and its tasks are compared with those in memory.
//!
//! `verify` runs the checks at full speed. The *scrub* runs them periodically, slowly and at low priority. A part is
//! also checked when the node has a *doubt* about it, which means that ordinary work has met a sign of damage.
//!
//! A check's *pace* is the share of a core that it may use. A *brisk* pace is raised, so that the check ends soon.
//!
//! Invariant: nothing is repaired here. Damage is reported (health, metrics, log) until a later check finds the part
//! intact. The repair is decided elsewhere, on fresh evidence. The node itself reacts in two cases: it replaces a
//! damaged snapshot file from the state in memory ([`crate::self_repair`]), and if its log is damaged, it stops voting
//! if it may, as it would after a restart.

mod database;
mod deletion;
mod duty_cycle;
mod log_files;
mod retention;
mod retention_clock;

pub(crate) use duty_cycle::DutyCycle;
pub(crate) use retention::{Present, PruneObstacle, Pruned};

use api::admin::IntegrityCheck;
use api::integrity::{CheckOutcome, CheckResult};
use coordinator_config::live::Live;
use coordinator_core::machine::{CutSum, Machine};
use coordinator_node::Node;
use coordinator_node::operations::Operation;
use coordinator_store::Store;
use coordinator_store::background::yield_to_others;
use coordinator_telemetry::{INTEGRITY_PARTS, Telemetry};
use parking_lot::Mutex;
use program::condition::Reason;
use retention::PRUNE_INTERVAL;
use retention_clock::JumpWatch;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Tasks checked under one lock.
const TASKS_AT_ONCE: usize = 256;
/// How many times a check tries to recompute the state's checksum. A snapshot that starts meanwhile aborts the attempt.
const SUM_ATTEMPTS: u32 = 3;
/// A check names at most this many damaged records.
const NAMED_RECORDS: usize = 20;
/// After a start the first scrub comes within this time.
const FIRST_SCRUB: Duration = Duration::from_secs(300);
/// How often each background thread checks what is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks of the log, or of the database, that a doubt triggers.
const DOUBT_PAUSE: Duration = Duration::from_secs(60);

/// A part that is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The Raft log and the newest snapshot.
    Log,
    /// The state in memory.
    Machine,
    Db,
}

impl Part {
    pub const ALL: [Part; 3] = [Part::Log, Part::Machine, Part::Db];

    /// The name on the wire.
    pub fn as_str(self) -> &'static str {
        INTEGRITY_PARTS[self as usize]
    }
}

/// The result of a check. Each number counts the items that were checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Everything was read, and nothing is wrong.
    Sound(u64),
    Damaged(u64, String),
    /// Nothing was found wrong, but something could not be read, so an earlier finding stands.
    CouldNotRun(u64, String),
    /// The check was cancelled.
    Stopped,
}

/// Checks a node's log, state and database, and keeps the last results. Cheap to clone.
#[derive(Clone)]
pub struct Integrity {
    inner: Arc<Checker>,
}

struct Checker {
    node: Node,
    store: Arc<Store>,
    telemetry: Telemetry,
    log_folder: PathBuf,
    config: Live,
    /// When the service was created, by the monotonic clock.
    created_at: Instant,
    /// When the service was created, by the wall clock (Unix milliseconds).
    created_at_ms: i64,
    /// Notices when the clocks jump ahead. `None` until the clocks have been read.
    jump_watch: Mutex<Option<JumpWatch>>,
    /// The last result of each part, indexed by [`Part`].
    last: Mutex<[Option<CheckResult>; 3]>,
    /// Held during the check of each part.
    checking: [Mutex<()>; 3],
    scrubbing: Mutex<ScrubControl>,
}

/// Lets `verify` interrupt the scrub, which may take hours.
#[derive(Default)]
struct ScrubControl {
    /// Cancels the scrub's current pass.
    current_pass: CancellationToken,
    /// The number of running `verify` calls, which check everything that the scrub would.
    verifying: usize,
}

impl Integrity {
    pub fn new(
        node: Node,
        store: Arc<Store>,
        telemetry: Telemetry,
        log_folder: PathBuf,
        config: Live,
    ) -> Integrity {
        let inner = Checker {
            node,
            store,
            telemetry,
            log_folder,
            config,
            created_at: Instant::now(),
            created_at_ms: jiff::Timestamp::now().as_millisecond(),
            jump_watch: Mutex::default(),
            last: Mutex::default(),
            checking: Default::default(),
            scrubbing: Mutex::default(),
        };
        Integrity { inner: Arc::new(inner) }
    }

    /// What the last check of a part found.
    pub fn last(&self, part: Part) -> Option<IntegrityCheck> {
        self.result(part).map(|result| result.check)
    }

    /// The last check of a part, together with its outcome.
    pub fn result(&self, part: Part) -> Option<CheckResult> {
        self.inner.last.lock()[part as usize].clone()
    }

    /// Checks a part at this pace, and blocks the calling thread. Returns `None` if `stop` was cancelled first.
    /// `progress` gets a text after each step; pass `&drop` to ignore it.
    pub(crate) fn check(
        &self,
        part: Part,
        pace: DutyCycle,
        stop: &CancellationToken,
        progress: &dyn Fn(String),
    ) -> Option<CheckResult> {
        let _checking = self.inner.checking[part as usize].lock();
        let began = Instant::now();
        let inner = &*self.inner;
        let outcome = match part {
            Part::Log => log_files::check(&inner.log_folder, &inner.node, pace, stop),
            Part::Machine => self.check_machine(pace, stop),
            Part::Db => database::check(&inner.node, &inner.store, pace, stop, progress),
        };

        match outcome {
            Outcome::Sound(checked) => {
                Some(self.record_result(part, CheckOutcome::Sound, checked, String::new(), began))
            }
            Outcome::Damaged(checked, why) => {
                let detail = self.with_repair_advice(part, why);
                program::diagnosed!(
                    "HoldfastIntegrityDamaged",
                    error,
                    part = part.as_str(),
                    detail,
                    "an integrity check found damage"
                );
                Some(self.record_result(part, CheckOutcome::Damaged, checked, detail, began))
            }
            Outcome::CouldNotRun(checked, why) => {
                program::diagnosed!(
                    "database_unchecked",
                    warn,
                    part = part.as_str(),
                    why,
                    "an integrity check could not run"
                );
                // A check that could not run does not clear earlier damage.
                if let Some(damage) = self.result(part).filter(|last| !last.check.sound) {
                    return Some(damage);
                }
                Some(self.record_result(
                    part,
                    CheckOutcome::CouldNotRun,
                    checked,
                    format!("skipped: {why}"),
                    began,
                ))
            }
            Outcome::Stopped => None,
        }
    }

    /// Adds the command that repairs `part` to the description of its damage.
    fn with_repair_advice(&self, part: Part, why: String) -> String {
        let node = &self.inner.node;
        match part {
            // The log's check adds its own advice, which depends on the kind of damage.
            Part::Log => why,
            Part::Machine => {
                format!("{why}; to replace the state: {}", node.repair_command_line("force-sync"))
            }
            Part::Db => {
                format!(
                    "{why}; to rebuild it while the node serves: {}",
                    node.repair_command_line("rebuild-db")
                )
            }
        }
    }

    /// Keeps the result of a check as the part's last result, and returns it. The metrics and the node learn only of a
    /// check that could run.
    fn record_result(
        &self,
        part: Part,
        outcome: CheckOutcome,
        checked: u64,
        detail: String,
        began: Instant,
    ) -> CheckResult {
        let inner = &*self.inner;
        let sound = outcome != CheckOutcome::Damaged;
        let checked_at = jiff::Timestamp::now();
        if outcome != CheckOutcome::CouldNotRun {
            if part == Part::Machine {
                inner.node.state_checked(sound);
            }
            inner.telemetry.integrity_checked(
                part as usize,
                sound,
                u64::try_from(checked_at.as_second()).unwrap_or(0),
            );
        }

        let took_ms = began.elapsed().as_millis() as u64;
        let check =
            IntegrityCheck { part: part.as_str().to_owned(), checked_at, sound, checked, took_ms, detail };
        inner.last.lock()[part as usize].insert(CheckResult::new(check, outcome)).clone()
    }

    /// Forgets the last result of a part if that check could not run. Call this when the cause has been removed.
    pub(crate) fn forget_unfinished(&self, part: Part) {
        self.inner.last.lock()[part as usize].take_if(|last| last.outcome() == CheckOutcome::CouldNotRun);
    }

    /// Forgets the last result of a part, because a repair has made it outdated.
    pub fn forget(&self, part: Part) {
        self.inner.last.lock()[part as usize] = None;
        self.inner.telemetry.clear_damage(part as usize);
    }

    /// Checks the state in memory: each record against its hash, and then all records against the checksum.
    fn check_machine(&self, pace: DutyCycle, stop: &CancellationToken) -> Outcome {
        let node = &self.inner.node;

        // Tasks that arrive during the check are left to the next one, or it might never end.
        let newest_seq = node.machine().last_seq();

        // Compare each record with its hash, in batches, so that the machine is never locked for long.
        let mut seq = 0;
        let mut checked = 0;
        let mut named = Vec::new();
        let mut altered = 0;
        loop {
            let began = Instant::now();
            let (last, count, damaged) = node.machine().check_records(seq, TASKS_AT_ONCE);
            checked += count;
            altered += damaged.len();
            named.extend(damaged);
            named.truncate(NAMED_RECORDS);
            let Some(last) = last.filter(|last| *last < newest_seq) else { break };
            seq = last;
            if !pace.pause(began.elapsed(), stop) {
                return Outcome::Stopped;
            }
        }

        if altered > named.len() {
            named.push(format!("and {} more", altered - named.len()));
        }
        if altered > 0 {
            return Outcome::Damaged(
                checked,
                format!("records in memory do not match their hashes: {}", named.join(", ")),
            );
        }

        // Then compare the sum of all records with the checksum. A snapshot interrupts that, so it is retried.
        for _ in 0..SUM_ATTEMPTS {
            match self.verify_checksum(pace.brisk(), stop) {
                Some(Ok(())) => return Outcome::Sound(checked),
                Some(Err(why)) => return Outcome::Damaged(checked, why),
                None if stop.is_cancelled() => return Outcome::Stopped,
                None => {}
            }
        }
        Outcome::CouldNotRun(
            checked,
            "the checksum: snapshots, which compute it, too, kept interrupting it".into(),
        )
    }

    /// Sums all records and compares the sum with the checksum. Returns `None` if it was cancelled or interrupted.
    ///
    /// The records are read from a *cut*, which is a view of the state machine at one log index. Only the newest cut
    /// can be read, so a snapshot, which begins its own cut, interrupts the sum.
    fn verify_checksum(&self, pace: DutyCycle, stop: &CancellationToken) -> Option<Result<(), String>> {
        let node = &self.inner.node;
        let cut = node.with_machine_mut(Machine::begin_cut);
        let mut sum = CutSum::new(&cut);
        loop {
            let began = Instant::now();
            let tasks = node.with_machine_mut(|machine| machine.read_cut(&cut, TASKS_AT_ONCE))?;
            if tasks.is_empty() {
                node.with_machine_mut(|machine| machine.end_cut(&cut));
                return Some(sum.finish());
            }
            sum.add(&tasks);
            if !pace.pause(began.elapsed(), stop) {
                node.with_machine_mut(|machine| machine.end_cut(&cut));
                return None;
            }
        }
    }

    /// Checks all parts now, one after the other. Interrupts the scrub.
    pub fn verify(&self, operation: &Operation) -> Vec<CheckResult> {
        {
            let mut scrubbing = self.inner.scrubbing.lock();
            scrubbing.verifying += 1;
            scrubbing.current_pass.cancel();
        }
        let mut found = Vec::new();
        for part in Part::ALL {
            operation.set_detail(format!("checking the {}", part.as_str()));
            found.extend(
                self.check(part, DutyCycle::unpaced(), operation.token(), &|text| operation.set_detail(text)),
            );
        }
        self.inner.scrubbing.lock().verifying -= 1;
        found
    }

    /// Returns the token that ends the scrub's next pass.
    fn begin_scrub_pass(&self, stop: &CancellationToken) -> CancellationToken {
        let mut scrubbing = self.inner.scrubbing.lock();
        scrubbing.current_pass = stop.child_token();
        if scrubbing.verifying > 0 {
            scrubbing.current_pass.cancel();
        }
        scrubbing.current_pass.clone()
    }

    /// Starts the background threads. The scrub checks every part once per `interval` with at most `share` of a core.
    ///
    /// A pass over a large history takes hours, so the other periodic jobs have their own threads.
    pub fn spawn_scrub(&self, interval: Duration, share: f64, stop: CancellationToken) {
        let pace = DutyCycle::share(share);
        self.spawn_scrub_thread(interval, pace, &stop);
        self.spawn_doubts_thread(pace.brisk(), &stop);
        self.spawn_deletion_thread(&stop);
        self.repeat_on_thread("clock", &stop, |integrity, _| integrity.share_time_of_majority());
        self.spawn_retention_thread(pace.brisk(), &stop);
    }

    /// Checks every part once per `interval`, once the node belongs to a cluster. An interval of zero turns the scrub off.
    fn spawn_scrub_thread(&self, interval: Duration, pace: DutyCycle, stop: &CancellationToken) {
        let mut next_pass_at = Instant::now() + interval.min(FIRST_SCRUB);
        self.repeat_on_thread("scrub", stop, move |integrity, stop| {
            if interval.is_zero()
                || Instant::now() < next_pass_at
                || integrity.inner.node.cluster_id().is_none()
            {
                return;
            }
            next_pass_at = Instant::now() + interval;

            let pass = integrity.begin_scrub_pass(stop);
            for part in Part::ALL {
                if pass.is_cancelled() {
                    break;
                }
                integrity.check(part, pace, &pass, &drop);
            }
        });
    }

    /// Checks the log or the state machine when the node has a doubt about it.
    fn spawn_doubts_thread(&self, pace: DutyCycle, stop: &CancellationToken) {
        let mut log_checked_at = None;
        self.repeat_on_thread("doubts", stop, move |integrity, stop| {
            let node = &integrity.inner.node;
            // Taking a doubt clears it, so it is taken only when the check may run.
            if has_doubt_pause_passed(log_checked_at) && node.take_log_doubt() {
                integrity.check(Part::Log, pace, stop, &drop);
                log_checked_at = Some(Instant::now());
            }
            if node.take_state_check_request() {
                integrity.check(Part::Machine, pace, stop, &drop);
            }
        });
    }

    /// Notices when somebody deletes the database's file.
    fn spawn_deletion_thread(&self, stop: &CancellationToken) {
        let mut polls_without_file = 0;
        self.repeat_on_thread("deletion", stop, move |integrity, stop| {
            integrity.watch_for_deletion(&mut polls_without_file, stop)
        });
    }

    /// Deletes old history, and watches the clocks on which that depends. The same thread checks the database at `pace`
    /// when the node has a doubt about it.
    fn spawn_retention_thread(&self, pace: DutyCycle, stop: &CancellationToken) {
        let mut db_checked_at = None;
        let mut pruned_at = Instant::now();
        let mut had_jumped = false;
        self.repeat_on_thread("retention", stop, move |integrity, stop| {
            if has_doubt_pause_passed(db_checked_at) && integrity.take_new_db_doubt() {
                // Cancel the scrub, for which this check might otherwise wait for hours.
                integrity.inner.scrubbing.lock().current_pass.cancel();
                integrity.check(Part::Db, pace, stop, &drop);
                db_checked_at = Some(Instant::now());
            }

            // A jump of the clock, and its end, are reported at once.
            let present = integrity.check_clocks();
            let has_jumped = matches!(present, Present::Jumped { .. });
            if has_jumped != had_jumped {
                integrity.report_suspension(present);
                had_jumped = has_jumped;
            }

            if pruned_at.elapsed() >= PRUNE_INTERVAL {
                integrity.prune(present, stop, drop);
                pruned_at = Instant::now();
            }
        });
    }

    /// Clears the store's doubt about the database. Returns true if there was one, and no damage is known yet.
    fn take_new_db_doubt(&self) -> bool {
        self.inner.store.take_check_request() && self.last(Part::Db).is_none_or(|last| last.sound)
    }

    /// Calls `work` every second, on a thread of low priority.
    fn repeat_on_thread(
        &self,
        name: &str,
        stop: &CancellationToken,
        mut work: impl FnMut(&Integrity, &CancellationToken) + Send + 'static,
    ) {
        let integrity = self.clone();
        let stop = stop.clone();
        let repeat = move || {
            yield_to_others();
            while !sleep(&stop, POLL_INTERVAL) {
                work(&integrity, &stop);
            }
        };
        if let Err(error) = std::thread::Builder::new().name(name.into()).spawn(repeat) {
            Reason::Impaired.about(name).raise(
                format!("can't start the scrub's thread {name}: {error}"),
                "Raise the limit of threads, and restart.",
            );
        }
    }
}

/// Whether a doubt may trigger another check of a part, given when a doubt last did so.
fn has_doubt_pause_passed(checked_at: Option<Instant>) -> bool {
    checked_at.is_none_or(|at| at.elapsed() >= DOUBT_PAUSE)
}

/// Sleeps for `time`. Returns true if `stop` was cancelled meanwhile.
fn sleep(stop: &CancellationToken, time: Duration) -> bool {
    let until = Instant::now() + time;
    while !stop.is_cancelled() {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        std::thread::sleep(left.min(Duration::from_millis(200)));
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use coordinator_config::Config;
    use coordinator_node::raft::identity::Identity;
    use coordinator_store::StoreOptions;

    #[tokio::test]
    async fn verify_does_not_wait_for_the_scrub() {
        let folder = tempfile::tempdir().unwrap();
        let config = serde_json::json!({
            "node_id": "n1", "host": "127.0.0.1", "port": 8080, "data_dir": folder.path(), "enable_redundancy": false,
        });
        let config: Config = serde_json::from_value(config).unwrap();
        let node = Node::new(Identity::open(folder.path(), "n1").unwrap(), &config).unwrap();
        let store = Arc::new(Store::open(config.db_path(), StoreOptions::default()).unwrap().0);
        let (telemetry, log_folder) = (Telemetry::new("n1").unwrap(), folder.path().join("raft"));
        let integrity = Integrity::new(node.clone(), store, telemetry, log_folder, Live::fixed(config));
        let operation = node.operation_book().begin_cancellable("verify", "waiting for its turn");

        let until = integrity.begin_scrub_pass(&CancellationToken::new());
        let scrubbing = integrity.inner.checking[0].lock();
        std::thread::scope(|scope| {
            let verifying = scope.spawn(|| integrity.verify(&operation));
            let was_interrupted = sleep(&until, Duration::from_secs(30));
            drop(scrubbing);
            assert!(was_interrupted, "the scrub was not asked to stop");
            let checks = verifying.join().unwrap();
            assert_eq!(
                checks.iter().filter(|result| result.check.sound).count(),
                Part::ALL.len(),
                "{checks:?}"
            );
        });
    }
}
