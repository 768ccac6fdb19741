//! PURE. A task as a row of a list, and the task's own page with its attempts, config and output.
//!
//! A task is a batch of tests, a shell command, or of a custom type whose config and result may be any JSON. Each of the
//! three has its own way to show what it does and what it returned.
//!
//! The page shortens long outputs, and links to a version of itself that shows them in full. Several functions take that
//! link as `full_href`. It is `None` on the full version, where they shorten nothing.

use super::cluster_lookup::{ClusterLookup, LookupFailure};
use super::format::{counted, grouped, moment, query, without_middle};
use super::json_text::{outline, take_logs};
use super::output::output;
use super::runs::run_href;
use super::workers::worker_href;
use super::{PageModel, words};
use api::run::{BatchResult, TESTS, TestBatch, TestResult};
use api::task::{Attempt, AttemptOutcome, CommandConfig, CommandLine, CommandOutput, TaskRecord, TaskState};
use jiff::Timestamp;
use program::percent_encode;
use program::secrets::HIDDEN;
use serde_json::Value;
use triage::evidence::report::{Span, seconds_between, shorten};
use web::fragments::{Fact, Mark, Tone};
use web::listings::{LifeRow, LifeSpan, Output, Task, TaskRow};
use web::pages::NavSection;

/// The most attempts that a task's page shows. Older attempts are only counted.
const SHOWN_ATTEMPTS: usize = 100;

pub(super) fn task_href(id: &str) -> String {
    format!("/tasks/{}", percent_encode(id))
}

pub(super) fn state_mark(state: TaskState) -> Mark {
    let tone = match state {
        TaskState::Completed => Tone::Good,
        TaskState::Failed => Tone::Bad,
        TaskState::Cancelled => Tone::Warn,
        TaskState::Pending | TaskState::Assigned | TaskState::Running => Tone::Idle,
    };
    Mark::new(tone, state.as_str())
}

/// Tasks as a list shows them.
pub(super) fn task_rows(model: &PageModel, tasks: &[TaskRecord]) -> Vec<TaskRow> {
    let known_at = model.view.known_at;
    let row = |task: &TaskRecord| TaskRow {
        id: shorten(&task.task_id, 120),
        href: task_href(&task.task_id),
        state: state_mark(task.state),
        kind: shorten(&task.kind, 60),
        what: description(task),
        run: task.run,
        attempts: attempts_used(task),
        worker: task.worker_id.as_ref().map(|worker| (shorten(worker, 60), worker_href(worker))),
        created: moment(task.created_at, model.view.at),
        waited: lasted(task.created_at, task.assigned_at.or(task.finished_at), known_at),
        took: match task.assigned_at {
            // The task waits for its next attempt, so the time since `assigned_at` is not running time.
            Some(_) if task.state == TaskState::Pending => String::new(),
            Some(at) => lasted(at, task.finished_at, known_at),
            None => String::new(),
        },
        error: shorten(task.error.as_deref().unwrap_or_default(), 160),
    };
    tasks.iter().map(row).collect()
}

/// How many attempts the task has had, and how many it may have, as in "1 of 3".
///
/// Attempts that fail through no fault of the task don't count against its limit, so the number may exceed the limit.
/// The limit is then left out, to avoid "3 of 1".
fn attempts_used(task: &TaskRecord) -> String {
    let limit = u64::from(task.max_retries) + 1;
    if u64::from(task.attempt) > limit {
        task.attempt.to_string()
    } else {
        format!("{} of {limit}", task.attempt)
    }
}

/// How long something lasted, or has lasted so far.
fn lasted(from: Timestamp, until: Option<Timestamp>, now: Timestamp) -> String {
    match until {
        Some(until) => Span(seconds_between(from, until)).to_string(),
        None => format!("{} so far", Span(seconds_between(from, now).round())),
    }
}

/// What a task does, in one line: its tests, its command, or else the beginning of its config.
fn description(task: &TaskRecord) -> String {
    if let Some(batch) = batch(task) {
        return match &batch.tests[..] {
            [] => "collects the tests".to_owned(),
            [only] => without_middle(only, 120),
            [first, ..] => {
                format!("{} tests: {} …", grouped(batch.tests.len() as u64), without_middle(first, 90))
            }
        };
    }

    let text = if let Some(config) = command_config(task) {
        command_line(&config)
    } else if task.kind == TESTS {
        // The batch could not be parsed, because a node omits long configs from its lists of tasks.
        "many tests".to_owned()
    } else if matches!(task.config.get(), "{}" | "null") {
        String::new()
    } else {
        config_text(task).chars().take(400).collect()
    };
    shorten(&text, 120)
}

/// The task's config as a batch of tests. `None` if the task has another type, or if its config can't be parsed.
fn batch(task: &TaskRecord) -> Option<TestBatch> {
    if task.kind != TESTS {
        return None;
    }
    serde_json::from_str(task.config.get()).ok()
}

/// The task's config as a shell command. `None` if the task has another type, or if its config can't be parsed.
fn command_config(task: &TaskRecord) -> Option<CommandConfig> {
    if task.kind != "command" {
        return None;
    }
    serde_json::from_str(task.config.get()).ok()
}

fn command_line(config: &CommandConfig) -> String {
    match &config.command {
        CommandLine::Shell(line) => line.clone(),
        CommandLine::Argv(words) => words.join(" "),
    }
}

/// The page of one task, or a message that says why it can't be shown. Long outputs are shortened, unless
/// `shows_full_output` is set.
pub fn task_page(
    model: &PageModel,
    id: &str,
    asked: &ClusterLookup<TaskRecord>,
    shows_full_output: bool,
) -> Result<web::pages::TaskPage, String> {
    let record = match &asked.outcome {
        Ok(answered) => &answered.value,
        Err(LookupFailure::Unknown) => {
            return Err(format!(
                "No node knows a task with the id {}. It never existed, it is spelled differently, or its \
                 record was deleted after its retention.",
                shorten(id, 120)
            ));
        }
        Err(LookupFailure::Nobody | LookupFailure::Unsupported) => {
            return Err(format!("No node answered. {}", asked.missing.join(". ")));
        }
    };

    let full_href = format!("{}?output=all", task_href(id));
    let full_href = if shows_full_output { None } else { Some(full_href.as_str()) };
    let (outputs, outputs_empty) = outputs(record, full_href);
    let mut related_links = vec![
        ("Tasks of this type".to_owned(), format!("/tasks{}", query(&[("type", &record.kind)]))),
        ("Log lines that name it".to_owned(), format!("/logs{}", query(&[("q", &record.task_id)]))),
    ];
    if let Some(run) = record.run {
        related_links.insert(0, (format!("Run {run}"), run_href(run)));
    }

    let task = Task {
        id: shorten(&record.task_id, 256),
        state: state_mark(record.state),
        summary: summary(model, record),
        source: asked.source_notice(model),
        facts: facts(record),
        bar_segments: bar_segments(record, model.view.known_at),
        timeline: timeline(record, model.view.at),
        error: record.error.clone().unwrap_or_default().chars().take(4_000).collect(),
        config: config(record, full_href),
        outputs,
        outputs_empty,
        related_links,
    };

    let mut frame = super::polling_frame(model, &format!("Task {}", task.id), NavSection::Tasks);
    if record.state.is_final() || shows_full_output {
        // Turn the updates off: a finished task does not change, and a full output is too large to fetch repeatedly.
        frame.poll_seconds = 0;
        frame.refresh_seconds = None;
    }
    Ok(web::pages::TaskPage { frame, task })
}

/// Where the task stands, in a sentence or two.
fn summary(model: &PageModel, task: &TaskRecord) -> String {
    let now = model.view.known_at;
    let age_at = |until| Span(seconds_between(task.created_at, until)).to_string();
    match (task.state, &task.worker_id, task.finished_at) {
        (state, _, Some(at)) if state.is_final() => {
            format!("It ended after {} and {}.", age_at(at), counted(u64::from(task.attempt), "attempt"))
        }
        (TaskState::Pending, _, _) if task.attempt > 0 => {
            let attempts = counted(u64::from(task.attempt), "attempt");
            format!("It was submitted {} ago, and waits for a retry after {attempts}.", age_at(now))
        }
        (TaskState::Pending, ..) => format!("It has been waiting for a worker for {}.", age_at(now)),
        (_, Some(worker), _) => {
            format!("Attempt {} is on {worker}. The task was submitted {} ago.", task.attempt, age_at(now))
        }
        _ => format!("It was submitted {} ago.", age_at(now)),
    }
}

/// The task's settings and requirements, each as a name and a value.
fn facts(task: &TaskRecord) -> Vec<Fact> {
    let fact = |name: &str, value: String| Fact { name: name.into(), value };
    let mut facts = vec![
        fact("Type", task.kind.clone()),
        fact("Priority", format!("{} (0 to 9, higher first)", task.priority)),
        fact("Attempts", format!("{} of at most {}", task.attempt, u64::from(task.max_retries) + 1)),
        fact("Timeout", Span(task.timeout_seconds).to_string()),
        fact("Retry delay", Span(task.retry_backoff_seconds).to_string()),
    ];

    if let Some(worker) = &task.worker_id {
        facts.push(fact(if task.state.is_final() { "Last worker" } else { "Worker" }, worker.clone()));
    }
    if let Some(token) = task.token {
        facts.push(fact("Fencing token", grouped(token)));
    }

    let pairs = |set: &std::collections::BTreeMap<String, String>| {
        set.iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(", ")
    };
    let needs = &task.requirements;
    if !needs.labels.is_empty() {
        facts.push(fact("Needs a worker with", shorten(&pairs(&needs.labels), 400)));
    }
    if !needs.any_of.is_empty() {
        let sets: Vec<String> = needs.any_of.iter().take(16).map(pairs).collect();
        facts.push(fact("Needs one of", shorten(&sets.join(" or "), 400)));
    }
    if !needs.resources.is_empty() {
        let taken: Vec<String> = needs.resources.iter().map(|(k, n)| format!("{n} {k}")).collect();
        facts.push(fact("Resources", shorten(&taken.join(", "), 400)));
    }
    facts
}

fn outcome_mark(attempt: &Attempt) -> Mark {
    let tone = match attempt.outcome {
        Some(AttemptOutcome::Completed) => Tone::Good,
        Some(AttemptOutcome::Failed | AttemptOutcome::TimedOut) => Tone::Bad,
        Some(
            AttemptOutcome::LeaseExpired
            | AttemptOutcome::Cancelled
            | AttemptOutcome::HandedBack
            | AttemptOutcome::NotRun,
        ) => Tone::Warn,
        None => Tone::Idle,
    };
    let what = attempt.outcome.map_or("ongoing".to_owned(), |outcome| words(outcome.as_str()));
    Mark::new(tone, format!("attempt {} {what}", attempt.attempt))
}

/// The task's timeline: its submission, the steps of each attempt, and its end.
fn timeline(task: &TaskRecord, now: Timestamp) -> Vec<LifeRow> {
    let row = |at: Timestamp, mark: Mark, text: String| LifeRow {
        at: super::format::exact_moment(at, now),
        after: time_since_submission(task, at),
        mark,
        text,
    };
    let mut rows = vec![row(task.created_at, Mark::new(Tone::Idle, "submitted"), String::new())];

    let left_out = task.attempts.len().saturating_sub(SHOWN_ATTEMPTS);
    let mut waiting_since = start_of_first_wait(task, left_out);
    for attempt in &task.attempts[left_out..] {
        let waited = Span(seconds_between(waiting_since, attempt.assigned_at));
        let leased = Mark::new(Tone::Idle, format!("attempt {} leased", attempt.attempt));
        let text = format!("to {} after {waited} of waiting, token {}", attempt.worker_id, attempt.token);
        rows.push(row(attempt.assigned_at, leased, text));

        if let Some(at) = attempt.started_at {
            let started = Mark::new(Tone::Idle, format!("attempt {} started", attempt.attempt));
            rows.push(row(at, started, "by the worker's clock".to_owned()));
        }

        if let Some(at) = attempt.finished_at {
            let took = Span(seconds_between(attempt.started_at.unwrap_or(attempt.assigned_at), at));
            let error =
                attempt.error.as_deref().map(|e| format!(": {}", shorten(e, 400))).unwrap_or_default();
            rows.push(row(at, outcome_mark(attempt), format!("after {took}{error}")));
            waiting_since = at;
        }
    }

    if let Some(at) = task.finished_at {
        let note =
            if left_out > 0 { format!("{left_out} earlier attempts are not shown") } else { String::new() };
        rows.push(row(at, state_mark(task.state), note));
    }
    rows
}

/// The time from the task's submission to `at`, after a plus sign. It is empty for the submission itself.
fn time_since_submission(task: &TaskRecord, at: Timestamp) -> String {
    let seconds = seconds_between(task.created_at, at);
    if seconds == 0.0 {
        return String::new();
    }
    format!("+{}", super::format::milliseconds(seconds * 1_000.0))
}

/// When the task began to wait for the first attempt that the page shows, if it leaves out `left_out` earlier ones.
fn start_of_first_wait(task: &TaskRecord, left_out: usize) -> Timestamp {
    let last_left_out = task.attempts[..left_out].last();
    last_left_out.and_then(|attempt| attempt.finished_at).unwrap_or(task.created_at)
}

/// The segments of the bar that shows when the task waited and when it ran.
///
/// The bar reaches from the submission to the task's end, or to `now`. Positions are thousandths of its width.
fn bar_segments(task: &TaskRecord, now: Timestamp) -> Vec<LifeSpan> {
    let end = task.finished_at.unwrap_or(now).max(task.created_at);
    let total_seconds = seconds_between(task.created_at, end).max(0.001);
    let thousandths = |at: Timestamp| {
        (seconds_between(task.created_at, at) / total_seconds * 1_000.0).clamp(0.0, 1_000.0) as u32
    };
    let segment = |from: Timestamp, until: Timestamp, class: &'static str, title: &str| {
        // Every segment is at least two thousandths wide, so that it stays visible.
        let x = thousandths(from).min(998);
        let width = thousandths(until).saturating_sub(x).max(2);
        LifeSpan { x, width, class, title: format!("{title} for {}", Span(seconds_between(from, until))) }
    };

    // Each attempt has two segments: the wait before it, and the attempt itself.
    let mut segments = Vec::new();
    let left_out = task.attempts.len().saturating_sub(SHOWN_ATTEMPTS);
    let mut waiting_since = start_of_first_wait(task, left_out);
    for attempt in &task.attempts[left_out..] {
        segments.push(segment(waiting_since, attempt.assigned_at, "wait", "waited"));

        let until = attempt.finished_at.unwrap_or(end);
        let class = match attempt.outcome {
            Some(AttemptOutcome::Completed) => "good",
            None => "run",
            Some(_) => "bad",
        };
        let title = format!("attempt {} with {}", attempt.attempt, shorten(&attempt.worker_id, 60));
        segments.push(segment(attempt.assigned_at, until, class, &title));
        waiting_since = until;
    }

    // The bar ends with a wait if the task never had an attempt, or waits for its next one.
    if task.attempts.is_empty() || task.state == TaskState::Pending {
        segments.push(segment(waiting_since, end, "wait", "waited"));
    }
    segments
}

/// What the task was asked to do: its tests, its command, or else its config.
fn config(task: &TaskRecord, full_href: Option<&str>) -> Output {
    if let Some(TestBatch { program, arguments, cwd, tests, .. }) = batch(task) {
        let command = std::iter::once(program).chain(arguments).collect::<Vec<_>>().join(" ");
        let text = format!("{command}\n\nin {cwd}\n\n{}", tests.join("\n"));
        return output("Tests", "config-title", &text, full_href);
    }

    if let Some(config) = command_config(task) {
        let mut text = command_line(&config);
        if let Some(cwd) = &config.cwd {
            text.push_str(&format!("\n\nin {cwd}"));
        }
        for name in config.env.keys() {
            text.push_str(&format!("\n{name}={HIDDEN}"));
        }
        return output("Command", "config-title", &text, full_href);
    }

    output("Config", "config-title", &config_text(task), full_href)
}

/// A task's config without the values of its `env`. They are often passwords, and the pages may need no login.
fn config_text(task: &TaskRecord) -> String {
    let Ok(mut config) = serde_json::from_str::<Value>(task.config.get()) else {
        return "This config can't be shown here. The API has it as JSON.".to_owned();
    };
    match config.get_mut("env") {
        Some(Value::Object(variables)) => variables.values_mut().for_each(|value| *value = HIDDEN.into()),
        Some(other) => *other = HIDDEN.into(),
        None => {}
    }
    outline(&config)
}

/// The outputs of a task of a custom type. Each field of the result that holds a log becomes an output of its own, and
/// the remaining fields make one more.
fn custom_outputs(json: &str, full_href: Option<&str>) -> Vec<Output> {
    let Ok(mut result) = serde_json::from_str::<Value>(json) else {
        return vec![output("Result", "result-title", json, full_href)];
    };

    let mut outputs = Vec::new();
    for (nth, (field, log)) in take_logs(&mut result).iter().enumerate() {
        let name = match field.as_str() {
            "stdout" => "Standard output".to_owned(),
            "stderr" => "Standard error".to_owned(),
            other => format!("Result: {}", shorten(other, 60)),
        };
        outputs.push(output(&name, &format!("log-{nth}-title"), log, full_href));
    }

    let had_only_logs = !outputs.is_empty() && result.as_object().is_some_and(|fields| fields.is_empty());
    if !had_only_logs {
        outputs.push(output("Result", "result-title", &outline(&result), full_href));
    }
    outputs
}

/// The outputs of a batch: one line per test, failures first, and then the runner's error and what it printed, if any.
fn batch_outputs(mut result: BatchResult, full_href: Option<&str>) -> Vec<Output> {
    result.tests.sort_by_key(|test| !test.outcome.is_bad());
    let line = |test: &TestResult| {
        let message = test.message.as_deref().map(|message| format!("  {}", shorten(message, 200)));
        let took = Span(test.seconds).to_string();
        format!("{:7} {took:>7}  {}{}", test.outcome.as_str(), test.test, message.unwrap_or_default())
    };
    let lines: Vec<String> = result.tests.iter().map(line).collect();
    let test_lines = lines.join("\n");

    let printed = match result.error {
        Some(error) => format!("{error}\n{}", result.output),
        None => result.output,
    };

    let mut outputs = Vec::new();
    if !test_lines.trim().is_empty() {
        outputs.push(output("Test results", "result-title", &test_lines, full_href));
    }
    if !printed.trim().is_empty() {
        outputs.push(output("What the runner printed", "printed-title", &printed, full_href));
    }
    outputs
}

/// The outputs of a task's result, and the text to show if there are none.
fn outputs(task: &TaskRecord, full_href: Option<&str>) -> (Vec<Output>, String) {
    let Some(result) = &task.result else {
        let empty = match task.state {
            TaskState::Failed => "The task failed without output",
            TaskState::Completed => "It completed without a result",
            TaskState::Cancelled => "It was cancelled and left no result",
            _ => "The output appears when an attempt ends",
        };
        return (Vec::new(), empty.into());
    };

    let json = result.get();
    if batch(task).is_some()
        && let Ok(batch_result) = serde_json::from_str::<BatchResult>(json)
    {
        return (batch_outputs(batch_result, full_href), "The runner reported no test".into());
    }
    if task.kind == "command"
        && let Ok(command) = serde_json::from_str::<CommandOutput>(json)
    {
        return (command_outputs(&command, full_href), String::new());
    }
    (custom_outputs(json, full_href), String::new())
}

/// A shell command's standard output and standard error. The note on the first also says how the command ended.
fn command_outputs(command: &CommandOutput, full_href: Option<&str>) -> Vec<Output> {
    let mut stdout = output("Standard output", "stdout-title", &command.stdout, full_href);
    let mut note = format!("{} after {}. ", how_it_ended(command), Span(command.duration_seconds));
    if command.dropped_bytes > 0 {
        let dropped = triage::evidence::report::bytes(command.dropped_bytes);
        note.push_str(&format!("The worker dropped {dropped} between head and tail. "));
    }
    stdout.note.insert_str(0, &note);

    vec![stdout, output("Standard error", "stderr-title", &command.stderr, full_href)]
}

/// Says how a command ended. A timeout takes precedence over the exit code or the signal that it caused.
fn how_it_ended(command: &CommandOutput) -> String {
    if command.timed_out {
        "The time limit ended it".to_owned()
    } else if let Some(code) = command.exit_code {
        format!("Exit code {code}")
    } else if let Some(signal) = command.signal {
        format!("Signal {signal} ended it")
    } else {
        "How it ended is not known".to_owned()
    }
}
