//! PURE. Validates the tasks, runs and workers in requests, and fills in every default.
//!
//! A *fault* is one thing that is wrong with a request. All faults are collected before the request is refused, each
//! with the path of its field, so that a batch can be fixed in one go. What passes here goes into the log, and the
//! state machine trusts it.

use api::name;
use api::run::{MAX_ORIGIN_BYTES, NewRun, NotCollected, TESTS, TestBatch, TestOutcome};
use api::task::{self, CommandConfig, CommandLine, NewTask, TaskState};
use api::worker::{MAX_SLOTS, MAX_TYPES, ONLY_LABEL, Register};
use coordinator_core::command::{RetryFilter, RunSpec, TaskSpec, WorkerSpec};
use coordinator_core::machine::Limits;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The largest config of one task.
pub const MAX_CONFIG_BYTES: usize = 1024 * 1024;
/// The longest type name.
pub const MAX_KIND_BYTES: usize = 64;
/// The most labels or resources one task or worker may name.
pub const MAX_ENTRIES: usize = 64;
/// The longest key or value of a label, and the longest name of a resource.
pub const MAX_TEXT_BYTES: usize = 256;
/// The shortest timeout of an attempt.
pub const MIN_TIMEOUT_SECONDS: f64 = 0.001;
/// The longest timeout of an attempt.
pub const MAX_TIMEOUT_SECONDS: f64 = 7.0 * 86_400.0;
/// The longest first back-off.
pub const MAX_BACKOFF_SECONDS: f64 = 86_400.0;
pub const MAX_RETRIES: u32 = 1000;
/// The deepest nesting of a task's config and result. Some JSON parsers stop at 128 levels, so this leaves room for
/// the document that contains the config or result.
pub const MAX_DEPTH: usize = 100;
/// The longest error text of an attempt.
pub const MAX_ERROR_BYTES: usize = 1024 * 1024;
/// The most output of a `command` task that may be kept.
pub const MAX_OUTPUT_BYTES: usize = 4 * 1024 * 1024;
/// The longest name of a run.
pub const MAX_RUN_NAME_BYTES: usize = 1024;
/// The most bytes that a run keeps of the errors that its runner reported while listing the tests.
pub const MAX_NOT_COLLECTED_BYTES: usize = 64 * 1024;
/// The largest result of a batch of tests, which must fit into one log entry. Holdfast's workers truncate the tests'
/// output to half of this size.
pub const MAX_BATCH_RESULT_BYTES: usize = 512 * 1024;
/// The estimated size of one test's verdict in a batch's result, without the test's name.
const VERDICT_BYTES: usize = 64;
/// The shortest grace period. A run is cancelled if its client is silent for longer than the run's grace period.
pub const MIN_GRACE_SECONDS: f64 = 1.0;
pub const MAX_GRACE_SECONDS: f64 = 7.0 * 86_400.0;
/// The most faults that are listed. The rest are only counted, because a batch may have thousands.
pub const MAX_FAULTS: usize = 20;

/// Everything that is wrong with a request.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Faults {
    list: Vec<String>,
    /// The number of faults beyond [`MAX_FAULTS`].
    unlisted: usize,
}

impl Faults {
    /// Notes a fault of the field at `path`.
    pub fn add(&mut self, path: impl Display, why: impl AsRef<str>) {
        if self.list.len() < MAX_FAULTS {
            self.list.push(format!("`{path}` {}", why.as_ref()));
        } else {
            self.unlisted += 1;
        }
    }

    /// Returns `value` if there are no faults, and the faults otherwise.
    pub fn or<T>(self, value: T) -> Result<T, Faults> {
        if self.list.is_empty() { Ok(value) } else { Err(self) }
    }
}

impl Display for Faults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.list.join("; "))?;
        if self.unlisted > 0 { write!(f, "; and {} more", self.unlisted) } else { Ok(()) }
    }
}

/// Checks one task. `fresh_id` makes an id if the task has none.
pub fn new_task(
    task: NewTask,
    limits: &Limits,
    fresh_id: impl FnOnce() -> String,
) -> Result<TaskSpec, Faults> {
    let mut faults = Faults::default();
    let spec = check_task(task, "", limits, fresh_id, &mut faults);
    faults.or(spec)
}

/// Checks a batch; an id may appear in it only once.
pub fn new_batch(
    tasks: Vec<NewTask>,
    limits: &Limits,
    mut fresh_id: impl FnMut() -> String,
) -> Result<Vec<TaskSpec>, Faults> {
    let mut faults = Faults::default();
    if tasks.is_empty() {
        faults.add("tasks", "is empty");
    }
    if tasks.len() as u64 > limits.batch_tasks {
        let why =
            format!("has {} entries; at most {} are allowed in one batch", tasks.len(), limits.batch_tasks);
        faults.add("tasks", why);
        return Err(faults);
    }

    let mut specs = Vec::with_capacity(tasks.len());
    for (place, task) in tasks.into_iter().enumerate() {
        specs.push(check_task(task, &format!("tasks[{place}]."), limits, &mut fresh_id, &mut faults));
    }

    let mut places = BTreeMap::new();
    for (place, spec) in specs.iter().enumerate() {
        if let Some(first) = places.insert(spec.task_id.as_str(), place) {
            faults.add(format!("tasks[{place}].task_id"), format!("is the same as that of tasks[{first}]"));
        }
    }
    faults.or(specs)
}

/// Checks a request to start a run.
pub fn new_run(run: NewRun) -> Result<RunSpec, Faults> {
    let mut faults = Faults::default();
    check_name("run_id", &run.run_id, MAX_TEXT_BYTES, &mut faults);
    if run.run_id.parse::<u64>().is_ok() {
        faults.add("run_id", "is a number, and runs are found by theirs: put a word before it");
    }
    check_name("name", &run.name, MAX_RUN_NAME_BYTES, &mut faults);
    for (name, value) in [("project", &run.project), ("commit", &run.commit), ("started_by", &run.started_by)]
    {
        if let Some(value) = value {
            check_name(name, value, MAX_TEXT_BYTES, &mut faults);
        }
    }
    check_labels("labels", &run.labels, &mut faults);

    let origin = run.origin.map(|raw| raw.get().to_owned());
    if let Some(origin) = origin.as_ref().filter(|text| text.len() > MAX_ORIGIN_BYTES) {
        let why = format!("has {} bytes; at most {MAX_ORIGIN_BYTES} are allowed", origin.len());
        faults.add("origin", why);
    }
    if origin.as_ref().is_some_and(|text| nests_deeper(text, MAX_DEPTH)) {
        faults.add("origin", format!("nests deeper than {MAX_DEPTH} levels"));
    }

    let grace =
        |value| checked_millis("grace_seconds", value, MIN_GRACE_SECONDS, MAX_GRACE_SECONDS, &mut faults);
    let grace_ms = run.grace_seconds.map(grace);

    faults.or(RunSpec {
        run_id: run.run_id,
        name: run.name,
        project: run.project,
        commit: run.commit,
        started_by: run.started_by,
        labels: run.labels,
        tests: run.tests,
        not_collected: truncate_collection_errors(run.not_collected),
        origin,
        grace_ms,
    })
}

/// Keeps the collection errors that fit into [`MAX_NOT_COLLECTED_BYTES`], and adds a count of the rest.
fn truncate_collection_errors(not_collected: Vec<NotCollected>) -> Vec<(String, String)> {
    let all = not_collected.len();
    let mut bytes = 0;
    let fits = |one: &NotCollected| {
        // Even an error without text takes memory, so each error counts with a minimum size.
        bytes += (one.place.len() + one.message.len()).max(size_of::<NotCollected>());
        bytes <= MAX_NOT_COLLECTED_BYTES
    };
    let kept = not_collected.into_iter().take_while(fits);
    let mut kept: Vec<(String, String)> = kept.map(|one| (one.place, one.message)).collect();
    if kept.len() < all {
        kept.push(("…".to_owned(), format!("and {} more", all - kept.len())));
    }
    kept
}

/// Checks a worker's registration.
pub fn worker(register: Register) -> Result<WorkerSpec, Faults> {
    let mut faults = Faults::default();
    check_name("worker_id", &register.worker_id, task::MAX_TASK_ID_BYTES, &mut faults);

    check_labels("labels", &register.labels, &mut faults);
    if let Some(key) = register.labels.get(ONLY_LABEL)
        && (key == ONLY_LABEL || !register.labels.contains_key(key))
    {
        let why = format!("is `{}`; must be the key of another label of this worker", printable_key(key));
        faults.add(format!("labels.{ONLY_LABEL}"), why);
    }

    check_resources("resources", &register.resources, &mut faults);
    if register.slots == 0 || register.slots > MAX_SLOTS {
        faults.add("slots", format!("is {}; must be 1 to {MAX_SLOTS}", register.slots));
    }

    if register.types.is_empty() {
        faults.add("types", format!("has {} entries; must have 1 to {MAX_TYPES}", register.types.len()));
    }
    for (place, kind) in register.types.iter().enumerate() {
        check_name(format!("types[{place}]"), kind, MAX_KIND_BYTES, &mut faults);
    }
    for (name, value) in [("host", &register.host), ("instance", &register.instance)] {
        if let Some(value) = value {
            check_name(name, value, MAX_TEXT_BYTES, &mut faults);
        }
    }

    faults.or(WorkerSpec {
        worker_id: register.worker_id,
        labels: register.labels,
        resources: register.resources,
        slots: register.slots,
        types: register.types,
        host: register.host,
        instance: register.instance,
    })
}

/// Checks the result, error and resources that a worker reports for an attempt.
pub fn attempt_end(
    result: Option<&str>,
    error: Option<&str>,
    resources: Option<&BTreeMap<String, u64>>,
) -> Result<(), Faults> {
    let mut faults = Faults::default();
    if result.is_some_and(|json| nests_deeper(json, MAX_DEPTH)) {
        faults.add("result", format!("nests deeper than {MAX_DEPTH} levels"));
    }
    if error.is_some_and(|text| text.len() > MAX_ERROR_BYTES) {
        faults.add("error", format!("has more than {MAX_ERROR_BYTES} bytes"));
    }
    if let Some(resources) = resources {
        check_resources("resources", resources, &mut faults);
    }
    faults.or(())
}

/// Whether arrays and objects of `json`, which is well formed, nest deeper than `most` levels.
fn nests_deeper(json: &str, most: usize) -> bool {
    // A text with few opening brackets can't nest deeply. Counting them is fast, and decides nearly every request.
    if json.bytes().filter(|byte| matches!(byte, b'{' | b'[')).count() <= most {
        return false;
    }

    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for byte in json.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' => {
                depth += 1;
                if depth > most {
                    return true;
                }
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

/// Checks a bulk retry.
pub fn retry_filter(body: task::RetryMany) -> Result<RetryFilter, Faults> {
    let mut faults = Faults::default();
    if !matches!(body.status, TaskState::Failed | TaskState::Cancelled) {
        faults.add("status", format!("is {}; only failed or cancelled tasks are retried", body.status));
    }
    if let Some(kind) = &body.kind {
        check_name("type", kind, MAX_KIND_BYTES, &mut faults);
    }
    if let Some(worker) = &body.worker {
        check_name("worker", worker, task::MAX_TASK_ID_BYTES, &mut faults);
    }
    let limit = body.limit.unwrap_or(task::RETRY_DEFAULT);
    if limit == 0 || limit > task::RETRY_MAX {
        faults.add("limit", format!("is {limit}; must be 1 to {}", task::RETRY_MAX));
    }
    faults.or(RetryFilter { state: body.status, kind: body.kind, worker: body.worker, limit, run: None })
}

/// Checks a name in a path or body (holder of a lease, worker id, …).
pub fn named(path: &str, value: &str) -> Result<(), Faults> {
    let mut faults = Faults::default();
    check_name(path, value, MAX_TEXT_BYTES, &mut faults);
    faults.or(())
}

/// The name of a field; formatted only if something is wrong with it.
#[derive(Clone, Copy)]
struct FieldPath<'a> {
    /// The path of the field's task in a batch, such as `tasks[3].`. Empty for a single task.
    prefix: &'a str,
    field: &'a str,
}

impl Display for FieldPath<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.prefix, self.field)
    }
}

/// Checks a task and fills in its defaults. The result is valid only if no fault was added. `prefix` begins the path of
/// each field.
fn check_task(
    task: NewTask,
    prefix: &str,
    limits: &Limits,
    fresh_id: impl FnOnce() -> String,
    faults: &mut Faults,
) -> TaskSpec {
    let path = |field| FieldPath { prefix, field };
    if let Some(id) = &task.task_id {
        check_name(path("task_id"), id, task::MAX_TASK_ID_BYTES, faults);
        if ["batch", "retry"].contains(&id.as_str()) {
            faults.add(
                path("task_id"),
                format!("`{id}` can't be asked for: /api/tasks/{id} is something else"),
            );
        }
    }
    check_name(path("type"), &task.kind, MAX_KIND_BYTES, faults);

    let priority = task.priority.unwrap_or(limits.default_priority as u8);
    if priority > task::MAX_PRIORITY {
        faults.add(path("priority"), format!("is {priority}; must be 0 to {}", task::MAX_PRIORITY));
    }
    let config = task.config.as_ref().map_or("{}", |raw| raw.get());
    check_config(path("config"), &task.kind, config, faults);

    let requirements = task.requirements.unwrap_or_default();
    check_labels(path("requirements.labels"), &requirements.labels, faults);
    check_resources(path("requirements.resources"), &requirements.resources, faults);
    check_any_of(path("requirements.any_of"), &requirements.any_of, faults);

    let timeout_ms = checked_millis(
        path("timeout_seconds"),
        task.timeout_seconds.unwrap_or(limits.default_timeout_ms as f64 / 1000.0),
        MIN_TIMEOUT_SECONDS,
        MAX_TIMEOUT_SECONDS,
        faults,
    );
    let retry_backoff_ms = checked_millis(
        path("retry_backoff_seconds"),
        task.retry_backoff_seconds.unwrap_or(limits.default_retry_backoff_ms as f64 / 1000.0),
        0.0,
        MAX_BACKOFF_SECONDS,
        faults,
    );
    let max_retries = task.max_retries.unwrap_or(limits.default_max_retries as u32);
    if max_retries > MAX_RETRIES {
        faults.add(path("max_retries"), format!("is {max_retries}; must be 0 to {MAX_RETRIES}"));
    }
    if task.run == Some(0) {
        faults.add(path("run"), "is 0; runs are numbered from 1");
    }

    TaskSpec {
        task_id: task.task_id.unwrap_or_else(fresh_id),
        kind: task.kind,
        priority,
        config: config.to_owned(),
        labels: requirements.labels,
        resources: requirements.resources,
        timeout_ms,
        default_timeout: task.timeout_seconds.is_none(),
        max_retries,
        retry_backoff_ms,
        any_of: requirements.any_of,
        run: task.run.unwrap_or(0),
    }
}

/// Checks the alternative sets of labels that a task accepts.
fn check_any_of(path: impl Display + Copy, sets: &[BTreeMap<String, String>], faults: &mut Faults) {
    for (place, set) in sets.iter().enumerate() {
        let path = format!("{path}[{place}]");
        if set.is_empty() {
            faults.add(&path, "is empty, so it matches every worker; omit `any_of` instead");
        }
        check_labels(&path, set, faults);
    }
}

/// Checks the size and shape of a task's config, and also its content if the task type is built in.
fn check_config(path: impl Display, kind: &str, config: &str, faults: &mut Faults) {
    if config.len() > MAX_CONFIG_BYTES {
        faults.add(path, format!("has {} bytes; at most {MAX_CONFIG_BYTES} are allowed", config.len()));
        return;
    }
    if !config.trim_start().starts_with('{') {
        faults.add(path, "must be a JSON object");
        return;
    }
    if nests_deeper(config, MAX_DEPTH) {
        faults.add(path, format!("nests deeper than {MAX_DEPTH} levels"));
        return;
    }
    match kind {
        "command" => check_command(path, config, faults),
        TESTS => check_tests(path, config, faults),
        _ => {}
    }
}

/// Parses the config of a built-in task type. If the config is invalid, adds a fault and returns `None`.
fn parse_config<T: DeserializeOwned>(
    path: impl Display,
    kind: &str,
    config: &str,
    faults: &mut Faults,
) -> Option<T> {
    let mut reader = serde_json::Deserializer::from_str(config);
    let error = match serde_path_to_error::deserialize(&mut reader) {
        Ok(parsed) => return Some(parsed),
        Err(error) => error,
    };

    // The fault names the field, so drop the line and column from the parser's message. The path "." is the whole config.
    let message = error.inner().to_string();
    let without_position = message.rfind(" at line ").map_or(message.as_str(), |end| &message[..end]);
    match (error.path().to_string().as_str(), without_position) {
        ("command", _) => faults.add(format!("{path}.command"), "must be a string or a list of strings"),
        (".", why) => faults.add(path, format!("is not valid for a {kind} task: {why}")),
        (field, why) => faults.add(format!("{path}.{field}"), format!("is not valid: {why}")),
    }
    None
}

/// Checks the config of a batch of tests.
fn check_tests(path: impl Display, config: &str, faults: &mut Faults) {
    let Some(batch) = parse_config::<TestBatch>(&path, TESTS, config, faults) else { return };
    // `again` marks a rerun, and holds the outcome of the first try.
    if batch.again.is_some_and(|before| !before.is_bad()) {
        let bad = [TestOutcome::Failed, TestOutcome::Error].map(TestOutcome::as_str).join(" or ");
        faults.add(format!("{path}.again"), format!("must be {bad}: others do not run again"));
    }

    // The verdicts may take half of a result. The other half is for the tests' output.
    let bytes: usize = batch.tests.iter().map(|test| test.len() + VERDICT_BYTES).sum();
    if bytes > MAX_BATCH_RESULT_BYTES / 2 {
        let why = format!(
            "has {} tests, whose verdicts would take about {bytes} bytes; at most {} are allowed: make several batches",
            batch.tests.len(),
            MAX_BATCH_RESULT_BYTES / 2
        );
        faults.add(format!("{path}.tests"), why);
    }
}

/// Checks the config of a `command` task.
fn check_command(path: impl Display, config: &str, faults: &mut Faults) {
    let Some(parsed) = parse_config::<CommandConfig>(&path, "command", config, faults) else { return };
    let command = format!("{path}.command");
    match &parsed.command {
        CommandLine::Shell(line) if line.trim().is_empty() => faults.add(&command, "is empty"),
        CommandLine::Argv(argv) if argv.first().is_none_or(String::is_empty) => {
            faults.add(&command, "names no program");
        }
        CommandLine::Shell(line) if line.contains('\0') => faults.add(&command, "has a zero byte"),
        CommandLine::Argv(argv) if argv.iter().any(|a| a.contains('\0')) => {
            faults.add(&command, "has a zero byte");
        }
        _ => {}
    }

    if parsed.cwd.as_deref().is_some_and(|cwd| cwd.is_empty() || cwd.contains('\0')) {
        faults.add(format!("{path}.cwd"), "is not a directory name");
    }

    let impossible = |(key, value): &(&String, &String)| {
        key.is_empty() || key.contains(['=', '\0']) || value.contains('\0')
    };
    if let Some((key, _)) = parsed.env.iter().find(impossible) {
        faults.add(
            format!("{path}.env"),
            format!("has `{}`, which no environment can hold", printable_key(key)),
        );
    } else if let Some(name) = parsed.dropped_variable() {
        let why = "which a shell does not pass on: rename it, or give the command as a list";
        faults.add(format!("{path}.env"), format!("has `{}`, {why}", printable_key(name)));
    }

    if parsed.output_limit_bytes.is_some_and(|bytes| bytes > MAX_OUTPUT_BYTES) {
        faults.add(format!("{path}.output_limit_bytes"), format!("must be at most {MAX_OUTPUT_BYTES}"));
    }
}

/// Checks a name or an id.
fn check_name(path: impl Display, value: &str, most_bytes: usize, faults: &mut Faults) {
    if let Some(why) = name::fault(value, most_bytes) {
        faults.add(path, why);
    }
}

/// Checks a map of labels.
fn check_labels(path: impl Display, map: &BTreeMap<String, String>, faults: &mut Faults) {
    check_entry_count(&path, map.len(), faults);
    for (key, value) in map.iter().take(MAX_ENTRIES) {
        check_name(format!("{path}.{}", printable_key(key)), key, MAX_TEXT_BYTES, faults);
        if let Some(why) = name::fault_of_text(value, MAX_TEXT_BYTES) {
            faults.add(format!("{path}.{}", printable_key(key)), why);
        }
    }
}

/// Checks a map of resources.
fn check_resources(path: impl Display, map: &BTreeMap<String, u64>, faults: &mut Faults) {
    check_entry_count(&path, map.len(), faults);
    for key in map.keys().take(MAX_ENTRIES) {
        check_name(format!("{path}.{}", printable_key(key)), key, MAX_TEXT_BYTES, faults);
    }
}

fn check_entry_count(path: impl Display, entries: usize, faults: &mut Faults) {
    if entries > MAX_ENTRIES {
        faults.add(path, format!("has {entries} entries; at most {MAX_ENTRIES} are allowed"));
    }
}

/// A key short and printable enough for a message.
fn printable_key(key: &str) -> String {
    key.chars().take(40).flat_map(char::escape_debug).collect()
}

/// Checks that a number of seconds is in range, and converts it to milliseconds.
fn checked_millis(path: impl Display, value: f64, least: f64, most: f64, faults: &mut Faults) -> u64 {
    if !(least..=most).contains(&value) {
        faults.add(path, format!("is {value:?}; must be {least} to {most}"));
        return 0;
    }
    (value * 1000.0).round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn check(value: Value) -> Result<TaskSpec, String> {
        let task = serde_json::from_value(value).unwrap();
        new_task(task, &Limits::default(), || "fresh".to_owned()).map_err(|faults| faults.to_string())
    }

    #[test]
    fn every_default_is_filled_in() {
        let spec = check(json!({"type": "noop"})).unwrap();
        assert_eq!(
            spec,
            TaskSpec {
                task_id: "fresh".into(),
                kind: "noop".into(),
                priority: 5,
                config: "{}".into(),
                labels: BTreeMap::new(),
                resources: BTreeMap::new(),
                timeout_ms: 600_000,
                default_timeout: true,
                max_retries: 2,
                retry_backoff_ms: 1000,
                any_of: Vec::new(),
                run: 0,
            }
        );
    }

    #[test]
    fn all_faults_come_in_one_answer() {
        let why = check(json!({
            "task_id": "a\nb", "type": "", "priority": 10, "config": [1],
            "timeout_seconds": 0, "retry_backoff_seconds": -1.0, "max_retries": 5000,
            "requirements": {"labels": {"": "x"}},
        }))
        .unwrap_err();
        for field in [
            "task_id",
            "type",
            "priority",
            "config",
            "timeout_seconds",
            "retry_backoff_seconds",
            "max_retries",
            "requirements.labels.",
        ] {
            assert!(why.contains(&format!("`{field}`")), "{field} is missing in: {why}");
        }
    }

    #[test]
    fn alternatives_are_checked_like_labels() {
        let any_of = |sets: Value| check(json!({"type": "noop", "requirements": {"any_of": sets}}));
        assert_eq!(any_of(json!([{"os": "linux"}, {"os": "mac"}])).unwrap().any_of.len(), 2);
        assert!(any_of(json!([{}])).unwrap_err().contains("`requirements.any_of[0]` is empty"));
        assert!(any_of(json!([{"": "x"}])).unwrap_err().contains("any_of[0]."));
    }

    #[test]
    fn limits_hold_at_their_edges() {
        assert!(check(json!({"type": "noop", "task_id": "x".repeat(256)})).is_ok());
        assert!(check(json!({"type": "noop", "task_id": "x".repeat(257)})).is_err());
        assert!(check(json!({"type": "noop", "task_id": ""})).is_err());
        assert!(check(json!({"type": "noop", "priority": 0, "timeout_seconds": 0.001})).is_ok());
        assert!(check(json!({"type": "noop", "priority": 9, "timeout_seconds": 604_800})).is_ok());
        assert!(check(json!({"type": "noop", "timeout_seconds": 604_801})).is_err());
        assert!(check(json!({"type": "noop", "timeout_seconds": 0.0004})).is_err());
        let big = "x".repeat(MAX_CONFIG_BYTES);
        assert!(check(json!({"type": "noop", "config": {"a": big}})).unwrap_err().contains("`config` has"));
        let many: BTreeMap<_, _> = (0..65).map(|i| (i.to_string(), "v")).collect();
        let why = check(json!({"type": "noop", "requirements": {"labels": many}})).unwrap_err();
        assert_eq!(why, "`requirements.labels` has 65 entries; at most 64 are allowed");
    }

    #[test]
    fn nesting_is_bounded_and_strings_do_not_count() {
        let nested =
            |levels: usize| format!("{{\"a\":{}{}}}", "[".repeat(levels - 1), "]".repeat(levels - 1));
        assert!(!nests_deeper(&nested(MAX_DEPTH), MAX_DEPTH));
        assert!(nests_deeper(&nested(MAX_DEPTH + 1), MAX_DEPTH));
        assert!(!nests_deeper(&format!("{{\"a\\\"{{\":\"{}\"}}", "[{\\\\".repeat(500)), MAX_DEPTH));
        assert!(!nests_deeper(&"{\"a\":{}},".repeat(500), 2), "beside is not inside");
        let why = attempt_end(Some(&nested(200)), Some(&"x".repeat(MAX_ERROR_BYTES + 1)), None).unwrap_err();
        assert!(why.to_string().contains("`result` nests deeper") && why.to_string().contains("`error` has"));
    }

    #[test]
    fn a_command_task_needs_a_command() {
        let command = |config: Value| check(json!({"type": "command", "config": config}));
        assert!(command(json!({"command": "pytest -q"})).is_ok());
        assert!(command(json!({"command": ["pytest", "-q"], "env": {"A": "1"}, "cwd": "/tmp"})).is_ok());
        assert!(command(json!({"command": ["pytest"], "env": {"my.var": "1", "IFS": ","}})).is_ok());
        for (config, named) in [
            (json!({}), "missing field `command`"),
            (json!({"command": 7}), "`config.command` must be a string or a list of strings"),
            (json!({"command": " "}), "`config.command` is empty"),
            (json!({"command": []}), "`config.command` names no program"),
            (json!({"command": "x", "env": {"A=B": "1"}}), "`config.env` has `A=B`"),
            (json!({"command": "x", "env": {"my.var": "1"}}), "has `my.var`, which a shell does not pass on"),
            (json!({"command": "x", "env": {"IFS": ","}}), "has `IFS`, which a shell does not pass on"),
            (json!({"command": "x", "env": {"A": 1}}), "`config.env.A` is not valid"),
            (json!({"command": "x", "cdw": "/"}), "unknown field `cdw`"),
        ] {
            let why = command(config).unwrap_err();
            assert!(why.contains(named), "{why}");
        }
        assert!(check(json!({"type": "other", "config": {"anything": 1}})).is_ok());
    }

    #[test]
    fn a_batch_of_tests_has_tests_whose_verdicts_fit_into_one_result() {
        let batch = |more: Value| {
            let mut config = json!({"runner": "pytest", "program": "p", "cwd": "/", "tests": ["a"]});
            config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            check(json!({"type": "tests", "config": config}))
        };
        assert!(batch(json!({"again": "failed"})).is_ok());
        assert!(batch(json!({"tests": vec!["x".repeat(100); 1500]})).is_ok());
        for (more, named) in [
            (json!({"again": "passed"}), "`config.again` must be failed or error"),
            (json!({"tests": vec!["x".repeat(100); 2000]}), "`config.tests` has 2000 tests"),
            (json!({"tests": 5}), "`config.tests` is not valid"),
        ] {
            let why = batch(more).unwrap_err();
            assert!(why.contains(named), "{why}");
        }
        let why = check(json!({"type": "tests"})).unwrap_err();
        assert!(why.contains("is not valid for a tests task: missing field"), "{why}");
    }

    #[test]
    fn a_batch_names_the_place_of_each_fault() {
        let tasks: Vec<NewTask> = serde_json::from_value(json!([
            {"type": "noop", "task_id": "a"}, {"type": "noop", "priority": 11}, {"type": "noop", "task_id": "a"}
        ]))
        .unwrap();
        let mut ids = 0;
        let why = new_batch(tasks, &Limits::default(), || {
            ids += 1;
            format!("fresh-{ids}")
        })
        .unwrap_err()
        .to_string();
        assert!(why.contains("`tasks[1].priority` is 11"), "{why}");
        assert!(why.contains("`tasks[2].task_id` is the same as that of tasks[0]"), "{why}");
        assert!(
            new_batch(Vec::new(), &Limits::default(), || unreachable!())
                .unwrap_err()
                .to_string()
                .contains("is empty")
        );
    }

    #[test]
    fn a_thousand_faults_are_counted_not_listed() {
        let task = |_| serde_json::from_value::<NewTask>(json!({"type": "", "task_id": "x"})).unwrap();
        let faults =
            new_batch((0..1000).map(task).collect(), &Limits::default(), || unreachable!()).unwrap_err();
        assert_eq!(faults.list.len(), MAX_FAULTS);
        assert!(faults.to_string().ends_with("; and 1979 more"), "{faults}");
    }

    #[test]
    fn a_worker_needs_slots_and_types() {
        let register =
            |value: Value| worker(serde_json::from_value(value).unwrap()).map_err(|f| f.to_string());
        assert!(register(json!({"worker_id": "w", "slots": 4})).is_ok());
        let why = register(json!({"worker_id": "", "slots": 0, "types": []})).unwrap_err();
        for field in ["worker_id", "slots", "types"] {
            assert!(why.contains(&format!("`{field}`")), "{why}");
        }
    }
}
