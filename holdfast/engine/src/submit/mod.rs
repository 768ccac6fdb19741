//! The `submit` command: it submits one task for each line of its input, and with `--wait` reports how they ended.
//!
//! The run gets an id before anything is sent, and each task's id consists of the run's id and the task's number.
//! That makes sending repeatable (`send`), following cheap (`watch`) and the JUnit report complete (`junit`): each
//! task that was sent appears in the report once, whatever happened to the task or to this process.
//!
//! Whether the run ends by itself, by an error or by a signal, `Run::conclude` reports it.

mod failing_workers;
mod input;
pub mod junit;
mod quote;
mod run;
pub mod screen;
pub mod send;
pub mod stop;
pub mod target;
mod task_outcome;
pub mod waiting;
pub mod watch;

use crate::callers_trace;
use crate::differences;
use crate::files::supply::Supply;
use crate::files::{self, FileOptions, Sources};
use crate::project::Settings;
use crate::run_record::{END_LIMIT, StartedRun, end, started_by};
use crate::variables::{EnvOption, Passed, stored};
use api::name::one_line;
use api::run::NewRun;
use api::task::{CommandConfig, CommandLine, MAX_PRIORITY, NewTask, Requirements};
use cli_base::error::{SendError, SendOutcome};
use cli_base::{CliError, ClusterArgs, amount, pair, print};
use client::Client;
use input::TaskLines;
use junit::Junit;
use quote::Template;
use run::{EarlyExit, Run};
use screen::Screen;
use send::OutgoingTask;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::io::{ErrorKind, IsTerminal, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stop::Stop;
use waiting::WorkerNeeds;
use watch::Watch;

/// The most input that is read.
const MAX_INPUT_BYTES: u64 = 256 * 1024 * 1024;
/// The longest prefix of task ids.
const MAX_PREFIX_BYTES: usize = 200;
/// Maximum length of a run's name if the user gave none.
const MAX_NAME_CHARS: usize = 80;
/// The most collection errors of pytest that are printed.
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
    monitor: cli_base::verdict::VerdictArgs,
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
    /// An environment variable for the tasks. NAME alone passes this shell's value, which the cluster does not store;
    /// that needs --wait.
    #[arg(long = "env", value_parser = EnvOption::parse, value_name = "NAME[=VALUE]")]
    env: Vec<EnvOption>,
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

/// Parses an option's value as a number of seconds above 0.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds.is_finite() => Ok(seconds),
        _ => Err(format!("{text:?} is not a number of seconds above 0")),
    }
}

/// Checks the value of `--id-prefix`.
fn prefix(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._:-".contains(c);
    if text.is_empty() || text.len() > MAX_PREFIX_BYTES || !text.chars().all(is_allowed) {
        return Err(format!("{text:?}: up to {MAX_PREFIX_BYTES} letters, digits and . _ : - are allowed"));
    }
    Ok(text.to_owned())
}

impl SubmitCommand {
    /// Submits, waits if asked to, and returns the exit code.
    pub async fn run(self) -> Result<u8, CliError> {
        let cannot_listen = |source| CliError::Io { what: "watching for signals".into(), source };
        let stop = Stop::listen().map_err(cannot_listen)?;
        let screen = Screen::new(self.quiet);
        if self.sent_files.list_files {
            let cwd = PathBuf::from(self.cwd()?);
            let sources = Sources::of(&cwd, &self.sent_files, &Settings::find(&cwd)?)?;
            let snapshot = sources.snapshot(&screen).await?;
            return files::list(&sources, &snapshot, self.sent_files.limits(), self.cluster.json);
        }

        let mut run = Run::new(&self, &screen);
        let outcome = tokio::select! {
            // The signal is checked first, because whatever ends this process may also have cut off its input.
            biased;
            signal = stop.received() => Err(EarlyExit::Signal(signal)),
            outcome = self.submit(&mut run) => outcome.map_err(EarlyExit::Failed),
            never = screen.break_silence() => match never {},
        };
        run.conclude(outcome)
    }

    /// Does everything that may take time. A signal can cancel it at any `await`, so it keeps its state in `run`.
    async fn submit(&self, run: &mut Run<'_>) -> Result<(), CliError> {
        if let Some(path) = &self.junit {
            let report = run.report.insert(Junit::open(path).await.map_err(|source| writing(path, source))?);
            if self.cluster.json && report.is_on_standard_output() {
                return Err(CliError::Usage("--json and --junit can't both use standard output".into()));
            }
        }

        // The supply sends the files of `--send`, and has to keep running for as long as the tasks may need them.
        let client = self.cluster.client()?;
        let supply = Supply::new(&client, run.screen);
        let run_id = self.id_prefix.clone().unwrap_or_else(new_run_id);
        let passed = self.read_passed()?;
        tokio::select! {
            never = supply.run() => match never {},
            error = supply.failure() => Err(CliError::CouldNotTell(error.to_string())),
            never = passed.keep_offering(&client, &run_id) => match never {},
            outcome = self.submit_input(run, &client, &supply, run_id.clone(), &passed) => outcome,
        }
    }

    /// Reads the values of the variables that are passed by name, and checks that the other options allow for them.
    fn read_passed(&self) -> Result<Passed, CliError> {
        let passed = Passed::read(&self.env)?;
        if !self.wait {
            passed.refuse_without_client("add --wait")?;
        }
        if !passed.is_empty() && self.kind != "command" {
            return Err(CliError::Usage("--env NAME is for tasks of type command".into()));
        }
        passed.refuse_in("the template", self.template.as_slice())?;
        passed.refuse_in("the run's name", self.name.as_slice())?;
        Ok(passed)
    }

    /// Reads the input, submits its tasks, and with `--wait` follows them to their end.
    async fn submit_input(
        &self,
        run: &mut Run<'_>,
        client: &Client,
        supply: &Supply<'_>,
        run_id: String,
        passed: &Passed,
    ) -> Result<(), CliError> {
        let template = self.template()?;
        let runs_pytest = template.as_ref().is_some_and(Template::runs_pytest);
        let mut input = self.read_input(run).await?;
        if runs_pytest && input.contains(&b'\x1b') {
            // pytest may have coloured its output.
            input = anstream::adapter::strip_bytes(&input).into_vec();
        }
        let chosen = self.choose_lines(&input, runs_pytest)?;

        passed.refuse_in("a task's command", &chosen.lines)?;
        passed.offer(client, &run_id, Duration::from_secs(self.give_up_seconds), run.screen).await?;
        if let Some(outdated) = passed.describe_outdated_workers(client, &self.requirements()).await {
            run.screen.remark(&outdated);
        }

        let mut env = stored(&self.env);
        env.extend(self.send_files(client, supply, &run_id, run).await?);
        env.extend(passed.task_variable(&run_id));
        // The worker fills in these values. With their names here, they are checked like the others.
        env.extend(passed.names().into_iter().map(|name| (name, String::new())));
        let tasks = self.tasks(&run_id, template.as_ref(), &chosen.lines, &env)?;

        let worker_needs = WorkerNeeds {
            kind: self.kind.clone(),
            requirements: self.requirements(),
            monitor: self.monitor.clone(),
        };
        if self.fail_if_unplaceable {
            run.screen.set_activity("waiting for a worker that can run the tasks");
            worker_needs.wait_for_fitting_worker(client, waiting::PATIENCE).await?;
        }

        run.begin_sending(&run_id, tasks, &chosen.collection_errors);
        let sent = self.start_run_and_send(&callers_trace::join(client), run, &run_id).await;
        let sent = sent.map_err(|source| CliError::NotSubmitted {
            advice: how_to_continue(&run_id, run.tasks.len()),
            run_id: run_id.clone(),
            source,
        })?;
        run.screen.remark(&describe_submission(run.number, &run_id, sent));

        if !self.wait {
            self.print_ids(&run_id, run);
            // Closing the run lets it finish with its last task. A run with a chosen id stays open, because a script may
            // submit more tasks under that id. If closing fails, the cluster ends the run once it is idle.
            if self.id_prefix.is_none() {
                let _ = tokio::time::timeout(END_LIMIT, end(client, &run.number.to_string(), None)).await;
            }
            return Ok(());
        }
        self.wait_for_tasks(client, worker_needs, run).await
    }

    /// Follows the submitted tasks until all have ended, and then ends the run in the cluster.
    async fn wait_for_tasks(
        &self,
        client: &Client,
        worker_needs: WorkerNeeds,
        run: &mut Run<'_>,
    ) -> Result<(), CliError> {
        run.begin_waiting();
        let ids: Vec<String> = run.tasks.iter().map(|task| task.task_id.clone()).collect();
        let mut watch = Watch::new(client, ids, worker_needs, self.fail_if_unplaceable);
        watch.follow(Duration::from_secs(self.give_up_seconds), run).await?;

        // A failure here does not matter, because the cluster ends an idle run by itself some seconds later.
        let _ = tokio::time::timeout(END_LIMIT, end(client, &run.number.to_string(), None)).await;
        Ok(())
    }

    /// With `--send`, sends the project, and returns the name and value of the variable that describes it.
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
        let mut sources = Sources::of(&cwd, &self.sent_files, &Settings::find(&cwd)?)?;
        sources.leave_out_outputs(self.junit.iter().filter_map(|file| std::path::absolute(file).ok()));
        let snapshot = sources.snapshot(run.screen).await?;
        if let Some(why) = files::why_withheld(client, &snapshot, self.sent_files.limits()).await {
            return Err(CliError::Usage(format!("--send: {}", print::visible(&why.to_string()))));
        }

        run.screen.say_all(files::exclusions::warnings(&sources, &snapshot));
        for line in differences::lines(&differences::files::of(&snapshot, &[], &[]), &cwd) {
            run.screen.remark(&line);
        }

        let may_be_sent = true;
        let description = sources.describe(run_id, &snapshot, may_be_sent);
        supply.offer(Some(snapshot.clone()));
        run.sent_files = Some(run::SentFiles { snapshot, cwd, project: sources.project });
        supply.deliver().await.map_err(|error| CliError::CouldNotTell(error.to_string()))?;
        Ok(Some(description.variable()))
    }

    /// Starts the run in the cluster, and submits its tasks.
    async fn start_run_and_send(
        &self,
        client: &Client,
        run: &mut Run<'_>,
        run_id: &str,
    ) -> Result<SendOutcome, SendError> {
        // Shell commands need no checkout, so only a CI server names their branch. Nor do they need valid settings.
        let settings = std::env::current_dir().ok().and_then(|cwd| Settings::find(&cwd).ok());
        let main_branches = settings.and_then(|settings| settings.main_branches);
        let new_run = NewRun {
            run_id: run_id.to_owned(),
            name: self.run_name(&run.tasks),
            started_by: started_by(),
            labels: crate::provenance::labels(client, &Default::default(), main_branches.as_deref()),
            ..NewRun::default()
        };
        let give_up = Duration::from_secs(self.give_up_seconds);
        let started = StartedRun::start(client, &new_run, give_up, run.screen).await;
        let total = run.tasks.len();
        let started = started.map_err(|source| SendError { sent: SendOutcome::default(), total, source })?;

        run.number = started.number;
        for task in &mut run.tasks {
            task.body.run = Some(run.number);
        }
        send::send(client, &run.tasks, Some(&started), give_up, run.screen).await
    }

    /// Returns the run's name: the value of `--name`, or else the template, or else the first line.
    fn run_name(&self, tasks: &[OutgoingTask]) -> String {
        if let Some(name) = &self.name {
            return name.clone();
        }

        let first_line = tasks.first().map_or("", |task| task.line.as_str());
        one_line(self.template.as_deref().unwrap_or(first_line), MAX_NAME_CHARS)
    }

    /// Parses `--template`, if it was given.
    fn template(&self) -> Result<Option<Template>, CliError> {
        let Some(text) = &self.template else { return Ok(None) };
        if self.kind != "command" {
            return Err(CliError::Usage("--template is for tasks of type command".into()));
        }
        Template::parse(text).map(Some).map_err(|error| CliError::Usage(error.to_string()))
    }

    /// Reads all input. A separate thread does the reading, so that a signal is handled while no input arrives.
    async fn read_input(&self, run: &Run<'_>) -> Result<Vec<u8>, CliError> {
        let files = if self.files.is_empty() { vec![PathBuf::from("-")] } else { self.files.clone() };
        if files.iter().any(|path| path == Path::new("-")) {
            if std::io::stdin().is_terminal() {
                run.screen.remark("reading tasks from the terminal, one per line; press Ctrl-D to finish");
            }
            run.screen.set_activity("still reading tasks from standard input");
        }

        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(read_all(&files)));
        receiver.await.unwrap_or_else(|_| Err(CliError::CouldNotTell("the input could not be read".into())))
    }

    /// Chooses the lines that become tasks, and tells the user what was left out. Fails if no line remains.
    fn choose_lines<'a>(&self, input: &'a [u8], runs_pytest: bool) -> Result<TaskLines<'a>, CliError> {
        let chosen = input::choose(input, runs_pytest)
            .map_err(|error| CliError::Usage(format!("the input can't be used: {error}")))?;

        if chosen.skipped > 0 && !self.quiet {
            print::say(&format!("skipped {} lines of pytest's summary", chosen.skipped));
        }
        for error in chosen.collection_errors.iter().take(SHOWN_COLLECTION_ERRORS) {
            print::say(&format!("pytest could not collect everything: {}", print::visible(error)));
        }

        if chosen.lines.is_empty() {
            let why = chosen.collection_errors.first().map(|error| format!("; pytest: {error}"));
            return Err(CliError::Usage(format!("the input has no task{}", why.unwrap_or_default())));
        }
        Ok(chosen)
    }

    /// Returns the working directory of the tasks, as an absolute path.
    fn cwd(&self) -> Result<String, CliError> {
        let cwd = match &self.cwd {
            // A worker follows no symbolic link among the files that were sent, so this path must contain none.
            Some(cwd) if self.send || self.sent_files.list_files => cwd.canonicalize(),
            Some(cwd) => std::path::absolute(cwd),
            None => std::env::current_dir(),
        };
        let cwd =
            cwd.map_err(|source| CliError::Io { what: "finding the working directory".into(), source })?;

        cwd.into_os_string()
            .into_string()
            .map_err(|path| CliError::Usage(format!("the working directory {path:?} is not UTF-8")))
    }

    /// Makes a task of each line. `env` has the variables of a command.
    fn tasks(
        &self,
        run_id: &str,
        template: Option<&Template>,
        lines: &[&str],
        env: &[(String, String)],
    ) -> Result<Vec<OutgoingTask>, CliError> {
        let cwd = self.cwd()?;

        let mut tasks = Vec::new();
        for (position, &line) in lines.iter().enumerate() {
            let number = position + 1;
            let config = match self.kind.as_str() {
                "command" => self.command_config(&cwd, template, line, env)?,
                "noop" => RawValue::from_string("{}".into()).map_err(cannot_encode)?,
                kind => serde_json::from_str(line).map_err(|error| {
                    CliError::Usage(format!("task {number}: the config of a {kind} task is JSON: {error}"))
                })?,
            };

            let task_id = numbered_id(run_id, number, lines.len());
            let body = self.task_body(&task_id, config);
            tasks.push(OutgoingTask { task_id, line: line.to_owned(), body });
        }
        Ok(tasks)
    }

    /// Returns the config of the command task for one line, as JSON.
    fn command_config(
        &self,
        cwd: &str,
        template: Option<&Template>,
        line: &str,
        env: &[(String, String)],
    ) -> Result<Box<RawValue>, CliError> {
        let command = match template {
            Some(template) => template.render(line),
            None => line.to_owned(),
        };
        let config = CommandConfig {
            command: CommandLine::Shell(command),
            cwd: Some(cwd.to_owned()),
            env: env.iter().cloned().collect(),
            output_limit_bytes: None,
        };

        if let Some(name) = config.dropped_variable() {
            return Err(CliError::Usage(format!(
                "--env {name:?}: a shell does not pass this variable on; rename it"
            )));
        }
        to_raw_value(&config).map_err(cannot_encode)
    }

    /// Returns what the tasks require of a worker.
    fn requirements(&self) -> Requirements {
        // With `--send`, the worker needs the label that says it takes files. A worker of an earlier release would
        // ignore what was sent, and use its own folder.
        let takes_files = self.send.then(|| (api::tree::LABEL.to_owned(), api::tree::LABEL_VALUE.to_owned()));
        let passes_by_name = self.env.iter().any(|option| matches!(option, EnvOption::ByName(_)));
        let takes_variables = passes_by_name
            .then(|| (api::variables::LABEL.to_owned(), api::variables::LABEL_VALUE.to_owned()));
        Requirements {
            labels: self.labels.iter().cloned().chain(takes_files).chain(takes_variables).collect(),
            resources: self.resources.iter().cloned().collect(),
            any_of: self.any_labels.iter().map(|label| std::iter::once(label.clone()).collect()).collect(),
        }
    }

    fn task_body(&self, task_id: &str, config: Box<RawValue>) -> NewTask {
        let requirements = self.requirements();
        NewTask {
            task_id: Some(task_id.to_owned()),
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
        let ids: Vec<&str> = run.tasks.iter().map(|task| task.task_id.as_str()).collect();
        if self.cluster.json {
            print::json(&json!({ "run": run.number, "run_id": run_id, "task_ids": ids }));
        } else {
            print::out(&ids.join("\n"));
        }
    }
}

fn new_run_id() -> String {
    format!("run-{}", ulid::Ulid::generate().to_string().to_lowercase())
}

/// Returns the line that tells the user how many tasks were submitted.
fn describe_submission(run_number: u64, run_id: &str, sent: SendOutcome) -> String {
    let taken = print::counted(sent.taken, "task");
    let before = match sent.known_before {
        0 => String::new(),
        count => format!(" ({} had been submitted before)", print::grouped(count)),
    };
    format!("run {run_number}: {taken} submitted as {run_id}{before}")
}

/// Adds advice if a file of tasks does not exist. Often, the user meant the argument as the task's command.
fn advise_if_missing(error: std::io::Error) -> std::io::Error {
    if error.kind() != ErrorKind::NotFound {
        return error;
    }

    let advice = "An argument names a file with one task per line. \
        To submit a command itself, write it to standard input: echo 'make test' | holdfast submit";
    std::io::Error::new(ErrorKind::NotFound, format!("{error}. {advice}"))
}

/// Reads the files one after the other, and joins them with a line feed after each. `-` is standard input.
fn read_all(files: &[PathBuf]) -> Result<Vec<u8>, CliError> {
    let mut input = Vec::new();
    for path in files {
        let cannot_read = |source| CliError::Io { what: format!("reading {}", path.display()), source };

        // Reading one byte more than the limit shows whether the input exceeds it.
        let start = input.len();
        let bytes_left = (MAX_INPUT_BYTES + 1).saturating_sub(start as u64);
        if path == Path::new("-") {
            std::io::stdin().lock().take(bytes_left).read_to_end(&mut input).map_err(cannot_read)?;
        } else {
            let file = std::fs::File::open(path).map_err(advise_if_missing).map_err(cannot_read)?;
            file.take(bytes_left).read_to_end(&mut input).map_err(cannot_read)?;
        }
        if input.len() as u64 > MAX_INPUT_BYTES {
            return Err(CliError::Usage(format!(
                "the input has more than {MAX_INPUT_BYTES} bytes; split it into several runs"
            )));
        }

        // Each file may have its own encoding, so its bytes are replaced with its decoded text. Borrowed text is the
        // same bytes, without a byte order mark if they began with one. Owned text was converted from UTF-16.
        match program::input::decode(&input[start..]).map_err(cannot_read)? {
            Cow::Borrowed(text) => {
                let byte_order_mark = start..input.len() - text.len();
                input.drain(byte_order_mark);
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

/// Overwrites the old JUnit report when the command line of `submit` or `test` is refused.
///
/// Nothing runs in that case, and CI must not take an earlier report for this run's.
pub fn overwrite_report_after_usage_error(arguments: &[OsString], why: &str) {
    if !arguments.iter().any(|argument| argument == "submit" || argument == "test") {
        return;
    }

    if let Some(path) = junit_argument(arguments) {
        // If this fails too, the exit code still shows the failure.
        let _ = junit::overwrite_old_report(path.into(), why);
    }
}

/// Finds the value of `--junit` in a command line that clap could not parse.
fn junit_argument(arguments: &[OsString]) -> Option<&OsStr> {
    for (position, argument) in arguments.iter().enumerate() {
        if let Some(value) = argument.as_bytes().strip_prefix(b"--junit=") {
            return Some(OsStr::from_bytes(value));
        }
        if argument == "--junit" {
            return arguments.get(position + 1).map(OsString::as_os_str);
        }
    }
    None
}

/// Returns the id of the task with this number, counted from 1, in a run of `task_count` tasks.
fn numbered_id(run_id: &str, number: usize, task_count: usize) -> String {
    // All numbers are padded to the same width, so that the ids sort in the order of the input.
    let width = task_count.to_string().len().max(5);
    format!("{run_id}-{number:0width$}")
}

/// Returns the advice for a run that the command has not followed to its end.
fn how_to_continue(run_id: &str, task_count: usize) -> String {
    let first_task = numbered_id(run_id, 1, task_count);
    format!(
        "To continue, run the same command with the same input and --id-prefix {run_id}: tasks that the cluster \
             already has are not submitted again. Single tasks: {} tasks show {first_task}",
        print::program()
    )
}

/// Returns the error for a failed write to `path`.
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
    fn the_advice_names_a_task_that_exists() {
        assert!(how_to_continue("r", 99_999).ends_with("tasks show r-00001"));
        assert!(how_to_continue("r", 100_000).ends_with("tasks show r-000001"));
    }

    #[test]
    fn a_command_in_place_of_a_file_gets_advice() {
        let error = read_all(&[PathBuf::from("echo hi")]).unwrap_err();
        let message = error.to_string();
        assert!(message.starts_with("reading echo hi: No such file"), "{message}");
        assert!(message.ends_with("| holdfast submit"), "{message}");
        assert_eq!(error.exit_code(), 2);
    }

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
