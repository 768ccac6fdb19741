//! The controller: the pytest process on the client. It lists the tests. Then it replays the reports that the batches
//! have recorded, so that pytest and its plugins report on the whole run.
//!
//! Holdfast's plugin in that process appends what it finds, such as the listed tests, to a *journal*: a file with one
//! JSON event per line. This module reads the journal.
//!
//! Its output goes to files and is shown when the run ends, so that it doesn't mix with the run's progress.

use super::{REPORT, command, install, journal};
use crate::{CollectionError, ListError, ListRequest, ListedTest, Listing, Properties, TestDetails, end_of};
use api::run::TestResult;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The note for a detached run that measures coverage. The controller exits before such a run ends, so the user has to
/// combine the measurements.
const COVERAGE_REMARK: &str =
    "each batch measures its coverage; afterwards, `coverage combine .` joins it for `coverage report`";
/// Options with which pytest runs no test.
const INFO_OPTIONS: [&str; 9] =
    ["--collect-only", "--collectonly", "--co", "--fixtures", "--markers", "--version", "-V", "--help", "-h"];
/// How long dropping a [`Controller`] waits for the process to exit. A slower process is not killed, and finishes its
/// cleanup alone.
const EXIT_LIMIT: Duration = Duration::from_millis(700);

/// One line of the controller's journal.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum ControllerEvent {
    /// pytest has begun to collect this file.
    Collecting(String),
    /// Something could not be collected.
    Broken(CollectionError),
    /// A whole file is skipped: its place, and the reason.
    Skipped(String, String),
    /// The variables that were read during collection.
    Read(crate::VariableReads),
    /// The collection is complete.
    Listed(Collection),
    /// A test's name and its details.
    Details(String, TestDetails),
    /// The name and the value of a property of the whole suite.
    Property(String, String),
    /// Records of this kind were too large to be sent to the controller.
    Lost(String),
    /// The replay has ended. The value becomes [`Conclusion::is_complete`].
    Replayed(bool),
}

/// The collected tests and pytest's settings. Most fields become the fields of the same name in [`Listing`].
#[derive(Deserialize)]
struct Collection {
    tests: Vec<CollectedTest>,
    /// Becomes [`Controller::for_batches`].
    #[serde(rename = "run")]
    for_batches: String,
    max_failures: usize,
    #[serde(rename = "covers")]
    measures_coverage: bool,
    junit: Option<PathBuf>,
    writes_junit: bool,
    suite: String,
    class_prefix: Option<String>,
    has_session_setup: bool,
    is_serial: bool,
    outputs: Vec<PathBuf>,
    settings_files: Vec<PathBuf>,
    /// Becomes [`crate::Needs::left_behind`].
    saved_examples: Vec<PathBuf>,
    declared_skips: HashSet<String>,
    misses_unused_snapshots: bool,
}

#[derive(Deserialize)]
struct CollectedTest {
    name: String,
    /// The test's file.
    place: String,
    /// The test's key in [`Listing::identities`]. Empty if the name is enough to find the test.
    identity: String,
    /// The test's number in [`Listing::groups`].
    group: Option<usize>,
}

/// A handle on the running controller process.
#[derive(Debug)]
pub struct Controller {
    child: Child,
    folder: TempDir,
    /// Sends messages to the thread that writes the controller's standard input, so that a slow plugin does not delay
    /// the run.
    messages: Option<mpsc::Sender<Value>>,
    writes_junit: bool,
    /// What the controller passes on to every batch, in [`crate::BatchContext::from_controller`].
    pub for_batches: String,
}

/// The results of a controller that has exited.
#[derive(Debug)]
pub struct Conclusion {
    /// pytest's verdict on the whole run.
    pub status: ExitStatus,
    /// Whether it replayed every test and finished its reports.
    pub is_complete: bool,
    /// Whether it wrote [`Listing::junit`].
    pub wrote_junit: bool,
    /// The controller's standard output.
    pub out: String,
    /// The controller's standard error.
    pub err: String,
    /// Details by test name.
    pub details: Vec<(String, TestDetails)>,
    /// What the tests recorded for the whole suite.
    pub properties: Properties,
    /// The kinds of records that were too large to be sent to the controller.
    pub lost: BTreeSet<String>,
}

impl Controller {
    /// How often to check on a controller.
    pub const POLL: Duration = Duration::from_millis(5);

    /// Starts the controller, and waits until it has listed the tests.
    pub(crate) fn start(request: &ListRequest, folder: TempDir) -> Result<(Listing, Controller), ListError> {
        if let Some(option) = request.arguments.iter().find(|given| INFO_OPTIONS.contains(&given.as_str())) {
            return Err(ListError::Usage(format!("{option} runs no test: give it to pytest itself")));
        }

        let failed = |source| ListError::Start { program: request.program.display().to_string(), source };
        let mut journal_reader =
            BufReader::new(File::create_new(folder.path().join(REPORT)).map_err(failed)?);
        let mut controller = Controller::spawn(request, folder).map_err(failed)?;

        // Follow the journal while the controller writes it.
        let mut listing = Listing::default();
        let mut line = Vec::new();
        loop {
            journal_reader.read_until(b'\n', &mut line).map_err(failed)?;
            if !line.ends_with(b"\n") {
                // The journal has no further complete line. A partial line stays in `line` until its rest comes.
                if let Some(conclusion) = controller.conclusion().map_err(failed)? {
                    return Err(controller.early_exit_error(request, conclusion));
                }
                std::thread::sleep(Self::POLL);
                continue;
            }

            let event: ControllerEvent = serde_json::from_slice(&line).map_err(|e| failed(e.into()))?;
            line.clear();
            match event {
                ControllerEvent::Broken(broken) => listing.broken.push(broken),
                ControllerEvent::Skipped(place, reason) => listing.skipped.push((place, reason)),
                ControllerEvent::Read(reads) => listing.reads = reads,
                ControllerEvent::Listed(collection) => {
                    if collection.measures_coverage && request.is_detached {
                        listing.remark = Some(COVERAGE_REMARK);
                    }
                    let listing = controller.apply_collection(listing, collection);
                    return Ok((listing, controller));
                }
                _ => {}
            }
        }
    }

    /// Returns the error for a controller that has exited before it listed the tests. The error names the file that
    /// pytest was collecting, because that file is the likely cause.
    fn early_exit_error(&self, request: &ListRequest, conclusion: Conclusion) -> ListError {
        let Conclusion { status, out, err, .. } = conclusion;
        let last_file = journal(self.folder.path()).into_iter().rev().find_map(|event| match event {
            ControllerEvent::Collecting(file) => Some(file),
            _ => None,
        });

        let hint = last_file.map(|file| format!("the last file that it began to collect: {file:?}\n"));
        let output = hint.unwrap_or_default() + &end_of((out + &err).as_bytes());
        ListError::Refused {
            program: request.program.display().to_string(),
            ended: status.to_string(),
            output,
        }
    }

    fn spawn(request: &ListRequest, folder: TempDir) -> io::Result<Controller> {
        let ListRequest { program, arguments, cwd, variables, slot_count, is_detached, is_partial, .. } =
            request;
        let python_path = request.variable("PYTHONPATH");
        let job = json!({
            "role": "controller", "worker_count": slot_count, "is_detached": is_detached, "is_partial": is_partial,
        });

        // The command line begins with the program itself.
        let command_line = command(program, arguments);
        let mut child = Command::new(program)
            .args(&command_line[1..])
            .current_dir(cwd)
            .envs(variables.iter().cloned())
            .envs(install(folder.path(), job, python_path.as_deref())?)
            .stdin(Stdio::piped())
            .stdout(File::create(folder.path().join("out"))?)
            .stderr(File::create(folder.path().join("err"))?)
            .spawn()?;

        // A thread writes the messages, so that a full pipe does not block their sender.
        let (messages, queue) = mpsc::channel::<Value>();
        if let Some(mut input) = child.stdin.take() {
            std::thread::spawn(move || {
                queue.iter().try_for_each(|message| input.write_all(format!("{message}\n").as_bytes()))
            });
        }

        Ok(Controller {
            child,
            folder,
            messages: Some(messages),
            writes_junit: false,
            for_batches: String::new(),
        })
    }

    /// Stores the settings that the controller needs later, and returns `listing` with the rest of `collection` added.
    fn apply_collection(&mut self, mut listing: Listing, collection: Collection) -> Listing {
        let Collection {
            tests,
            for_batches,
            max_failures,
            junit,
            writes_junit,
            suite,
            class_prefix,
            outputs,
            ..
        } = collection;
        self.for_batches = for_batches;
        self.writes_junit = writes_junit;

        for CollectedTest { name, place, identity, group } in tests {
            if let Some(group) = group {
                listing.groups.insert(name.clone(), group);
            }
            if !identity.is_empty() {
                listing.identities.insert(name.clone(), identity);
            }
            listing.tests.push(ListedTest { test: name, place });
        }
        listing.built.files = collection.settings_files;
        listing.built.left_behind = collection.saved_examples;
        listing.declared_skips = collection.declared_skips;
        listing.misses_unused_snapshots = collection.misses_unused_snapshots;
        if collection.is_serial {
            listing.make_serial();
        }
        let has_session_setup = collection.has_session_setup;
        Listing { max_failures, junit, suite, class_prefix, outputs, has_session_setup, ..listing }
    }

    /// Sends the controller what a batch has reported.
    pub fn replay(&self, recording: &[String], verdicts: &[TestResult], is_rerun: bool) {
        self.send(json!({ "batch": { "recording": recording, "verdicts": verdicts, "is_rerun": is_rerun } }));
    }

    /// Says that the run is over. The `failures` include those of tests that no batch could run.
    pub fn end(&self, failures: &[&TestResult], stop_reason: Option<&String>) {
        self.send(json!({ "failures": failures, "stop_reason": stop_reason }));
    }

    fn send(&self, message: Value) {
        // If the controller has died, its conclusion says so.
        let _ = self.messages.as_ref().map(|messages| messages.send(message));
    }

    /// Returns the controller's results, or `None` while it runs.
    pub fn conclusion(&mut self) -> io::Result<Option<Conclusion>> {
        let Some(status) = self.child.try_wait()? else { return Ok(None) };
        let text = |name| {
            std::fs::read(self.folder.path().join(name))
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        };

        let mut details = Vec::new();
        let mut lost = BTreeSet::new();
        let mut is_complete = false;
        let mut properties = Properties::new();
        for event in journal(self.folder.path()) {
            match event {
                ControllerEvent::Details(test, test_details) => details.push((test, test_details)),
                ControllerEvent::Property(name, value) => properties.push((name, value)),
                ControllerEvent::Lost(kind) => {
                    lost.insert(kind);
                }
                ControllerEvent::Replayed(has_replayed_all) => is_complete = has_replayed_all,
                _ => {}
            }
        }

        let wrote_junit = self.writes_junit && is_complete;
        Ok(Some(Conclusion {
            status,
            is_complete,
            wrote_junit,
            out: text("out")?,
            err: text("err")?,
            details,
            properties,
            lost,
        }))
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        // Dropping the sender closes the controller's standard input, which makes the controller exit.
        self.messages = None;
        let began = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) && began.elapsed() < EXIT_LIMIT {
            std::thread::sleep(Self::POLL);
        }
    }
}
