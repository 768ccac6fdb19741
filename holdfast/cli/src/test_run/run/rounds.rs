//! What a run does whenever no batch is out: it ends the runners that wait, and then reruns failed tests.
//!
//! Reruns come last because only then is it known whether the run has changed the project's files.

use super::Run;
use super::batch_queue::BatchQueue;
use crate::print;
use crate::test_run::processes::{Processes, Rerun};
use crate::test_run::unfinished_batches::Batch;
use runners::{BatchReport, ListedTest, Runner, Supplement, project_files};
use std::collections::{BTreeSet, HashSet};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// How long the end of a runner waits for a slot on its worker. After that its tests run again elsewhere.
const END_PATIENCE: Duration = Duration::from_secs(30);
/// How often tests are sent in vain to see their runner's exit.
const MAX_VAIN_EXITS: u32 = 3;

/// What the rounds need to know of the batches so far.
pub struct Rounds {
    runner: Runner,
    cwd: PathBuf,
    has_reruns: bool,
    /// Whether each slot should get by with one process.
    stays: bool,
    processes: Processes,
    /// Failed tests that wait for their rerun.
    due: HashSet<String>,
    /// Tests whose command failed without blaming any of them, and how it failed.
    joint_failures: Vec<(Vec<ListedTest>, String)>,
    /// When the first batch was sent, on the clock of files.
    began_at: SystemTime,
    /// The changed files that workers have reported, and whether a report was cut short.
    changed: BTreeSet<PathBuf>,
    has_unnamed_changes: bool,
    round_began: Instant,
}

impl Rounds {
    pub fn new(run: &Run<'_>) -> Rounds {
        Rounds {
            runner: run.command.runner,
            cwd: PathBuf::from(&run.cwd),
            has_reruns: run.command.reruns > 0,
            stays: run.context.stays,
            processes: Processes::default(),
            due: HashSet::new(),
            joint_failures: Vec::new(),
            began_at: project_files::now(),
            changed: BTreeSet::new(),
            has_unnamed_changes: false,
            round_began: Instant::now(),
        }
    }

    /// Whether the runners that are to end have been waited for long enough.
    pub fn is_overdue(&self) -> bool {
        self.round_began.elapsed() >= END_PATIENCE
    }

    /// Notes a batch that has ended, in which the tests `ran` got a verdict.
    pub fn note(&mut self, batch: &Batch, worker: &str, ran: Vec<ListedTest>, supplement: &mut Supplement) {
        self.note_changes(std::mem::take(&mut supplement.changed));
        if batch.repeats.is_some() {
            return;
        }
        self.joint_failures.extend(supplement.joint_failure.take().map(|how| (batch.tests.clone(), how)));
        if self.runner == Runner::Cargo {
            // Each test program is a process of its own.
            let programs = ran.chunk_by(|a, b| a.place == b.place);
            programs.for_each(|tests| self.processes.note(worker, tests.to_vec(), None, false));
        } else {
            self.processes.note(worker, ran, supplement.process, supplement.stays);
        }
    }

    fn note_changes(&mut self, changed: Vec<PathBuf>) {
        self.has_unnamed_changes |= changed.len() >= project_files::MAX_CHANGES;
        self.changed.extend(changed);
    }

    /// Why a second try would prove nothing: a file that the run has changed on a worker, or in this folder if a worker
    /// `may_share` it. Otherwise the user is free to edit.
    async fn why_easier(&mut self, outputs: &[PathBuf], may_share: bool) -> Option<String> {
        let cwd = self.cwd.clone();
        let since = self.began_at;
        let look = move || {
            let changed = if may_share { project_files::changed_since(&cwd, since) } else { Vec::new() };
            (changed, project_files::written_by_pipeline())
        };
        let (changed, mut own) = tokio::task::spawn_blocking(look).await.unwrap_or_default();
        self.note_changes(changed);
        own.extend_from_slice(outputs);

        let files = self.name_changes(&own)?;
        Some(format!(
            "failed tests were not rerun, because the run changed {files} in the project, and a second try might \
             pass only for that reason: commit what the tests need, and have git ignore what they only write"
        ))
    }

    /// The first file that the run has changed and the number of others, if there are any beside its `outputs`.
    fn name_changes(&self, outputs: &[PathBuf]) -> Option<String> {
        let mut files = self.changed.iter().filter(|file| !project_files::is_among(file, outputs));
        let file = files.next().or(self.changed.first().filter(|_| self.has_unnamed_changes))?;
        let more = match files.count() {
            0 => String::new(),
            count => format!(" and {}", print::counted(count, "other file")),
        };
        let inner = file.strip_prefix(&self.cwd).ok().filter(|inner| !inner.as_os_str().is_empty());
        let name = print::name(&inner.unwrap_or(file).to_string_lossy());
        Some(name + &more)
    }
}

impl BatchQueue<'_> {
    /// Puts the batches of the next round into `next`. There are none if the run is over.
    pub async fn next_round(&mut self) {
        self.rounds.round_began = Instant::now();
        let starts = self.rounds.processes.count();
        if std::mem::take(&mut self.rounds.stays) && starts > self.slots {
            let slots = print::counted(self.slots, "slot");
            self.screen.remark(&format!(
                "pytest was started {starts} times on {slots}, so session fixtures ran more than once per slot"
            ));
        }
        self.next = self.rounds.processes.take_endings();
        while self.next.is_empty() && self.rounds.has_reruns {
            if self.rounds.due.is_empty() {
                self.rounds.due.extend(self.report.take_reruns());
            }
            if self.rounds.due.is_empty() || self.is_easier().await {
                break;
            }
            let reruns = self.rounds.processes.take_reruns(&mut self.rounds.due, self.report, self.listing);
            if self.listing.has_session_setup && !reruns.is_empty() {
                self.screen.remark("reruns start a new pytest, so session fixtures run again");
            }
            reruns.into_iter().for_each(|rerun| self.push_rerun(rerun));
        }
        if self.next.is_empty() && self.report.failed() == 0 {
            self.repeat_joint_failures().await;
        }
        if self.next.is_empty() {
            self.note_lost_changes();
        }
    }

    /// Without this note, a run that updates snapshots in a worker's copy would look as if it had updated the user's.
    fn note_lost_changes(&mut self) {
        if self.notes.has_copy()
            && let Some(files) = self.rounds.name_changes(&self.listing.outputs)
        {
            self.report.notes.insert(format!(
                "the tests wrote {files}, and files don't come back from a worker's copy: to keep them, such as \
                 updated snapshots, run those tests on this machine"
            ));
        }
    }

    /// Whether second tries would prove nothing. The report then says why.
    async fn is_easier(&mut self) -> bool {
        let why = self.rounds.why_easier(&self.listing.outputs, self.notes.may_share_folder()).await;
        why.map(|why| self.report.notes.insert(why)).is_some()
    }

    fn push_rerun(&mut self, Rerun { batch, worker, is_partial }: Rerun) {
        if let Some(first) = batch.tests.first().filter(|_| is_partial) {
            let test = print::name(&first.test);
            self.screen.remark(&format!("the rerun of {test} repeats only the latest tests of its process"));
        }
        self.next.push(Batch { only: self.others(&worker), ..batch });
    }

    /// Tests that pass one by one clear the failure of their command only if they now pass together as well.
    async fn repeat_joint_failures(&mut self) {
        let failures = std::mem::take(&mut self.rounds.joint_failures);
        let Some((_, how)) = failures.first() else { return };
        if !self.rounds.has_reruns || self.report.fails_on_flaky || self.is_easier().await {
            return self.blame_runner(&format!("each test passed alone, but in their batch {how}"), "");
        }
        self.screen.remark(&format!(
            "each test passed alone, but in their batch {}; they run together again, and if they pass, that was flaky",
            print::name(how)
        ));
        self.next = failures.into_iter().map(|(tests, _)| self.for_exit(tests)).collect();
    }

    /// A batch that runs tests with a verdict once more, to see how their runner ends.
    fn for_exit(&self, whole_group: Vec<ListedTest>) -> Batch {
        Batch { whole_group, only: self.able(), ..Batch::default() }
    }

    /// Takes the result of a batch that gives no verdicts, and only tells how a runner ended.
    pub fn take_exit(&mut self, batch: &Batch, report: Option<BatchReport>, error: Option<String>) {
        let report = report.filter(|report| batch.ends.is_none() || report.supplement.process == batch.ends);
        if let Some(BatchReport { result, supplement }) = report {
            self.controller
                .iter()
                .for_each(|controller| controller.replay(&supplement.recording, &[], false));
            supplement.runner_failure.iter().for_each(|why| self.blame_runner(why, &result.output));
            self.rounds.note_changes(supplement.changed);
        } else if let Some((worker, batches)) = batch.ends.and_then(|id| self.rounds.processes.find(id)) {
            let worker = print::visible(worker);
            self.screen.remark(&format!(
                "{worker} can't tell how its runner ended, so that runner's tests run again"
            ));
            let again: Vec<Batch> = batches.iter().map(|tests| self.for_exit(tests.clone())).collect();
            self.next.extend(again);
        } else if batch.in_vain + 1 < MAX_VAIN_EXITS {
            self.next.push(Batch { in_vain: batch.in_vain + 1, ..batch.clone() });
        } else {
            self.blame_runner(
                &format!("it is unknown how the runner ends: {}", error.unwrap_or_default()),
                "",
            );
        }
    }
}
