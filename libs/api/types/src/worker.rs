//! The worker protocol, and the matching of tasks with workers.
//!
//! A worker registers ([`Register`]), asks for tasks in a long poll ([`LeaseRequest`]), sends heartbeats
//! ([`Heartbeat`]) and reports results ([`ResultBatch`]). Before it stops, it drains ([`Drain`]). The module
//! [`crate::task`] explains leases and fencing tokens.
//!
//! In every lease call and heartbeat, a worker names the fencing tokens of the leases that it holds. From these tokens
//! the leader learns which tasks have arrived, and delivers the others again. The leader's answer lists the tokens that
//! have become invalid, so that the worker can stop cancelled work.
//!
//! A worker id belongs to one process at a time. Each process identifies itself in every call, in the field `instance`.
//! If a second process registers under the same worker id, it is refused with `worker_id_taken` until the first one has
//! stopped, or has been silent for two heartbeats.
//!
//! A *trait* is one label, resource or task type as text, such as `os=linux`. When no worker fits a task, [`misfit`]
//! compares the traits of the task with those of the workers.

use crate::Problem;
use crate::task::{ReportedStatus, Requirements, TaskState};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The default time after which a lease expires unless its worker renews it.
pub const LEASE_TTL_MS: u64 = 15_000;
/// The default time between a worker's heartbeats.
pub const HEARTBEAT_INTERVAL_MS: u64 = 3_000;
/// The default time of silence after which a worker counts as lost.
pub const WORKER_LOST_MS: u64 = 15_000;
/// The highest value of [`LeaseRequest::wait_ms`].
pub const MAX_LEASE_WAIT_MS: u64 = 30_000;
/// The most slots one worker may have.
pub const MAX_SLOTS: u32 = 1024;
/// The most task types that one worker may register for.
pub const MAX_TYPES: usize = 64;

/// The state of a worker.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    /// The worker has free slots.
    Active,
    /// All of the worker's slots are in use.
    Busy,
    /// The worker finishes the tasks that it has, and takes no new ones.
    Draining,
    /// The worker stopped responding, and the cluster has ended its leases.
    Lost,
    /// The worker has drained, and its process has ended.
    Stopped,
    /// The worker gets few or no new tasks, because its tasks keep failing or because an operator holds it. The cluster
    /// may give it a task now and then, to find out whether it works again.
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

/// A worker's description of itself, with which it registers (`POST /api/workers/register`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Register {
    /// The worker's id. The same process may register again, which replaces its earlier registration.
    pub worker_id: String,
    /// A unique id of the worker's process, such as `4711-k3v9x2ab`. Send the same value with every call. The cluster
    /// can't tell apart processes that send none, so give each of those its own `worker_id`. The id may end with `@v`
    /// and the worker's version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The worker's labels, which tasks may require.
    #[serde(default, deserialize_with = "crate::unique::map")]
    pub labels: BTreeMap<String, String>,
    /// The amount of each resource that the worker offers to tasks, in whole units.
    #[serde(default, deserialize_with = "crate::unique::map")]
    pub resources: BTreeMap<String, u64>,
    /// How many tasks the worker runs at once, from 1 to 1,024.
    pub slots: u32,
    /// The task types that the worker runs. The default is `command` and `noop`.
    #[serde(default = "default_types", deserialize_with = "crate::bounded::list::<MAX_TYPES, _, _>")]
    pub types: Vec<String>,
    /// The name of the worker's host, for people to read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// The task types of a worker that registers without naming any.
fn default_types() -> Vec<String> {
    vec!["command".into(), "noop".into()]
}

/// The time limits that a registered worker must keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Registered {
    /// The worker's id.
    pub worker_id: String,
    /// How often the worker must send a heartbeat.
    pub heartbeat_interval_ms: u64,
    /// How long a lease lasts unless the worker renews it.
    pub lease_ttl_ms: u64,
    /// For how long the worker may be silent before it counts as lost.
    pub lost_after_ms: u64,
}

/// The answer to `POST /api/workers/register`, with the time limits that the worker must keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Welcome {
    /// The time limits that the worker must keep.
    #[serde(flatten)]
    pub registered: Registered,
    /// Whether the leader respects the label `holdfast/only`. Earlier releases give any task to a worker with that
    /// label.
    #[serde(default)]
    pub respects_only_label: bool,
}

/// A worker's heartbeat, which renews its leases (`POST /api/workers/{id}/heartbeat`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Heartbeat {
    /// The `instance` with which the worker's process registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The fencing tokens of the leases that the worker holds.
    #[serde(default)]
    pub tokens: Vec<u64>,
    /// The name of the test that is running in each batch, by the batch's fencing token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tests: BTreeMap<u64, String>,
}

/// Answer to `POST /api/workers/{id}/heartbeat`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct HeartbeatAnswer {
    /// The tokens in the request that have become invalid. The worker must stop those tasks, and report no results for
    /// them.
    pub cancel: Vec<u64>,
    /// True if the worker must take no new tasks.
    pub draining: bool,
}

/// A request that stops a worker from getting new tasks (`POST /api/workers/{id}/drain`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// The `instance` with which the worker's process registered. An operator leaves it out, which drains whichever
    /// process has the worker id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// True if the worker has finished and its process is ending. The worker id is then free at once.
    #[serde(default)]
    pub stopped: bool,
    /// The fencing tokens of the tasks that the worker has ended without a result, because it has to stop. Other
    /// workers get these tasks at once. This counts neither as a failure nor as a lost worker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hand_back: Vec<u64>,
}

/// A worker's request for tasks, which is a long poll (`POST /api/workers/{id}/lease`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// The `instance` with which the worker's process registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// How many more tasks the worker can take now. While the call waits, each accepted result for one of `tokens`
    /// makes room for one more task. With 0, the call waits only for cancellations.
    pub slots: u32,
    /// How long the call may wait for a task, at most 30,000 ms.
    #[serde(default)]
    pub wait_ms: u64,
    /// The fencing tokens of the tasks that the worker is running. The leader delivers a task again if it is leased to
    /// the worker, but its token is neither here nor in `reporting`.
    #[serde(default)]
    pub tokens: Vec<u64>,
    /// The fencing tokens of the tasks that have ended, and whose results the worker is still sending. These tasks are
    /// not delivered again, and occupy no slots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reporting: Vec<u64>,
}

/// Answer to `POST /api/workers/{id}/lease`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeaseAnswer {
    /// The tasks that the worker should run.
    pub tasks: Vec<LeasedTask>,
    /// The tokens in the request that have become invalid. The worker must stop those tasks, and report no results for
    /// them.
    pub cancel: Vec<u64>,
    /// True if the worker must take no new tasks.
    pub draining: bool,
}

/// The results of several attempts (`POST /api/workers/{id}/results`). The cluster accepts or refuses each result
/// separately.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResultBatch {
    /// The `instance` with which the worker's process registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The results, from 1 to 1,000.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_RESULTS, _, _>")]
    pub results: Vec<FinishedAttempt>,
}

/// The most results in one [`ResultBatch`].
pub const MAX_RESULTS: usize = 1000;

/// The result of one attempt, as a worker reports it together with others.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishedAttempt {
    /// The task's id.
    pub task_id: String,
    /// The lease's fencing token.
    pub token: u64,
    /// How the attempt ended: `completed`, `failed` or `not_run`.
    pub status: ReportedStatus,
    /// What the attempt produced, in the form that the task's type defines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    pub result: Option<Box<RawValue>>,
    /// What went wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When the attempt started, by the worker's clock.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Timestamp,
    /// When the attempt ended, by the worker's clock.
    #[schema(value_type = String, format = DateTime)]
    pub finished_at: Timestamp,
    /// What the attempt used, in whole units, such as `cpu_ms` and `max_rss_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<BTreeMap<String, u64>>,
    /// The W3C `traceparent` that came with the lease, or that of a span below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<String>,
}

/// Answer to `POST /api/workers/{id}/results`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ResultVerdicts {
    /// One entry for each reported result, in the order of the request.
    pub results: Vec<ResultVerdict>,
}

/// Whether the cluster accepted one reported result. Either `state` or `problem` is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ResultVerdict {
    /// The task's id.
    pub task_id: String,
    /// The fencing token with which the result was reported.
    pub token: u64,
    /// The task's new state, if the result was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// Why the result was not accepted. If the problem is `retryable`, the worker should send the result again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// A task that the cluster has leased to a worker.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LeasedTask {
    /// The task's id.
    pub task_id: String,
    /// The task's type.
    #[serde(rename = "type")]
    pub kind: String,
    /// What to do, in the form that the task's type defines.
    #[schema(value_type = serde_json::Value)]
    pub config: Box<RawValue>,
    /// The task's priority, from 0 to 9.
    pub priority: u8,
    /// The number of this attempt, counted from 1.
    pub attempt: u32,
    /// The lease's fencing token. The worker names it in heartbeats and lease calls, and sends it with the result.
    pub token: u64,
    /// How long the attempt may run.
    pub timeout_seconds: f64,
    /// True if `timeout_seconds` comes from the setting `default_timeout_ms`, because the task set no limit.
    pub default_timeout: bool,
    /// How long the task's processes may take to end after SIGTERM, before they get SIGKILL.
    pub kill_grace_seconds: f64,
    /// When the lease ends unless it is renewed.
    #[schema(value_type = String, format = DateTime)]
    pub lease_expires_at: Timestamp,
    /// The W3C `traceparent` of the lease, if the task's submission is being traced. The worker passes it to the task's
    /// process, and sends it back with the result.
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
    /// The worker's labels.
    pub labels: BTreeMap<String, String>,
    /// The worker's resources, including the amounts that running tasks occupy.
    pub resources: BTreeMap<String, u64>,
    /// How many tasks the worker can run at once.
    pub slots: u32,
    /// How many tasks the worker holds now.
    pub running: u32,
    /// The task types that the worker runs.
    pub types: Vec<String>,
    /// The name of the worker's host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The id of the process that registered the worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Why the worker is held, such as the last thing that it could not run. Absent unless `state` is `held`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_because: Option<String>,
    /// When the worker last registered.
    #[schema(value_type = String, format = DateTime)]
    pub registered_at: Timestamp,
    /// How long ago the worker last contacted the leader. Absent unless the answering node is the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
}

/// Answer to `GET /api/workers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WorkerList {
    /// Every worker, sorted by id.
    pub workers: Vec<WorkerRecord>,
}

/// Stands between the unique part of an `instance` and the worker's version.
///
/// The version is part of the `instance` because nodes of every release store and replicate that field.
pub const VERSION_MARK: &str = "@v";

/// The version in a worker's `instance`. Workers of earlier releases give none.
pub fn version_of(instance: &str) -> Option<&str> {
    instance.split_once(VERSION_MARK).map(|(_, version)| version)
}

/// Returns the message that tells people that a worker is held, and why.
pub fn held_text(worker_id: &str, why: &str) -> String {
    format!("worker {worker_id} is held back: it could not run what other workers ran: {why}")
}

/// The label whose value is the worker's own id. Every `holdfast worker` gives itself this label, so a task can ask for
/// one particular worker, or for any worker but one.
pub const ID_LABEL: &str = "worker";

/// The label whose value is the worker's processor architecture: `x86_64` or `aarch64`. Workers up to 0.4.0 lack it.
pub const ARCH_LABEL: &str = "holdfast/arch";

/// The label of a worker that takes only some tasks. Its value names another label of that worker, which a task must
/// require. With `holdfast/only=job` and `job=17`, the worker takes the tasks that require `job=17`.
pub const ONLY_LABEL: &str = "holdfast/only";

/// Whether a worker's [`ONLY_LABEL`], if it has one, lets it take a task that requires these labels.
///
/// This only checks that the task requires the named label at all. [`satisfies`] also compares the label's value.
pub fn is_within_limit(required: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    labels.get(ONLY_LABEL).is_none_or(|key| required.contains_key(key))
}

/// Whether a worker with these labels and resources meets the requirements, if no other task occupies its resources.
pub fn satisfies(
    requirements: &Requirements,
    labels: &BTreeMap<String, String>,
    resources: &BTreeMap<String, u64>,
) -> bool {
    let has_labels =
        |set: &BTreeMap<String, String>| set.iter().all(|(key, value)| labels.get(key) == Some(value));
    let has_resource =
        |name: &String, needed: u64| resources.get(name).is_some_and(|offered| *offered >= needed);

    has_labels(&requirements.labels)
        && is_within_limit(&requirements.labels, labels)
        && (requirements.any_of.is_empty() || requirements.any_of.iter().any(has_labels))
        && requirements.resources.iter().all(|(name, needed)| has_resource(name, *needed))
}

/// Explains why no running worker could ever take a task of this type with these requirements. Returns `None` if some
/// worker could, even one that is busy now.
pub fn misfit(kind: &str, requirements: &Requirements, workers: &[WorkerRecord]) -> Option<String> {
    let fits = |worker: &&WorkerRecord| {
        worker.types.iter().any(|known| known == kind)
            && satisfies(requirements, &worker.labels, &worker.resources)
    };
    let is_running = |worker: &&WorkerRecord| matches!(worker.state, WorkerState::Active | WorkerState::Busy);
    if workers.iter().filter(is_running).any(|worker| fits(&worker)) {
        return None;
    }

    // If a worker that is not running would fit, name the one that registered last.
    let asked_for = wanted(kind, requirements);
    if let Some(gone) = workers.iter().filter(fits).max_by_key(|worker| worker.registered_at) {
        return Some(format!(
            "no running worker has {asked_for}; {} has, but is {}",
            gone.worker_id,
            gone.state.as_str()
        ));
    }

    // No worker fits, which may be due to a typo. So name the running worker whose traits look most like the wanted ones.
    let wanted_traits: Vec<String> =
        traits_of_task(kind, requirements).into_iter().take(MAX_TRAITS).collect();
    let closest = workers
        .iter()
        .filter(is_running)
        .map(|worker| (likeness(&wanted_traits, worker), worker))
        .max_by(|(one_score, _), (other_score, _)| one_score.total_cmp(other_score));
    let Some((_, closest)) = closest else { return Some("no worker is running".to_owned()) };

    let shown_traits = most_relevant_traits(&wanted_traits, closest);
    Some(format!("no worker has {asked_for}; closest: {} {}", closest.worker_id, shown_traits.join(", ")))
}

/// Scores how close a worker comes to the wanted traits. Each wanted trait adds its similarity to the worker's best match.
fn likeness(wanted_traits: &[String], worker: &WorkerRecord) -> f64 {
    let traits = traits_of_worker(worker);
    let best_match = |want: &String| traits.iter().map(|has| similarity(want, has)).fold(0.0, f64::max);
    wanted_traits.iter().map(best_match).sum()
}

/// Returns up to [`MAX_TRAITS`] of the worker's traits, beginning with those that look most like a wanted one.
fn most_relevant_traits(wanted_traits: &[String], worker: &WorkerRecord) -> Vec<String> {
    let relevance = |has: &String| wanted_traits.iter().map(|want| similarity(want, has)).fold(0.0, f64::max);

    let mut traits = traits_of_worker(worker);
    // A sort key must be `Ord`, so the relevance is scaled to an integer.
    traits.sort_by_cached_key(|has| std::cmp::Reverse((relevance(has) * 1e9) as u64));
    traits.truncate(MAX_TRAITS);
    traits
}

/// Returns how similar the beginnings of two traits are, from 0 to 1.
fn similarity(want: &str, has: &str) -> f64 {
    let want = &want[..want.floor_char_boundary(COMPARED_BYTES)];
    let has = &has[..has.floor_char_boundary(COMPARED_BYTES)];
    strsim::jaro(want, has)
}

/// The most traits of one worker that a message lists, and the most traits of a task that are compared with them.
const MAX_TRAITS: usize = 8;
/// Only this many bytes of a trait are compared, because the time of a comparison grows with the square of the length.
const COMPARED_BYTES: usize = 32;

/// The most characters that [`wanted`] keeps.
const MAX_WANTED_CHARS: usize = 160;

/// Describes what a task requires of its worker, for people to read.
pub fn wanted(kind: &str, requirements: &Requirements) -> String {
    let all = traits_of_task(kind, requirements).join(", ");
    match all.char_indices().nth(MAX_WANTED_CHARS) {
        Some((end, _)) => format!("{}…", &all[..end]),
        None => all,
    }
}

/// Lists what a task requires, in the form in which [`traits_of_worker`] lists what a worker has.
fn traits_of_task(kind: &str, requirements: &Requirements) -> Vec<String> {
    let labels = |set: &BTreeMap<String, String>| -> Vec<String> {
        set.iter().map(|(key, value)| format!("{key}={value}")).collect()
    };
    let mut traits = labels(&requirements.labels);

    let choices: Vec<String> = requirements.any_of.iter().map(|set| labels(set).join("+")).collect();
    match &choices[..] {
        [] => {}
        [only] => traits.push(only.clone()),
        several => traits.push(format!("one of {}", several.join(" | "))),
    }
    traits.extend(requirements.resources.iter().map(|(key, amount)| format!("{key}={amount}")));

    // A default type is worth naming only if the task requires nothing else.
    if traits.is_empty() || !default_types().iter().any(|known| known == kind) {
        traits.push(format!("type {kind}"));
    }
    traits
}

/// Lists a worker's *traits*: its labels, its resources and, unless they are the default ones, its task types.
fn traits_of_worker(worker: &WorkerRecord) -> Vec<String> {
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

/// Answer to `GET /api/workers/{id}/activities`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct WorkerActivities {
    /// By task id, the test that is running or else what the task is doing, as far as the worker's heartbeats have said.
    pub tasks: BTreeMap<String, String>,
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
