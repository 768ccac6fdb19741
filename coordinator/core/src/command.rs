//! What the log holds: batches of commands, and the machine's replies.
//!
//! One log entry is one [`Batch`]: the leader's time, and the commands that the leader proposed together. Commands are
//! encoded on the HTTP threads that create them, so the thread that owns Raft only has to concatenate them.
//! A *batch of tests* is something else: a task that runs several tests.
//!
//! Encoding: one version byte, then postcard. Enums and structs are append-only, because postcard identifies variants
//! and fields by their position. Tests with golden bytes enforce that.
//!
//! Invariant: the entry has everything that decides what `apply` does. Applying an entry reads no clock, config or
//! random source.

pub(crate) mod format1;

use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Version byte of the present encoding.
pub const BATCH_VERSION: u8 = 2;

/// The time a leader gives an entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The *log time*, which advances with the leader's monotonic clock and never goes back. Leases, retries and
    /// retention are measured in log time.
    pub log_ms: u64,
    /// The leader's wall clock, Unix milliseconds. It is shown to people, and no lease or timeout depends on it.
    pub wall_ms: i64,
}

/// A task as it is stored in the log: validated, and with every default filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    pub task_id: String,
    /// The task type, such as `command`.
    pub kind: String,
    /// 0 to 9, higher first.
    pub priority: u8,
    /// Its config as JSON text, as submitted.
    pub config: String,
    /// Labels its worker must carry.
    pub labels: BTreeMap<String, String>,
    /// Resources it takes from its worker.
    pub resources: BTreeMap<String, u64>,
    /// Milliseconds one attempt may run.
    pub timeout_ms: u64,
    /// Whether `timeout_ms` is the default, because the task set no timeout.
    pub default_timeout: bool,
    /// How many more attempts may follow a failed one.
    pub max_retries: u32,
    /// Milliseconds before the first retry.
    pub retry_backoff_ms: u64,
    /// Alternative sets of labels: the worker must have all labels of at least one set. Empty means no such
    /// requirement.
    pub any_of: Vec<BTreeMap<String, String>>,
    /// The number of its run; 0 for none.
    pub run: u64,
}

/// A run as it is stored in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSpec {
    /// The id that the client chose for the run.
    pub run_id: String,
    /// The name that is shown to people.
    pub name: String,
    /// The project in whose history the test results are recorded.
    pub project: Option<String>,
    /// The commit that is tested.
    pub commit: Option<String>,
    pub started_by: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// How many tests it has.
    pub tests: u32,
    /// Where the runner failed to list tests, as pairs of a location and an error message.
    pub not_collected: Vec<(String, String)>,
    /// What a client needs to start the run again, as JSON text.
    pub origin: Option<String>,
    /// The run is cancelled once its client has been silent this long. `None` means that the run is *unattended*: it
    /// needs no client.
    pub grace_ms: Option<u64>,
}

/// What a result changes in the test counts of its run.
///
/// A count can be negative after a rerun. For example, a failed test that passes its rerun gives `failed: -1` and
/// `flaky: 1`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestTally {
    pub passed: i32,
    pub failed: i32,
    /// Tests that could not be run.
    pub errors: i32,
    /// Tests that the runner left out.
    pub skipped: i32,
    /// Tests that failed first and passed when they ran again.
    pub flaky: i32,
    /// Tests that were found in addition to those in the run's list.
    pub more: u32,
}

/// Selects the finished tasks that [`Command::RetryMany`] puts back into the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryFilter {
    /// The state of the tasks to retry: failed or cancelled.
    pub state: api::task::TaskState,
    /// If set, only the tasks of this type are retried.
    pub kind: Option<String>,
    /// If set, only the tasks whose last attempt was on this worker are retried.
    pub worker: Option<String>,
    /// The maximum number of tasks, in order of submission.
    pub limit: u32,
    /// If set, only the tasks of this run are retried.
    pub run: Option<u64>,
}

/// An idempotency key, which lets the machine recognise a request that is sent twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestKey {
    pub key: String,
    /// The hash of the request. A request that reuses the key with a different hash is refused.
    pub request_hash: u128,
    /// The seed from which ids, such as task ids, were generated for this request. The reply to a repeated request has
    /// the first request's salt, so that the client can be given the same ids again.
    pub salt: u128,
}

/// A write that carries a [`RequestKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyedWrite {
    /// As [`Command::Submit`].
    Submit { tasks: Vec<TaskSpec> },
    /// As [`Command::Retry`].
    Retry { task_id: String },
    /// As [`Command::RetryMany`].
    RetryMany { filter: RetryFilter },
}

/// A worker's registration as it is stored in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerSpec {
    pub worker_id: String,
    pub labels: BTreeMap<String, String>,
    pub resources: BTreeMap<String, u64>,
    /// How many tasks it runs at once.
    pub slots: u32,
    /// The task types that it runs.
    pub types: Vec<String>,
    pub host: Option<String>,
    /// Identifies the worker's process, to tell a restarted worker from one that only reconnects.
    pub instance: Option<String>,
}

/// Why a lease is ended without a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireReason {
    /// The worker stopped renewing it.
    Silent,
    /// The attempt ran beyond its limit.
    TimedOut,
}

/// A change to the holds on workers. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldChange {
    /// An operator holds a worker until it is released.
    Hold { worker_id: String, why: String },
    /// An operator ends any hold, and the worker's earlier failures no longer count.
    Release { worker_id: String, why: String },
    /// The leader holds a worker that does worse than its peers, or confirms such a hold.
    Suspect { worker_id: String, why: String, failures: u32, confirmed: bool },
    /// The leader ends an automatic hold, because the cluster can't do without the worker.
    Reprieve { worker_id: String, why: String },
    /// An operator turns the automatic hold on or off.
    Automatic { enabled: bool },
}

/// A change of the machine's state. Append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Take these tasks, all or none.
    Submit { tasks: Vec<TaskSpec> },
    /// Cancel a task that has not ended.
    Cancel { task_id: String },
    /// Put a failed or cancelled task back into the queue and reset its attempts.
    Retry { task_id: String },
    /// Register a worker, or replace what the same process registered under its id.
    RegisterWorker { worker: WorkerSpec },
    /// Assign the worker nothing new, and requeue the tasks that it hands back.
    DrainWorker {
        worker_id: String,
        /// Tokens of the leases that it ended without a result.
        hand_back: Vec<u64>,
    },
    /// Lease tasks to workers: (task id, worker id). A pair that no longer fits is skipped.
    Assign {
        /// The pairs, in order.
        pairs: Vec<(String, String)>,
    },
    /// The workers confirmed that they have these leases (by token).
    Delivered { tokens: Vec<u64> },
    /// A worker reports the result of an attempt.
    Complete {
        task_id: String,
        worker_id: String,
        /// The lease's fencing token.
        token: u64,
        status: api::task::ReportedStatus,
        /// What it produced, as JSON text.
        result: Option<String>,
        error: Option<String>,
        /// Start by the worker's clock, Unix milliseconds.
        started_ms: i64,
        /// End by the worker's clock, Unix milliseconds.
        finished_ms: i64,
        resources: BTreeMap<String, u64>,
        /// The change to the run's test counts, if the task is a batch of tests.
        tests: Option<TestTally>,
    },
    /// End leases without a result: (task id, token, why). A token that is stale is skipped.
    Expire { leases: Vec<(String, u64, ExpireReason)> },
    /// The worker has been silent too long, or has stopped. Its leases end with it.
    WorkerLost {
        worker_id: String,
        /// The worker process that is gone. The command does nothing if another process has registered under the id
        /// since.
        instance: Option<String>,
    },
    /// Turn maintenance mode on or off.
    Maintenance {
        enabled: bool,
        /// Who did it, as far as it is known.
        by: Option<String>,
    },
    /// Record the state's checksum and the log's hash chain at this index, so that nodes can be compared.
    Checkpoint,
    /// Remove old finished tasks from memory, the oldest first.
    Evict {
        /// Tasks that ended before this log time are removed.
        before_log_ms: u64,
        /// The maximum number of tasks.
        limit: u32,
    },
    /// Take, renew or (ttl 0) give back a named lease.
    NamedLease {
        name: String,
        holder: String,
        /// Milliseconds it lasts.
        ttl_ms: u64,
    },
    /// Enable the features of this machine version. Every member's program must support that version.
    RaiseVersion { to: u32 },
    /// Change replicated settings, all or none.
    ChangeSettings {
        /// Their new values by name.
        changes: BTreeMap<String, u64>,
    },
    /// Put many finished tasks back into the queue and reset their attempts.
    RetryMany { filter: RetryFilter },
    /// A write that is done once, however often it is sent with this key.
    Keyed { key: RequestKey, write: KeyedWrite },
    /// Start a run. If the run id is known already, the command refers to the existing run.
    StartRun { run: RunSpec },
    /// The run's client gave a sign of life.
    AttendRun { run: u64 },
    /// Close the run to further tasks. With `cancelled_because`, also cancel the run and a bounded number of its open
    /// tasks.
    EndRun {
        run: u64,
        /// Why it is cancelled.
        cancelled_because: Option<String>,
        /// Set only when the leader ends the run, and not the run's client. It is the log time of the last sign of
        /// life that the leader saw. The command does nothing if the run has had another sign of life since.
        silent_since_ms: Option<u64>,
    },
    /// Hold or release workers. May be proposed only from machine version 3 on.
    ChangeHolds { change: HoldChange },
    /// Revoke an access token. May be proposed only from machine version 4 on.
    RevokeToken { id: String, subject: Option<String>, by: String, expires_wall_ms: i64 },
}

/// What the machine answers. Deterministic; never written to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The tasks were accepted. Those that are not new existed already with the same body.
    Submitted {
        /// How many are new.
        created: usize,
    },
    /// The task's state after the command.
    Task { state: api::task::TaskState },
    /// The command succeeded, and has no result.
    Done,
    /// How many items the command acted on, such as the leases that it ended or the tasks that it evicted.
    Count(usize),
    /// The number of tasks that were requeued.
    Retried {
        count: usize,
        /// Whether more fit the filter.
        more: bool,
    },
    /// A request with this idempotency key was applied before, so it was not applied again.
    Repeated {
        /// The salt of the first request.
        salt: u128,
        /// The log index of the first request.
        index: u64,
        /// The reply to the first request.
        reply: Box<Reply>,
    },
    /// The run's state after the command.
    Run {
        run: u64,
        state: api::run::RunState,
        /// Whether this command created the run.
        is_new: bool,
        /// Its tasks that have not ended.
        open_tasks: u32,
    },
    /// The named lease is the caller's.
    Lease { epoch: u64 },
    /// Refused; nothing changed.
    Refused {
        /// The API's error code.
        code: api::ErrorCode,
        detail: String,
        /// The limit that left no room for a submission.
        limit: Option<Box<api::report::ReachedLimit>>,
    },
}

/// Why an entry can't be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// A newer program wrote it.
    #[error(
        "the entry has format {found}, this program reads formats 1 to {BATCH_VERSION}: use the version of the program that wrote it"
    )]
    Version { found: u8 },
    /// A newer program wrote a command that this one does not have.
    #[error("the entry holds command number {number}, this program supports up to {}: update the program on this node", Command::KINDS - 1)]
    UnknownCommand {
        /// The variant's position in [`Command`].
        number: u32,
    },
    /// The bytes are not a valid batch.
    #[error("entry can't be decoded: {0}")]
    Malformed(String),
}

impl Command {
    /// How many kinds of commands this program knows.
    pub const KINDS: u32 = 23;

    /// The bytes that go into a batch.
    pub fn encode(&self) -> Vec<u8> {
        // Most commands fit into 512 bytes, so the buffer rarely has to grow.
        let mut buffer = Vec::with_capacity(512);
        // Serialising plain structs into memory has no failure.
        let _ = postcard::to_extend(self, &mut buffer);
        buffer
    }

    /// Whether these bytes from [`Command::encode`] are a [`Command::RevokeToken`].
    pub fn is_revocation(encoded: &[u8]) -> bool {
        // The first byte is the variant's position in the enum, which the log's format fixes.
        const REVOKE_TOKEN: u8 = 22;
        encoded.first() == Some(&REVOKE_TOKEN)
    }

    /// The command's name, for metrics and the decoded log.
    pub const fn name(&self) -> &'static str {
        match self {
            Command::Submit { .. } => "submit",
            Command::Cancel { .. } => "cancel",
            Command::Retry { .. } => "retry",
            Command::RegisterWorker { .. } => "register_worker",
            Command::DrainWorker { .. } => "drain_worker",
            Command::Assign { .. } => "assign",
            Command::Delivered { .. } => "delivered",
            Command::Complete { .. } => "complete",
            Command::Expire { .. } => "expire",
            Command::WorkerLost { .. } => "worker_lost",
            Command::Maintenance { .. } => "maintenance",
            Command::Checkpoint => "checkpoint",
            Command::Evict { .. } => "evict",
            Command::NamedLease { .. } => "named_lease",
            Command::RaiseVersion { .. } => "raise_version",
            Command::ChangeSettings { .. } => "change_settings",
            Command::RetryMany { .. } => "retry_many",
            Command::Keyed { .. } => "keyed",
            Command::StartRun { .. } => "start_run",
            Command::AttendRun { .. } => "attend_run",
            Command::EndRun { .. } => "end_run",
            Command::ChangeHolds { .. } => "change_holds",
            Command::RevokeToken { .. } => "revoke_token",
        }
    }
}

/// The content of one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The format it was written in, which decides the rules that apply to it.
    pub format: u8,
    pub stamp: Stamp,
    /// The commands, in order.
    pub commands: Vec<Command>,
}

impl Batch {
    /// Packs commands that are already encoded.
    pub fn pack(stamp: Stamp, commands: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let size: usize = commands.iter().map(|c| c.as_ref().len()).sum();
        let mut out = Vec::with_capacity(size + 32);
        out.push(BATCH_VERSION);
        out.extend(postcard::to_vec(&(stamp, commands.len())).unwrap_or_default());
        for command in commands {
            out.extend_from_slice(command.as_ref());
        }
        out
    }

    /// The time of an entry, without decoding its commands.
    pub fn stamp(data: &[u8]) -> Option<Stamp> {
        let (version, rest) = data.split_first()?;
        if !(format1::VERSION..=BATCH_VERSION).contains(version) {
            return None;
        }
        let (stamp, _) = postcard::take_from_bytes::<Stamp>(rest).ok()?;
        Some(stamp)
    }

    /// Reads an entry's data.
    pub fn decode(data: &[u8]) -> Result<Batch, DecodeError> {
        let malformed = |e: DeserializerError<UnexpectedEnd, !>| DecodeError::Malformed(e.to_string());
        let (version, rest) = data.split_first().ok_or_else(|| DecodeError::Malformed("empty".into()))?;
        if !(format1::VERSION..=BATCH_VERSION).contains(version) {
            return Err(DecodeError::Version { found: *version });
        }

        let ((stamp, count), mut rest) =
            postcard::take_from_bytes::<(Stamp, usize)>(rest).map_err(malformed)?;
        if count > rest.len() {
            return Err(DecodeError::Malformed(format!("{count} commands in {} bytes", rest.len())));
        }

        // A damaged entry may claim a huge count, so limit the memory that is reserved in advance.
        let mut commands = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            // The variant's number is read first, to tell a newer program's command from damaged bytes.
            let (number, _) = postcard::take_from_bytes::<u32>(rest).map_err(malformed)?;
            if number >= Command::KINDS {
                return Err(DecodeError::UnknownCommand { number });
            }
            let decoded = match *version {
                format1::VERSION => postcard::take_from_bytes::<format1::CommandV1>(rest)
                    .map(|(old, after)| (old.into(), after)),
                _ => postcard::take_from_bytes(rest),
            };
            let (command, after) = decoded.map_err(malformed)?;
            commands.push(command);
            rest = after;
        }

        if !rest.is_empty() {
            return Err(DecodeError::Malformed(format!("{} bytes after the last command", rest.len())));
        }
        Ok(Batch { format: *version, stamp, commands })
    }
}
