//! The worker protocol: register, lease by long poll, heartbeat, drain.
//!
//! A worker names in every lease call and heartbeat the tokens it holds. From that the leader
//! learns what was delivered, delivers again what got lost on the way, and answers which tokens
//! are no longer valid, so that cancelled work is ended.
//!
//! A worker's id belongs to one process at a time. Each process names itself in every call (`instance`), and
//! one that registers under the id of another is refused with `worker_id_taken` until that one has stopped, or
//! was silent for two heartbeats.

use crate::Problem;
use crate::task::{ReportedStatus, Requirements, TaskState};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// Milliseconds a lease lasts without a sign of life.
pub const LEASE_TTL_MS: u64 = 15_000;
/// Milliseconds between a worker's heartbeats.
pub const HEARTBEAT_INTERVAL_MS: u64 = 3_000;
/// Milliseconds of silence after which a worker counts as lost.
pub const WORKER_LOST_MS: u64 = 15_000;
/// The longest a lease call may wait, in milliseconds.
pub const MAX_LEASE_WAIT_MS: u64 = 30_000;
/// The most slots one worker may have.
pub const MAX_SLOTS: u32 = 1024;
/// The most types a worker may run.
pub const MAX_TYPES: usize = 64;

/// The state of a worker.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    /// Has free slots.
    Active,
    /// Every slot is taken.
    Busy,
    /// Finishes what it has and takes nothing new.
    Draining,
    /// Stopped responding; its leases were ended.
    Lost,
    /// Has drained and ended.
    Stopped,
    /// Could not run what other workers could; gets a task now and then, to see whether it can again.
    Held,
}

impl WorkerState {
    /// Every state.
    pub const ALL: [WorkerState; 6] = [
        WorkerState::Active,
        WorkerState::Busy,
        WorkerState::Draining,
        WorkerState::Lost,
        WorkerState::Stopped,
        WorkerState::Held,
    ];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            WorkerState::Active => "active",
            WorkerState::Busy => "busy",
            WorkerState::Draining => "draining",
            WorkerState::Lost => "lost",
            WorkerState::Stopped => "stopped",
            WorkerState::Held => "held",
        }
    }
}

/// `POST /api/workers/register`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Register {
    /// The worker's id; the same process may register again, and replaces what was registered.
    pub worker_id: String,
    /// A unique id of the process (`4711-k3v9x2ab`): send the same one with every call. Processes that send
    /// none count as one, so give each its own id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Labels that tasks may require.
    #[serde(default, deserialize_with = "crate::unique::map")]
    pub labels: BTreeMap<String, String>,
    /// Resources that tasks may take, in whole units.
    #[serde(default, deserialize_with = "crate::unique::map")]
    pub resources: BTreeMap<String, u64>,
    /// How many tasks it runs at once.
    pub slots: u32,
    /// Task types it runs; `command` and `noop` by default.
    #[serde(default = "default_types", deserialize_with = "crate::bounded::list::<MAX_TYPES, _, _>")]
    pub types: Vec<String>,
    /// The host it runs on, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

fn default_types() -> Vec<String> {
    vec!["command".into(), "noop".into()]
}

/// Answer to a registration: the times to keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Registered {
    /// The worker's id.
    pub worker_id: String,
    /// Send a heartbeat this often.
    pub heartbeat_interval_ms: u64,
    /// A lease lasts this long without one.
    pub lease_ttl_ms: u64,
    /// After this silence the worker counts as lost.
    pub lost_after_ms: u64,
}

/// The whole answer to a registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Welcome {
    /// The times to keep.
    #[serde(flatten)]
    pub registered: Registered,
    /// Whether the leader respects the label `holdfast/only`. Earlier releases give such a worker any task.
    #[serde(default)]
    pub respects_only_label: bool,
}

/// `POST /api/workers/{id}/heartbeat`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Heartbeat {
    /// The process that sends it; see [`Register::instance`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The tokens of the leases it holds.
    #[serde(default)]
    pub tokens: Vec<u64>,
    /// The test that runs now, by the token of its batch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tests: BTreeMap<u64, String>,
}

/// Answer to a heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct HeartbeatAnswer {
    /// Tokens it named that are no longer valid: end that work, report nothing.
    pub cancel: Vec<u64>,
    /// True when it must take nothing new.
    pub draining: bool,
}

/// `POST /api/workers/{id}/drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// The process that sends it; missing if an operator drains the worker, whichever process it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// True when the worker has finished and its process ends: its id is free at once.
    #[serde(default)]
    pub stopped: bool,
    /// Tokens of leases whose work the worker ended without a result, as it has to stop: other
    /// workers get the tasks at once, and it counts neither as a failure nor as a lost worker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hand_back: Vec<u64>,
}

/// `POST /api/workers/{id}/lease`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// The process that sends it; see [`Register::instance`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// How many more tasks it can take now. A token of `tokens` whose result is accepted while the
    /// call waits makes room for one more. With 0 it waits for cancellations only.
    pub slots: u32,
    /// How long to wait for one, at most 30,000 ms.
    #[serde(default)]
    pub wait_ms: u64,
    /// The tokens of the leases it works on; what it was given and names nowhere is given again.
    #[serde(default)]
    pub tokens: Vec<u64>,
    /// The tokens of leases whose work is done and whose result is on its way: they are not given
    /// again, and take none of its slots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reporting: Vec<u64>,
}

/// Answer to a lease call.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeaseAnswer {
    /// What to run.
    pub tasks: Vec<LeasedTask>,
    /// Tokens it named that are no longer valid.
    pub cancel: Vec<u64>,
    /// True when it must take nothing new.
    pub draining: bool,
}

/// `POST /api/workers/{id}/results`: results of several attempts, each judged for itself.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResultBatch {
    /// The process that sends it; see [`Register::instance`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The results.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_RESULTS, _, _>")]
    pub results: Vec<FinishedAttempt>,
}

/// The most results one call may carry.
pub const MAX_RESULTS: usize = 1000;

/// One result of a batch.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishedAttempt {
    /// The task.
    pub task_id: String,
    /// The lease's fencing token.
    pub token: u64,
    /// `completed`, `failed` or `not_run`.
    pub status: ReportedStatus,
    /// What it produced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub result: Option<Box<RawValue>>,
    /// What went wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Start by the worker's clock.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// End by the worker's clock.
    #[schema(value_type = String, format = DateTime)]
    pub finished_at: Timestamp,
    /// What the attempt used, in whole units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<BTreeMap<String, u64>>,
    /// The place in a trace that the lease came with (or one below it).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
}

/// Answer to a batch of results, in its order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ResultVerdicts {
    /// What became of each.
    pub results: Vec<ResultVerdict>,
}

/// What became of one result: the task's state, or why it was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ResultVerdict {
    /// The task.
    pub task_id: String,
    /// The token it came with.
    pub token: u64,
    /// The task's state after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// Why it was not accepted; `retryable` says whether to send it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// A task in a worker's hands.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeasedTask {
    /// The task's id.
    pub task_id: String,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// What to do.
    #[schema(value_type = serde_json::Value)]
    pub config: Box<RawValue>,
    /// 0 to 9.
    pub priority: u8,
    /// Counts from 1.
    pub attempt: u32,
    /// The fencing token; goes into the result.
    pub token: u64,
    /// Seconds it may run.
    pub timeout_seconds: f64,
    /// Whether the task names no limit, and the setting `default_timeout_ms` is it.
    pub default_timeout: bool,
    /// Seconds that its processes may take to end after SIGTERM, before SIGKILL.
    pub kill_grace_seconds: f64,
    /// When the lease ends unless it is renewed.
    #[schema(value_type = String, format = DateTime)]
    pub lease_expires_at: Timestamp,
    /// The lease's place in the trace of the task's submission (W3C `traceparent`), if that is sampled: for
    /// the task's process, and to be sent back with the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
}

/// A worker as `GET /api/workers` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WorkerRecord {
    /// The worker's id.
    pub worker_id: String,
    /// The worker's state.
    pub state: WorkerState,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its resources, taken ones included.
    pub resources: BTreeMap<String, u64>,
    /// How many tasks it runs at once.
    pub slots: u32,
    /// How many it has.
    pub running: u32,
    /// The types it runs.
    pub types: Vec<String>,
    /// The host it runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The process that registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Why it is held back: what it could not run last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_because: Option<String>,
    /// When it registered last.
    #[schema(value_type = String, format = DateTime)]
    pub registered_at: Timestamp,
    /// Milliseconds since the leader heard it; none if the node asked is not the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
}

/// `GET /api/workers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WorkerList {
    /// Every worker, by id.
    pub workers: Vec<WorkerRecord>,
}

/// That a worker is held back, and why, for people.
pub fn held_text(worker_id: &str, why: &str) -> String {
    format!("worker {worker_id} is held back: it could not run what other workers ran: {why}")
}

/// The label that every worker has of itself: its id. Tasks can ask for one worker by it, or for any but one.
pub const ID_LABEL: &str = "worker";

/// The label of a worker that takes only some tasks. Its value names another label of that worker, which a task must
/// require. With `holdfast/only=job` and `job=17`, the worker takes the tasks that require `job=17`.
pub const ONLY_LABEL: &str = "holdfast/only";

/// Whether a worker's [`ONLY_LABEL`], if it has one, lets it take a task that requires these labels.
pub fn is_within_limit(required: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    labels.get(ONLY_LABEL).is_none_or(|key| required.contains_key(key))
}

/// Whether a worker with these labels and resources could ever take the task.
pub fn satisfies(
    requirements: &Requirements,
    labels: &BTreeMap<String, String>,
    resources: &BTreeMap<String, u64>,
) -> bool {
    let carries = |set: &BTreeMap<String, String>| set.iter().all(|(k, v)| labels.get(k) == Some(v));
    carries(&requirements.labels)
        && is_within_limit(&requirements.labels, labels)
        && (requirements.any_of.is_empty() || requirements.any_of.iter().any(carries))
        && requirements.resources.iter().all(|(k, n)| resources.get(k).is_some_and(|have| have >= n))
}

/// Why no worker that runs could ever take such a task; none if one could, be it busy now or not.
pub fn misfit(kind: &str, requirements: &Requirements, workers: &[WorkerRecord]) -> Option<String> {
    let fits = |worker: &&WorkerRecord| {
        worker.types.iter().any(|known| known == kind)
            && satisfies(requirements, &worker.labels, &worker.resources)
    };
    let runs = |worker: &&WorkerRecord| matches!(worker.state, WorkerState::Active | WorkerState::Busy);
    if workers.iter().filter(runs).any(|worker| fits(&worker)) {
        return None;
    }
    let asked_for = wanted(kind, requirements);
    if let Some(gone) = workers.iter().filter(fits).max_by_key(|worker| worker.registered_at) {
        return Some(format!(
            "no running worker has {asked_for}; {} has, but is {}",
            gone.worker_id,
            gone.state.as_str()
        ));
    }
    let wanted: Vec<String> = wishes(kind, requirements).into_iter().take(MAX_TRAITS).collect();
    let like = |want: &str, has: &String| {
        strsim::jaro(
            &want[..want.floor_char_boundary(COMPARED_BYTES)],
            &has[..has.floor_char_boundary(COMPARED_BYTES)],
        )
    };
    let likeness = |worker: &WorkerRecord| -> f64 {
        let traits = traits(worker);
        wanted.iter().map(|want| traits.iter().map(|has| like(want, has)).fold(0.0, f64::max)).sum()
    };
    let closest = workers
        .iter()
        .filter(runs)
        .map(|worker| (likeness(worker), worker))
        .max_by(|a, b| a.0.total_cmp(&b.0));
    let Some((_, closest)) = closest else { return Some("no worker is running".to_owned()) };
    let mut traits = traits(closest);
    let relevance = |has: &String| wanted.iter().map(|want| like(want, has)).fold(0.0, f64::max);
    traits.sort_by_cached_key(|has| std::cmp::Reverse((relevance(has) * 1e9) as u64));
    traits.truncate(MAX_TRAITS);
    Some(format!("no worker has {asked_for}; closest: {} {}", closest.worker_id, traits.join(", ")))
}

/// The most traits listed for one worker.
const MAX_TRAITS: usize = 8;
/// Comparing two labels takes time in the square of their length.
const COMPARED_BYTES: usize = 32;

/// Characters of [`wanted`].
const MAX_WANTED_CHARS: usize = 160;

/// What a task asks of its worker, for people.
pub fn wanted(kind: &str, requirements: &Requirements) -> String {
    let all = wishes(kind, requirements).join(", ");
    match all.char_indices().nth(MAX_WANTED_CHARS) {
        Some((end, _)) => format!("{}…", &all[..end]),
        None => all,
    }
}

/// What a task asks for, in the words of [`traits`].
fn wishes(kind: &str, requirements: &Requirements) -> Vec<String> {
    let labels = |set: &BTreeMap<String, String>| -> Vec<String> {
        set.iter().map(|(key, value)| format!("{key}={value}")).collect()
    };
    let mut wanted = labels(&requirements.labels);
    let choices: Vec<String> = requirements.any_of.iter().map(|set| labels(set).join("+")).collect();
    match &choices[..] {
        [] => {}
        [only] => wanted.push(only.clone()),
        several => wanted.push(format!("one of {}", several.join(" | "))),
    }
    wanted.extend(requirements.resources.iter().map(|(key, amount)| format!("{key}={amount}")));
    if wanted.is_empty() || !default_types().iter().any(|known| known == kind) {
        wanted.push(format!("type {kind}"));
    }
    wanted
}

/// Labels, resources, and types beyond the usual ones.
fn traits(worker: &WorkerRecord) -> Vec<String> {
    let mut traits: Vec<String> = worker.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    traits.extend(worker.resources.iter().map(|(key, amount)| format!("{key}={amount}")));
    if worker.types != default_types() {
        traits.extend(worker.types.iter().map(|kind| format!("type {kind}")));
    }
    if traits.is_empty() {
        traits.push("without labels".to_owned());
    }
    traits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(id: &str, state: WorkerState, labels: &str) -> WorkerRecord {
        let pairs = labels.split(' ').filter_map(|pair| pair.split_once('='));
        WorkerRecord {
            worker_id: id.into(),
            state,
            labels: pairs.map(|(key, value)| (key.into(), value.into())).collect(),
            resources: BTreeMap::from([("mem".into(), 4)]),
            slots: 1,
            running: 0,
            types: default_types(),
            host: None,
            instance: None,
            registered_at: Timestamp::UNIX_EPOCH,
            last_seen_ms: None,
            held_because: None,
        }
    }

    #[test]
    fn who_asks_for_what_no_worker_has_learns_of_the_closest_one() {
        use WorkerState::{Active, Busy, Lost};
        let workers = [
            worker("a", Active, "os=darwin"),
            worker("b", Busy, "gpu=no os=linux"),
            worker("c", Lost, "gpu=a100 os=linux"),
        ];
        for (kind, requirements, says) in [
            ("command", r#"{"labels": {"os": "linux"}}"#, ""),
            ("command", r#"{}"#, ""),
            ("command", r#"{"labels": {"os": "linuxu"}}"#, "no worker has os=linuxu; closest: b os=linux, "),
            (
                "command",
                r#"{"labels": {"oss": "darwin"}}"#,
                "no worker has oss=darwin; closest: a os=darwin, ",
            ),
            (
                "command",
                r#"{"labels": {"gpu": "a100"}}"#,
                "no running worker has gpu=a100; c has, but is lost",
            ),
            (
                "command",
                r#"{"any_of": [{"os": "bsd"}, {"os": "sun"}], "resources": {"mem": 8}}"#,
                "no worker has one of os=bsd | os=sun, mem=8; closest: ",
            ),
            ("render", r#"{}"#, "no worker has type render; closest: "),
        ] {
            let requirements: Requirements = serde_json::from_str(requirements).unwrap();
            let found = misfit(kind, &requirements, &workers).unwrap_or_default();
            assert!(found.starts_with(says) && found.is_empty() == says.is_empty(), "{found:?} for {says:?}");
        }
        assert_eq!(misfit("noop", &Requirements::default(), &[]).unwrap(), "no worker is running");
    }
}
