//! The state of a `submit` run: it counts the tasks as they end, prints failures, and reports the result.
//!
//! [`Run`] is up to date at every `await`, so that [`Run::conclude`] can report what is known after a signal or an
//! error too.

use super::failing_workers::FailingWorkers;
use super::junit::{Head, Junit};
use super::screen::{Counts, Screen};
use super::send::OutgoingTask;
use super::task_outcome::{Kind, TaskOutcome};
use super::watch::{self, Observer, RunningTasks};
use super::{SubmitCommand, how_to_continue, writing};
use crate::differences::files::Group;
use crate::differences::mentions::Mentions;
use crate::differences::{self, Difference};
use cli_base::print::Stream;
use cli_base::{CliError, EXIT_NOT_SO, EXIT_UNKNOWN, print};
use program::units::Span;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trees::Snapshot;

/// The number of failures that are printed with their output. Further failures get one line each.
const DETAILED_FAILURES: usize = 50;
/// The most failures that `--json` lists.
const LISTED_FAILURES: usize = 1000;
/// The most characters of a task's line that a progress message shows.
const SHOWN_CHARACTERS: usize = 100;

/// Why the command ended before its work was done.
#[derive(Debug)]
pub enum EarlyExit {
    Failed(CliError),
    /// A signal arrived. The text describes it, such as "interrupted".
    Signal(&'static str),
}

/// What is known of a run.
///
/// A task's *position* is its index in `tasks`. The files that pytest could not collect count as failed tasks, and get
/// the positions after those. The modules `watch` and `junit` call a position the task's number.
pub struct Run<'a> {
    command: &'a SubmitCommand,
    pub screen: &'a Screen,
    /// The JUnit report, if `--junit` was given.
    pub report: Option<Junit>,
    /// The prefix of the task ids. It is set before the first task is sent.
    run_id: Option<String>,
    /// The cluster's number for the run, once the run is started there.
    pub number: u64,
    /// The tasks that were submitted, or are about to be.
    pub tasks: Vec<OutgoingTask>,
    collection_errors: Vec<CollectionError>,
    /// The start of the command by the wall clock, for the report.
    started_at: jiff::Timestamp,
    /// The start of the command by the monotonic clock, for measuring its duration.
    started: Instant,
    /// True once all tasks are submitted and the command waits for them.
    is_waiting: bool,
    /// Whether each task has been counted, by its position.
    is_counted: Vec<bool>,
    counts: Counts,
    /// The number of failed tasks that no worker could run.
    not_run_count: u64,
    /// The tasks that did not pass, as `--json` lists them.
    failures: Vec<serde_json::Value>,
    failing_workers: FailingWorkers,
    /// The current reason why nothing starts, so that it is printed only when it changes.
    why_idle: Option<String>,
    /// Whether the cluster was unreachable at the last try, so that an outage is announced only once.
    is_unreachable: bool,
    /// The files that were sent, if `--send` was given.
    pub sent_files: Option<SentFiles>,
}

/// The files that were sent for a run's tasks. They are needed for hints about files that were not sent.
pub struct SentFiles {
    pub snapshot: Arc<Snapshot>,
    pub cwd: PathBuf,
    pub project: PathBuf,
}

/// A file that pytest could not collect.
struct CollectionError {
    file: String,
    message: String,
}

impl CollectionError {
    /// Parses a line such as `ERROR tests/test_a.py - No module named 'x'`.
    fn parse(line: &str) -> CollectionError {
        let (file, why) = line.split_once(" - ").unwrap_or((line, "see the output of pytest"));
        CollectionError {
            file: file.trim_start_matches("ERROR ").to_owned(),
            message: format!("not collected: {why}"),
        }
    }
}

impl<'a> Run<'a> {
    /// Creates a run that has no tasks yet.
    pub fn new(command: &'a SubmitCommand, screen: &'a Screen) -> Run<'a> {
        Run {
            command,
            screen,
            report: None,
            run_id: None,
            number: 0,
            tasks: Vec::new(),
            collection_errors: Vec::new(),
            started_at: jiff::Timestamp::now(),
            started: Instant::now(),
            is_waiting: false,
            is_counted: Vec::new(),
            counts: Counts::default(),
            not_run_count: 0,
            failures: Vec::new(),
            failing_workers: FailingWorkers::default(),
            why_idle: None,
            is_unreachable: false,
            sent_files: None,
        }
    }

    /// Records the tasks just before they are sent. After this call, the cluster may have any of them.
    pub fn begin_sending(&mut self, run_id: &str, tasks: Vec<OutgoingTask>, collection_errors: &[&str]) {
        self.run_id = Some(run_id.to_owned());
        self.collection_errors = collection_errors.iter().map(|line| CollectionError::parse(line)).collect();
        self.tasks = tasks;
    }

    /// Records that the cluster has all tasks, shows the progress bar, and counts the collection errors.
    pub fn begin_waiting(&mut self) {
        let total = self.tasks.len() + self.collection_errors.len();
        self.is_waiting = true;
        self.is_counted = vec![false; total];
        self.counts.total = total as u64;
        self.screen.begin(total as u64);

        for position in self.tasks.len()..total {
            let message = self.collection_errors[position - self.tasks.len()].message.as_str();
            let outcome = TaskOutcome { kind: Kind::Error("not_collected"), ..TaskOutcome::unknown(message) };
            self.record(position, &outcome);
        }
    }

    /// Counts the outcome of the task at `position`, adds it to the report, and prints a failure. Only the first outcome of a
    /// task counts.
    fn record(&mut self, position: usize, outcome: &TaskOutcome) {
        if self.is_counted.get(position).is_none_or(|is_counted| *is_counted) {
            return;
        }
        self.is_counted[position] = true;

        match outcome.kind {
            Kind::Passed => self.counts.passed += 1,
            Kind::Error("cancelled") => self.counts.cancelled += 1,
            Kind::Failed(_) | Kind::Error(_) => self.counts.failed += 1,
            Kind::Unknown => self.counts.unknown += 1,
        }
        if outcome.kind == Kind::Error("not_run") {
            self.not_run_count += 1;
        }
        self.failing_workers.add(&outcome.failed_attempts);

        let task = self.tasks.get(position);
        let line = match task {
            Some(task) => &task.line,
            None => &self.collection_errors[position - self.tasks.len()].file,
        };
        if let Some(report) = &mut self.report {
            report.add(position, line, outcome);
        }
        if outcome.kind == Kind::Passed {
            return;
        }

        // Unknown outcomes are not printed one by one. The summary at the end covers them all.
        if !self.command.quiet && outcome.kind != Kind::Unknown {
            self.print_failure(line, outcome);
        }
        if self.failures.len() < LISTED_FAILURES {
            self.failures.push(json!({
                "task_id": task.map(|task| &task.task_id),
                "line": line,
                "error": outcome.message,
                "exit_code": outcome.output.exit_code,
                "signal": outcome.output.signal,
                "timed_out": outcome.output.timed_out,
            }));
        }
    }

    /// Prints a failed task. The first failures come with their output, and with hints about files that were not sent.
    fn print_failure(&self, line: &str, outcome: &TaskOutcome) {
        let text = outcome.describe(line, Stream::Err.palette());
        if self.failures.len() >= DETAILED_FAILURES {
            self.screen.say(text.lines().next().unwrap_or_default());
            return;
        }

        self.screen.say(&text);
        if let Some(SentFiles { snapshot, cwd, project }) = &self.sent_files {
            let mut mentions = Mentions::new(snapshot, cwd, project);
            mentions.read("", &text);
            let undecided = mentions.unsent.iter().filter(|path| !snapshot.excludes(path));
            let undecided = Vec::from_iter(undecided.cloned().map(Group::single).map(Difference::Files));

            for hint in differences::lines(&undecided, cwd).into_iter().chain(mentions.notes_on_excluded()) {
                self.screen.say(&format!("  {hint}"));
            }
        }
    }

    /// Writes the report, prints the summary, and returns the exit code.
    pub fn conclude(mut self, outcome: Result<(), EarlyExit>) -> Result<u8, CliError> {
        let why_stopped = match outcome {
            Ok(()) if self.is_waiting => None,
            // Without --wait, there are no results to report.
            Ok(()) => return Ok(if self.collection_errors.is_empty() { 0 } else { EXIT_NOT_SO }),
            Err(EarlyExit::Signal(what)) if self.is_waiting => {
                Some(format!("{what}; the tasks keep running"))
            }
            Err(EarlyExit::Failed(CliError::Stopped(why))) if self.is_waiting => Some(why.to_string()),
            Err(exit) => return Err(self.conclude_without_results(exit)),
        };

        // If the command stopped waiting, every task that has not ended counts as unknown.
        if let Some(why) = &why_stopped {
            let unknown = TaskOutcome::unknown(why.clone());
            for position in 0..self.is_counted.len() {
                self.record(position, &unknown);
            }
        }

        // A report on standard output must have that stream to itself.
        let report_is_on_standard_output = self.report.as_ref().is_some_and(Junit::is_on_standard_output);
        let summary_stream = if report_is_on_standard_output { Stream::Err } else { Stream::Out };

        let run_id = self.run_id.clone().unwrap_or_default();
        let took = self.started.elapsed();
        let written = match self.report.take() {
            Some(report) => report.finish(&Head { run_id: &run_id, started_at: self.started_at, took }),
            None => Ok(()),
        };

        // The summary is printed even if the report could not be written.
        self.screen.end();
        if let Some(why) = why_stopped {
            print::say(&format!("{why}. {}", how_to_continue(&run_id, self.tasks.len())));
        }
        self.print_summary(&run_id, took, summary_stream);

        match (written, &self.command.junit) {
            (Err(source), Some(path)) => Err(writing(path, source)),
            _ => Ok(self.exit_code()),
        }
    }

    /// Returns the exit code of a run whose tasks have all been counted.
    fn exit_code(&self) -> u8 {
        let counts = self.counts;
        if counts.unknown > 0 {
            return EXIT_UNKNOWN;
        }
        if counts.failed == 0 && counts.cancelled == 0 {
            return 0;
        }

        // Tasks that no worker could run say nothing about the code, so with --send the result is unknown. Without
        // --send, the exit code stays 1, as in releases up to 0.2.0, because scripts may rely on that.
        let only_not_run = counts.cancelled == 0 && counts.failed == self.not_run_count;
        if only_not_run && self.command.send { EXIT_UNKNOWN } else { EXIT_NOT_SO }
    }

    /// Ends a run that has no results to show. Returns the command's error, and writes that error into the report.
    fn conclude_without_results(&self, exit: EarlyExit) -> CliError {
        let error = match (exit, &self.run_id) {
            (EarlyExit::Failed(error), _) => error,
            (EarlyExit::Signal(what), None) => {
                CliError::CouldNotTell(format!("{what} before anything was submitted"))
            }
            (EarlyExit::Signal(what), Some(run_id)) => CliError::CouldNotTell(format!(
                "{what}; some tasks of {run_id} may have been submitted. {}",
                how_to_continue(run_id, self.tasks.len())
            )),
        };

        if let Some(report) = &self.report
            && let Some(path) = &self.command.junit
            && let Err(source) = report.fail(&error.to_string())
        {
            print::error(&writing(path, source).to_string());
        }
        self.screen.end();
        error
    }

    /// Prints the totals and the workers on which attempts failed: as JSON, or else as text on `stream`.
    fn print_summary(&self, run_id: &str, took: Duration, stream: Stream) {
        let counts = self.counts;
        if self.command.cluster.json {
            print::json(&json!({
                "run": self.number,
                "run_id": run_id,
                "total": counts.total,
                "completed": counts.passed,
                "failed": counts.failed,
                "cancelled": counts.cancelled,
                "unknown": counts.unknown,
                "seconds": took.as_secs_f64(),
                "workers": self.failing_workers.by_worker(),
                "failures": self.failures,
            }));
            return;
        }

        let outcomes = counts.describe(stream.palette());
        let tasks = print::counted(counts.total as usize, "task");
        let took = print::result_time(took);

        let print_line = stream.writer();
        print_line(&format!("{outcomes} of {tasks} in {took} ({run_id})"));
        for line in self.failing_workers.describe() {
            print_line(&print::visible(&line));
        }
    }

    /// Describes the progress, with the task that has run longest or else the reason why nothing starts.
    fn describe_activity(&self, running: &RunningTasks, why_idle: Option<&str>) -> String {
        let progress = self.counts.progress();
        let Some((position, longest)) = running.iter().min_by_key(|(_, task)| task.since) else {
            return match why_idle {
                Some(why) => format!("{progress}; nothing starts: {}", print::visible(why)),
                None => progress,
            };
        };

        let full_line = self.tasks.get(*position).map_or("", |task| task.line.as_str());
        let shortened: String = full_line.chars().take(SHOWN_CHARACTERS).collect();
        let line = print::visible(&shortened);

        let count = running.len();
        let lasted = Span::from(longest.since.elapsed());
        let worker = print::visible(&longest.worker_id);
        format!("{progress}; {count} running, the longest for {lasted} on {worker}: {line}")
    }
}

impl Observer for Run<'_> {
    fn ended(&mut self, position: usize, end: watch::WatchOutcome) {
        let outcome = match end {
            watch::WatchOutcome::Final(task) => TaskOutcome::of(&task),
            watch::WatchOutcome::NotThere => TaskOutcome::unknown("the cluster does not know this task"),
        };
        self.record(position, &outcome);
        self.screen.progress(&self.counts);
    }

    fn sweep_succeeded(&mut self, running: &RunningTasks, why: Option<&str>) {
        self.is_unreachable = false;
        self.screen.set_activity(self.describe_activity(running, why));

        if why != self.why_idle.as_deref() {
            self.why_idle = why.map(str::to_owned);
            if let Some(why) = why {
                self.screen.remark(&format!("nothing starts: {}", print::visible(why)));
            }
        }
    }

    fn unreachable(&mut self, silent_for: Duration, why: &str) {
        let seconds_left = self.command.give_up_seconds.saturating_sub(silent_for.as_secs());
        let status = format!("the cluster is unreachable, retrying for {seconds_left} s: {why}");
        if !self.is_unreachable {
            self.is_unreachable = true;
            self.screen.remark(&status);
        }
        self.screen.set_activity(status);
    }
}
