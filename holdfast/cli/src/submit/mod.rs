//! `coordinator submit`: one task a line, and with `--wait` what became of them.
//!
//! The run gets an id before anything is sent, and every task an id made of it and its number.
//! That makes sending repeatable (`send`), following cheap (`watch`) and the JUnit report
//! complete (`junit`): a task that was sent is in it once, whatever happened to it or to us.
//! However the run ends, by itself, by an error or by a signal, `Run::conclude` reports it.

mod failing_workers;
mod input;
pub(crate) mod junit;
mod quote;
mod run;
pub(crate) mod screen;
pub(crate) mod send;
pub(crate) mod stop;
pub mod target;
mod task_outcome;
pub(crate) mod waiting;
pub(crate) mod watch;

use super::files::supply::Supply;
use super::files::{self, FileOptions, Sources};
use super::run_record::{END_LIMIT, StartedRun, end, started_by};
use super::{CliError, ClusterArgs, amount, pair, print};
use api::name::one_line;
use api::run::NewRun;
use api::task::{CommandConfig, CommandLine, MAX_PRIORITY, NewTask, Requirements};
use client::Client;
use input::TaskLines;
use junit::Junit;
use otlp::context::TRACEPARENT_VARIABLE;
use quote::Template;
use run::{EarlyExit, Run};
use screen::Screen;
pub use send::SendError;
use send::{OutgoingTask, SendOutcome};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::io::{IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stop::Stop;
use waiting::WorkerNeeds;
use watch::Watch;
pub use watch::WatchError;

/// The most input that is read.
const MAX_INPUT_BYTES: u64 = 256 * 1024 * 1024;
/// The longest prefix of task ids.
const MAX_PREFIX_BYTES: usize = 200;
/// Maximum length of a run's name if the user gave none.
const MAX_NAME_CHARS: usize = 80;
/// Collection errors that are printed one by one.
const SHOWN_COLLECTION_ERRORS: usize = 20;

/// Submit one task per line, and optionally wait for the results.
///
/// The tasks run in the current directory and are not retried unless --max-retries is set, so that flaky
/// tests are noticed. Exit code with --wait: 0 all completed; 1 a task failed or was cancelled, or pytest could
/// not collect a file; 2 unknown. Blank lines are skipped; with a template that runs pytest, so is all but the
/// tests in the output of `pytest --collect-only -q`. The variable TRACEPARENT, if set, is passed on with the
/// tasks.
///
/// SIGINT, SIGTERM and SIGHUP end the command within 2 seconds: it reports what is known and says how to
/// continue. The tasks keep running.
///
/// Example: pytest --collect-only -q | coordinator submit --template 'pytest {}' --wait --junit results.xml
#[derive(Debug, clap::Args)]
pub struct SubmitCommand {
    /// Where the cluster is.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    #[command(flatten)]
    monitor: crate::verdict::VerdictArgs,
    /// Files with one task per line; `-` or none is standard input.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// The command; {} is replaced with the line, quoted for the shell. Without a template, the line is the
    /// command.
    #[arg(long)]
    pub template: Option<String>,
    /// Type of the tasks. For types other than command and noop, a line is the task's config as JSON.
    #[arg(long = "type", default_value = "command", value_name = "TYPE")]
    pub kind: String,
    /// A label that the worker must have.
    #[arg(long = "label", value_parser = pair, value_name = "KEY=VALUE")]
    pub labels: Vec<(String, String)>,
    /// Labels of which the worker must have at least one; repeat the option for each.
    #[arg(long = "any-label", value_parser = pair, value_name = "KEY=VALUE")]
    pub any_labels: Vec<(String, String)>,
    /// A resource that the task needs on its worker.
    #[arg(long = "resource", value_parser = amount, value_name = "KEY=NUMBER")]
    pub resources: Vec<(String, u64)>,
    /// Priority, 0 to 9; higher runs first.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=i64::from(MAX_PRIORITY)))]
    pub priority: Option<u8>,
    /// Time limit of an attempt, seconds.
    #[arg(long, value_parser = seconds, value_name = "SECONDS", allow_negative_numbers = true)]
    pub timeout_seconds: Option<f64>,
    /// How often a failed task is retried.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub max_retries: u32,
    /// Working directory of the tasks; by default the current one.
    #[arg(long, value_name = "DIRECTORY")]
    pub cwd: Option<PathBuf>,
    /// Send the project that the working directory is in, so that the workers need not have it. Ignored files and
    /// environments, such as .venv, need --include.
    #[arg(long)]
    pub send: bool,
    #[command(flatten)]
    sent_files: FileOptions,
    /// An environment variable for the tasks.
    #[arg(long = "env", value_parser = pair, value_name = "KEY=VALUE")]
    pub env: Vec<(String, String)>,
    /// Prefix of the task ids, instead of a new run id. The same input with the same prefix is the same run:
    /// tasks that the cluster still has in memory are not submitted again.
    #[arg(long, value_parser = prefix)]
    pub id_prefix: Option<String>,
    /// Name of the run; by default the template, or the first line.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub name: Option<String>,
    /// Wait until every task has ended.
    #[arg(long)]
    pub wait: bool,
    /// Write a JUnit report with every task; `-` is standard output. Until the run has ended, the file holds an
    /// error.
    #[arg(long, value_name = "FILE", requires = "wait")]
    pub junit: Option<PathBuf>,
    /// Exit with code 2 if no worker can run the tasks for 5 seconds, instead of waiting for one.
    #[arg(long)]
    pub fail_if_unplaceable: bool,
    /// Print only the result: no progress, no failures.
    #[arg(long)]
    pub quiet: bool,
    /// Give up when no coordinator has responded for this many seconds.
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    pub give_up_seconds: u64,
}

/// What is submitted belongs to the trace that this process was started in, if it was told one.
pub(crate) fn in_callers_trace(client: &Client) -> Client {
    let told = std::env::var(TRACEPARENT_VARIABLE).ok().filter(|text| otlp::context::parse(text).is_some());
    told.map_or_else(|| client.clone(), |place| client.with_traceparent(place.trim()))
}

/// A number of seconds above 0.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds.is_finite() => Ok(seconds),
        _ => Err(format!("{text:?} is not a number of seconds above 0")),
    }
}

fn prefix(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "._:-".contains(c);
    if text.is_empty() || text.len() > MAX_PREFIX_BYTES || !text.chars().all(fits) {
        return Err(format!("{text:?}: up to {MAX_PREFIX_BYTES} letters, digits and . _ : - are allowed"));
    }
    Ok(text.to_owned())
}

impl SubmitCommand {
    /// Submits, waits if asked to, and returns the exit code.
    pub async fn run(self) -> Result<u8, CliError> {
        let watching = |source| CliError::Io { what: "watching for signals".into(), source };
        let stop = Stop::listen().map_err(watching)?;
        let screen = Screen::new(self.quiet);
        if self.sent_files.list_files {
            let snapshot = Sources::of(Path::new(&self.cwd()?), &self.sent_files)?.snapshot(&screen).await?;
            return files::list(&snapshot, self.sent_files.limits(), self.cluster.json);
        }

        let mut run = Run::new(&self, &screen);
        let outcome = tokio::select! {
            // First: what ends this process may have cut off its input, too.
            biased;
            signal = stop.received() => Err(EarlyExit::Signal(signal)),
            outcome = self.submit(&mut run) => outcome.map_err(EarlyExit::Failed),
            never = screen.break_silence() => match never {},
        };
        run.conclude(outcome)
    }

    /// All that takes time; `run` holds what is known at any moment.
    async fn submit(&self, run: &mut Run<'_>) -> Result<(), CliError> {
        if let Some(path) = &self.junit {
            let report = run.report.insert(Junit::open(path).await.map_err(|source| writing(path, source))?);
            if self.cluster.json && report.is_on_standard_output() {
                return Err(CliError::Usage("--json and --junit can't both use standard output".into()));
            }
        }
        let client = self.cluster.client()?;
        let supply = Supply::new(&client, run.screen);
        tokio::select! {
            never = supply.run() => match never {},
            error = supply.failure() => Err(CliError::CouldNotTell(error.to_string())),
            outcome = self.submit_input(run, &client, &supply) => outcome,
        }
    }

    async fn submit_input(
        &self,
        run: &mut Run<'_>,
        client: &Client,
        supply: &Supply<'_>,
    ) -> Result<(), CliError> {
        let template = self.template()?;
        let runs_pytest = template.as_ref().is_some_and(Template::runs_pytest);
        let mut input = self.read(run).await?;
        if runs_pytest && input.contains(&b'\x1b') {
            input = anstream::adapter::strip_bytes(&input).into_vec();
        }
        let chosen = input::choose(&input, runs_pytest)
            .map_err(|e| CliError::Usage(format!("the input can't be used: {e}")))?;
        self.remark_on(&chosen);
        if chosen.lines.is_empty() {
            let why = chosen.collection_errors.first().map(|error| format!("; pytest: {error}"));
            return Err(CliError::Usage(format!("the input has no task{}", why.unwrap_or_default())));
        }
        let run_id = self
            .id_prefix
            .clone()
            .unwrap_or_else(|| format!("run-{}", ulid::Ulid::generate().to_string().to_lowercase()));
        let files = self.send_files(client, supply, &run_id, run).await?;
        let jobs = self.jobs(&run_id, template.as_ref(), &chosen.lines, files.as_ref())?;
        let wanted = WorkerNeeds {
            kind: self.kind.clone(),
            requirements: self.requirements(),
            monitor: self.monitor.clone(),
        };
        if self.fail_if_unplaceable {
            run.screen.doing("waiting for a worker that can run the tasks");
            wanted.is_offered(client, waiting::PATIENCE).await?;
        }
        run.begin(&run_id, jobs, &chosen.collection_errors);
        let sent = self.send(&in_callers_trace(client), run, &run_id).await;
        let sent = sent.map_err(|source| CliError::NotSubmitted {
            advice: how_to_go_on(&run_id),
            run_id: run_id.clone(),
            source,
        })?;
        let before = match sent.known_before {
            0 => String::new(),
            n => format!(" ({} had been submitted before)", print::grouped(n)),
        };
        let taken = print::counted(sent.taken, "task");
        run.screen.remark(&format!("run {}: {taken} submitted as {run_id}{before}", run.number));
        if !self.wait {
            self.print_ids(&run_id, run);
            return Ok(());
        }
        run.wait();
        let ids: Vec<String> = run.jobs.iter().map(|job| job.task_id.clone()).collect();
        let mut watch = Watch::new(client, ids, wanted, self.fail_if_unplaceable);
        watch.follow(Duration::from_secs(self.give_up_seconds), run).await?;
        // It would end by itself some seconds later.
        let _ = tokio::time::timeout(END_LIMIT, end(client, &run.number.to_string(), None)).await;
        Ok(())
    }

    /// With `--send`, sends the project and returns the variable that describes it.
    async fn send_files(
        &self,
        client: &Client,
        supply: &Supply<'_>,
        run_id: &str,
        run: &mut Run<'_>,
    ) -> Result<Option<(String, String)>, CliError> {
        if !self.send && self.sent_files != FileOptions::default() {
            return Err(CliError::Usage("--include, --exclude and the --max-send limits need --send".into()));
        }
        if !self.send {
            return Ok(None);
        }
        if self.kind != "command" {
            return Err(CliError::Usage("--send is for tasks of type command".into()));
        }

        let cwd = PathBuf::from(self.cwd()?);
        let mut sources = Sources::of(&cwd, &self.sent_files)?;
        sources.leave_out_outputs(self.junit.iter().filter_map(|file| std::path::absolute(file).ok()));
        let snapshot = sources.snapshot(run.screen).await?;
        if let Some(why) = files::why_withheld(client, &snapshot, self.sent_files.limits()).await {
            return Err(CliError::Usage(format!("--send: {}", print::visible(&why.to_string()))));
        }

        let links = files::hints::links_leading_out(&snapshot, &cwd);
        links.iter().for_each(|line| run.screen.remark(line));

        let description = sources.describe(run_id, &snapshot, true);
        supply.offer(Some(snapshot.clone()));
        run.sent = Some(run::SentFiles { snapshot, cwd, project: sources.project });
        supply.deliver().await.map_err(|error| CliError::CouldNotTell(error.to_string()))?;
        Ok(Some(description.variable()))
    }

    /// Starts the run and submits its tasks.
    async fn send(&self, client: &Client, run: &mut Run<'_>, run_id: &str) -> Result<SendOutcome, SendError> {
        let first =
            || self.template.as_ref().or(run.jobs.first().map(|job| &job.line)).cloned().unwrap_or_default();
        let record = NewRun {
            run_id: run_id.to_owned(),
            name: self.name.clone().unwrap_or_else(|| one_line(&first(), MAX_NAME_CHARS)),
            started_by: started_by(),
            ..NewRun::default()
        };
        let give_up = Duration::from_secs(self.give_up_seconds);
        let started = StartedRun::start(client, &record, give_up, run.screen).await;
        let total = run.jobs.len();
        let started = started.map_err(|source| SendError { sent: SendOutcome::default(), total, source })?;
        run.number = started.number;
        for job in &mut run.jobs {
            job.body.run = Some(run.number);
        }
        send::send(client, &run.jobs, Some(&started), give_up, run.screen).await
    }

    fn template(&self) -> Result<Option<Template>, CliError> {
        match &self.template {
            Some(_) if self.kind != "command" => {
                Err(CliError::Usage("--template is for tasks of type command".into()))
            }
            Some(text) => Template::parse(text).map(Some).map_err(|e| CliError::Usage(e.to_string())),
            None => Ok(None),
        }
    }

    /// The whole input, read by a separate thread so that a signal is handled while no input arrives.
    async fn read(&self, run: &Run<'_>) -> Result<Vec<u8>, CliError> {
        let files = if self.files.is_empty() { vec![PathBuf::from("-")] } else { self.files.clone() };
        if files.iter().any(|path| path == Path::new("-")) {
            if std::io::stdin().is_terminal() {
                run.screen.remark("reading tasks from the terminal, one per line; press Ctrl-D to finish");
            }
            run.screen.doing("still reading tasks from standard input");
        }
        let (done, input) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || done.send(read_all(&files)));
        input.await.unwrap_or_else(|_| Err(CliError::CouldNotTell("the input could not be read".into())))
    }

    fn remark_on(&self, chosen: &TaskLines<'_>) {
        if chosen.skipped > 0 && !self.quiet {
            print::say(&format!("skipped {} lines of pytest's summary", chosen.skipped));
        }
        for error in chosen.collection_errors.iter().take(SHOWN_COLLECTION_ERRORS) {
            print::say(&format!("pytest could not collect everything: {}", print::visible(error)));
        }
    }

    /// The working directory of the tasks.
    fn cwd(&self) -> Result<String, CliError> {
        let cwd = match &self.cwd {
            // Links are not followed inside a tree, so a folder that is sent goes by its real path.
            Some(cwd) if self.send || self.sent_files.list_files => cwd.canonicalize(),
            Some(cwd) => std::path::absolute(cwd),
            None => std::env::current_dir(),
        };
        let cwd =
            cwd.map_err(|source| CliError::Io { what: "finding the working directory".into(), source })?;
        let cwd = cwd.into_os_string().into_string();
        cwd.map_err(|d| CliError::Usage(format!("the working directory {d:?} is not UTF-8")))
    }

    /// The tasks, each with its id. `files` is the variable that describes what was sent for them.
    fn jobs(
        &self,
        run_id: &str,
        template: Option<&Template>,
        lines: &[&str],
        files: Option<&(String, String)>,
    ) -> Result<Vec<OutgoingTask>, CliError> {
        let cwd = self.cwd()?;
        let width = lines.len().to_string().len().max(5);
        let numbered = lines.iter().enumerate();
        numbered
            .map(|(number, line)| {
                let config = match self.kind.as_str() {
                    "command" => self.command(&cwd, template, line, files)?,
                    "noop" => RawValue::from_string("{}".into()).map_err(cannot_encode)?,
                    kind => serde_json::from_str(line).map_err(|e| {
                        CliError::Usage(format!(
                            "task {}: the config of a {kind} task is JSON: {e}",
                            number + 1
                        ))
                    })?,
                };
                let task_id = format!("{run_id}-{:0width$}", number + 1);
                let body = NewTask { task_id: Some(task_id.clone()), ..self.body(config) };
                Ok(OutgoingTask { task_id, line: (*line).to_owned(), body })
            })
            .collect()
    }

    fn command(
        &self,
        cwd: &str,
        template: Option<&Template>,
        line: &str,
        files: Option<&(String, String)>,
    ) -> Result<Box<RawValue>, CliError> {
        let command = template.map_or_else(|| line.to_owned(), |t| t.render(line));
        let config = CommandConfig {
            command: CommandLine::Shell(command),
            cwd: Some(cwd.to_owned()),
            env: self.env.iter().chain(files).cloned().collect(),
            output_limit_bytes: None,
        };
        if let Some(name) = config.dropped_variable() {
            return Err(CliError::Usage(format!(
                "--env {name:?}: a shell does not pass this variable on; rename it"
            )));
        }
        to_raw_value(&config).map_err(cannot_encode)
    }

    fn requirements(&self) -> Requirements {
        // A worker of an earlier release would ignore what was sent, and use its own folder.
        let takes_files = self.send.then(|| (api::tree::LABEL.to_owned(), api::tree::LABEL_VALUE.to_owned()));
        Requirements {
            labels: self.labels.iter().cloned().chain(takes_files).collect(),
            resources: self.resources.iter().cloned().collect(),
            any_of: self.any_labels.iter().map(|label| std::iter::once(label.clone()).collect()).collect(),
        }
    }

    fn body(&self, config: Box<RawValue>) -> NewTask {
        let requirements = self.requirements();
        NewTask {
            task_id: None,
            kind: self.kind.clone(),
            priority: self.priority,
            config: Some(config),
            requirements: (!requirements.is_empty()).then_some(requirements),
            timeout_seconds: self.timeout_seconds,
            max_retries: Some(self.max_retries),
            retry_backoff_seconds: None,
            run: None,
        }
    }

    fn print_ids(&self, run_id: &str, run: &Run<'_>) {
        let ids = run.jobs.iter().map(|job| job.task_id.as_str());
        if self.cluster.json {
            print::json(&json!({ "run": run.number, "run_id": run_id, "task_ids": ids.collect::<Vec<_>>() }));
        } else {
            print::out(&ids.collect::<Vec<_>>().join("\n"));
        }
    }
}

/// Reads file after file.
fn read_all(files: &[PathBuf]) -> Result<Vec<u8>, CliError> {
    let mut input = Vec::new();
    for path in files {
        let reading = |source| CliError::Io { what: format!("reading {}", path.display()), source };
        let start = input.len();
        let left = (MAX_INPUT_BYTES + 1).saturating_sub(start as u64);
        if path == Path::new("-") {
            std::io::stdin().lock().take(left).read_to_end(&mut input).map_err(reading)?;
        } else {
            let file = std::fs::File::open(path).map_err(reading)?;
            file.take(left).read_to_end(&mut input).map_err(reading)?;
        }
        if input.len() as u64 > MAX_INPUT_BYTES {
            return Err(CliError::Usage(format!(
                "the input has more than {MAX_INPUT_BYTES} bytes; split it into several runs"
            )));
        }
        match program::input::decode(&input[start..]).map_err(reading)? {
            Cow::Borrowed(text) => {
                let mark = start..input.len() - text.len();
                input.drain(mark);
            }
            Cow::Owned(text) => {
                input.truncate(start);
                input.extend(text);
            }
        }
        input.push(b'\n');
    }
    Ok(input)
}

/// Sees to it that an old report does not outlive a command line that is refused, for which nothing is run.
pub fn refuse(arguments: &[OsString], why: &str) {
    if !arguments.iter().any(|argument| argument == "submit" || argument == "test") {
        return;
    }
    let path = arguments.iter().enumerate().find_map(|(at, option)| {
        let joined = option.as_bytes().strip_prefix(b"--junit=").map(OsStr::from_bytes);
        joined.or(arguments.get(at + 1).filter(|_| option == "--junit").map(OsString::as_os_str))
    });
    if let Some(path) = path {
        // If that fails too, the exit code has to do.
        let _ = junit::refuse_old(path.into(), why);
    }
}

fn how_to_go_on(run_id: &str) -> String {
    format!(
        "To continue, run the same command with the same input and --id-prefix {run_id}: tasks that the cluster \
             already has are not submitted again. Single tasks: {} tasks show {run_id}-00001",
        print::program()
    )
}

pub(crate) fn writing(path: &Path, source: std::io::Error) -> CliError {
    CliError::Io { what: format!("writing {}", path.display()), source }
}

fn cannot_encode(error: serde_json::Error) -> CliError {
    CliError::Usage(format!("the task can't be encoded: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_command() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let twice = [file.path().to_owned(), file.path().to_owned()];
        std::fs::write(&file, "\u{feff}true").unwrap();
        assert_eq!(read_all(&twice).unwrap(), b"true\ntrue\n");
        std::fs::write(&file, b"\xff\xfel\0s\0").unwrap();
        assert_eq!(read_all(&twice).unwrap(), b"ls\nls\n");
        std::fs::write(&file, b"l\0s\0").unwrap();
        assert!(program::error_chain(&read_all(&twice).unwrap_err()).contains("save it as UTF-8"));
    }
}
