//! PURE. Classifies a finished task as passed, failed or an error, and describes a failure for the terminal.

use api::task::{Attempt, AttemptOutcome, CommandOutput, TaskRecord, TaskState};
use cli_base::print::visible;
use cli_base::style::{Palette, Tone};

/// Lines of each output stream that a printed failure shows.
const SHOWN_LINES: usize = 10;
/// Bytes of each output stream that a printed failure shows.
const SHOWN_BYTES: usize = 2048;

/// How a task counts in its run. The strings become the `type` of a failure or error in the JUnit report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Passed,
    /// The command itself failed, with an exit code or a signal.
    Failed(&'static str),
    /// The command gave no result: it timed out, lost its worker, could not start, or was cancelled.
    Error(&'static str),
    /// The client could not learn how the task ended.
    Unknown,
}

/// How a task ended.
#[derive(Debug, Clone)]
pub struct TaskOutcome {
    pub kind: Kind,
    /// What went wrong, in one line.
    pub message: String,
    /// What the command printed.
    pub output: CommandOutput,
    /// How long the last attempt ran.
    pub seconds: f64,
    /// The worker and outcome of each attempt that failed.
    pub failed_attempts: Vec<(String, AttemptOutcome)>,
}

impl TaskOutcome {
    /// Returns the outcome of a task in a final state.
    pub fn of(task: &TaskRecord) -> TaskOutcome {
        let output = command_output(task);
        let kind = classify(task, output.as_ref());
        let last_attempt = task.attempts.last();

        let message = match kind {
            Kind::Passed => String::new(),
            Kind::Error("cancelled") => "cancelled".into(),
            _ => {
                let attempt_error = last_attempt.and_then(|attempt| attempt.error.as_deref());
                task.error.as_deref().or(attempt_error).unwrap_or("failed without an error").to_owned()
            }
        };
        let seconds = match &output {
            Some(output) if output.duration_seconds > 0.0 => output.duration_seconds,
            _ => last_attempt.and_then(attempt_seconds).unwrap_or(0.0),
        };

        TaskOutcome {
            kind,
            message,
            output: output.unwrap_or_default(),
            seconds,
            failed_attempts: failed_attempts(task),
        }
    }

    /// Returns the outcome of a task whose end the client could not learn.
    pub fn unknown(why: impl Into<String>) -> TaskOutcome {
        TaskOutcome {
            kind: Kind::Unknown,
            message: why.into(),
            output: CommandOutput::default(),
            seconds: 0.0,
            failed_attempts: Vec::new(),
        }
    }

    /// Describes a failure: the task's line of input, what went wrong, and the last lines that the task printed.
    pub fn describe(&self, line: &str, palette: Palette) -> String {
        let label = palette.paint(Tone::Bad, "FAILED");
        let mut text = format!("{label} {}: {}", visible(line), visible(&self.message));
        for (name, stream) in [("stdout", &self.output.stdout), ("stderr", &self.output.stderr)] {
            for shown in last_lines(stream) {
                text.push_str(&format!("\n  {name} | {}", visible(shown)));
            }
        }
        text
    }
}

/// Reads the result of a command task. Results of other task types have another form, and no output to show.
fn command_output(task: &TaskRecord) -> Option<CommandOutput> {
    let result = task.result.as_ref()?;
    let output: CommandOutput = serde_json::from_str(result.get()).ok()?;
    Some(without_colours(output))
}

/// Decides how a task in a final state counts.
fn classify(task: &TaskRecord, output: Option<&CommandOutput>) -> Kind {
    match task.state {
        TaskState::Completed => return Kind::Passed,
        TaskState::Cancelled => return Kind::Error("cancelled"),
        _ => {}
    }

    // The cluster's record of the last attempt takes precedence over the task's result.
    match task.attempts.last().and_then(|attempt| attempt.outcome) {
        Some(AttemptOutcome::LeaseExpired) => return Kind::Error("lost"),
        Some(AttemptOutcome::TimedOut) => return Kind::Error("timeout"),
        Some(AttemptOutcome::NotRun) => return Kind::Error("not_run"),
        _ => {}
    }

    match output {
        Some(output) if output.timed_out => Kind::Error("timeout"),
        Some(output) if output.signal.is_some() => Kind::Failed("signal"),
        Some(output) if output.exit_code.is_some() => Kind::Failed("exit_code"),
        // The task has a result that is not a command's.
        None if task.result.is_some() => Kind::Failed("failed"),
        _ => Kind::Error("not_run"),
    }
}

/// Returns how long an attempt ran, or `None` if it has not finished.
fn attempt_seconds(attempt: &Attempt) -> Option<f64> {
    let started_at = attempt.started_at.unwrap_or(attempt.assigned_at);
    let duration = attempt.finished_at?.duration_since(started_at);
    Some(duration.as_secs_f64().max(0.0))
}

/// Returns the worker and the outcome of each attempt that failed, timed out, was lost or was not run.
fn failed_attempts(task: &TaskRecord) -> Vec<(String, AttemptOutcome)> {
    use AttemptOutcome::{Failed, LeaseExpired, NotRun, TimedOut};

    let mut failed = Vec::new();
    for attempt in &task.attempts {
        if let Some(outcome) = attempt.outcome
            && matches!(outcome, Failed | LeaseExpired | NotRun | TimedOut)
        {
            failed.push((attempt.worker_id.clone(), outcome));
        }
    }
    failed
}

/// Removes the escape sequences of terminals, which reports and logs can't show.
fn without_colours(output: CommandOutput) -> CommandOutput {
    // Each line is stripped on its own, so that a sequence that was cut off can't swallow the lines after it.
    let plain = |text: &str| -> String {
        let lines = text.split('\n').map(|line| anstream::adapter::strip_str(line).to_string());
        lines.collect::<Vec<_>>().join("\n")
    };
    CommandOutput { stdout: plain(&output.stdout), stderr: plain(&output.stderr), ..output }
}

/// Returns the end of `text`, within [`SHOWN_BYTES`] and [`SHOWN_LINES`].
fn last_lines(text: &str) -> Vec<&str> {
    let text = text.trim_end();
    let mut start = text.len().saturating_sub(SHOWN_BYTES);
    while !text.is_char_boundary(start) {
        start += 1;
    }

    let lines: Vec<&str> = text[start..].lines().collect();
    lines[lines.len().saturating_sub(SHOWN_LINES)..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(state: &str, rest: &str) -> TaskRecord {
        serde_json::from_str(&format!(
            r#"{{"task_id":"r-1","type":"command","priority":5,"state":"{state}","config":{{}},
                "timeout_seconds":1,"max_retries":0,"retry_backoff_seconds":1,
                "created_at":"2026-01-01T00:00:00Z","attempt":1{rest}}}"#
        ))
        .unwrap()
    }

    fn attempt(outcome: &str) -> String {
        format!(
            r#","attempts":[{{"attempt":1,"worker_id":"w","token":1,"assigned_at":"2026-01-01T00:00:00Z",
               "started_at":"2026-01-01T00:00:01Z","finished_at":"2026-01-01T00:00:03.5Z","outcome":"{outcome}"}}]"#
        )
    }

    #[test]
    fn every_end_has_its_kind() {
        let result = |fields: &str| format!(r#","error":"e","result":{{{fields}}}"#);
        for (state, rest, kind) in [
            ("completed", result(r#""exit_code":0,"duration_seconds":1.5"#), Kind::Passed),
            ("failed", result(r#""exit_code":3"#), Kind::Failed("exit_code")),
            ("failed", result(r#""signal":9"#), Kind::Failed("signal")),
            ("failed", result(r#""signal":15,"timed_out":true"#), Kind::Error("timeout")),
            ("failed", result(""), Kind::Error("not_run")),
            ("failed", r#","result":[1]"#.into(), Kind::Failed("failed")),
            ("failed", attempt("lease_expired"), Kind::Error("lost")),
            ("failed", attempt("timed_out"), Kind::Error("timeout")),
            ("failed", String::new(), Kind::Error("not_run")),
            ("cancelled", String::new(), Kind::Error("cancelled")),
        ] {
            assert_eq!(TaskOutcome::of(&task(state, &rest)).kind, kind, "{state} {rest}");
        }
    }

    #[test]
    fn escape_sequences_of_terminals_are_taken_out() {
        let colourful = r#","result":{"exit_code":1,
            "stdout":"\u001b[1;31mFAILED\u001b[0m a\tb\n\u001b]8;;http://x\u0007link\u001b]8;;\u001b\\\u001b(B \u001b[?25h\u001b[2Kc",
            "stderr":"\u001b[38;2;1;2;3mé\u001b[K\u001b]0;cut off\nnext"}"#;
        let output = TaskOutcome::of(&task("failed", colourful)).output;
        assert_eq!((&*output.stdout, &*output.stderr), ("FAILED a\tb\nlink c", "é\nnext"));
    }

    #[test]
    fn the_time_is_the_commands_or_else_the_attempts() {
        let with_result = task("completed", r#","result":{"exit_code":0,"duration_seconds":1.5}"#);
        assert_eq!(TaskOutcome::of(&with_result).seconds, 1.5);
        assert_eq!(TaskOutcome::of(&task("failed", &attempt("timed_out"))).seconds, 2.5);
    }

    #[test]
    fn a_printed_failure_shows_the_end_of_the_output() {
        let mut verdict = TaskOutcome::unknown("exit code 1");
        verdict.output.stdout = (1..=30).map(|n| format!("line {n}\n")).collect();
        verdict.output.stderr = "\u{1b}[31mred".into();
        let text = verdict.describe("a test", Palette::Plain);
        assert!(text.starts_with("FAILED a test: exit code 1\n  stdout | line 21\n"), "{text}");
        assert!(text.ends_with("line 30\n  stderr | red"), "{text}");
    }
}
