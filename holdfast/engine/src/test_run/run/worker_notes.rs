//! Collects what the workers report about the files that they test, and shows each worker's note to the user once.

use crate::submit::screen::Screen;
use cli_base::print;
use runners::{PreparedFiles, SkippedTests, Supplement, VariableReads, WorkerHost};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

/// The most workers for which the same note is shown. A fleet from one image would otherwise fill the screen.
const NAMED_WITH_ONE_NOTE: usize = 3;
/// The note for a worker that reports nothing about its files.
const EARLIER_RELEASE_NOTE: &str = "is of an earlier release, so it tests its own folder. Only its commit and its edits \
    to tracked files were compared with yours, and nothing if there is no git: upgrade it";
/// The note for a worker whose copies lack the files' times. The same release locks a copy in place against pytest.
const NO_FILE_TIMES_NOTE: &str = "is of an earlier release, so its copy lacks your files' modification times, and make may \
    skip a build. If it has no namespaces, pytest can also hang there: upgrade it";

/// What the workers have reported about their files. The run and its queue of batches share one of these.
pub struct WorkerNotes<'a> {
    screen: &'a Screen,
    /// The workers that have reported each note.
    workers_by_note: RefCell<HashMap<String, BTreeSet<String>>>,
    /// The workers that need to learn when the run is over. The run shares this set.
    workers_to_release: Rc<RefCell<BTreeSet<String>>>,
    /// Whether some worker tests a copy of the project.
    has_copy: Cell<bool>,
    /// Whether some worker tests the client's own folder, or is too old to say.
    may_share_folder: Cell<bool>,
    pub observed: RefCell<Observed>,
}

/// What the workers have reported that can show a difference from this machine.
#[derive(Debug, Default)]
pub struct Observed {
    /// Whether some worker tests a copy, or its own checkout.
    pub has_other_folder: bool,
    /// The workers that can run the tests, by id.
    pub hosts: BTreeMap<String, WorkerHost>,
    pub reads: VariableReads,
    /// The variables that failures mention, and that their workers lack.
    pub unset_in_failures: BTreeSet<String>,
    /// The skipped tests of each batch, with its worker.
    pub skips: Vec<(String, SkippedTests)>,
}

impl Observed {
    fn record(&mut self, worker: &str, supplement: &Supplement) {
        self.unset_in_failures.extend(supplement.unset.iter().cloned());
        self.reads.merge(&supplement.reads);
        self.skips.extend(supplement.skips.iter().map(|skipped| (worker.to_owned(), skipped.clone())));

        let Some(preparation) = &supplement.preparation else {
            self.reads.is_incomplete = true;
            return;
        };
        match preparation.files {
            PreparedFiles::Refused(_) | PreparedFiles::Failed(_) => return,
            PreparedFiles::Own | PreparedFiles::Copy => self.has_other_folder = true,
            PreparedFiles::Shared => {}
        }
        self.reads.is_incomplete |= !preparation.host.watches_variables;
        self.hosts.insert(worker.to_owned(), preparation.host.clone());
    }
}

impl<'a> WorkerNotes<'a> {
    pub fn new(screen: &'a Screen, workers_to_release: Rc<RefCell<BTreeSet<String>>>) -> WorkerNotes<'a> {
        WorkerNotes {
            screen,
            workers_by_note: RefCell::default(),
            workers_to_release,
            has_copy: Cell::new(false),
            may_share_folder: Cell::new(false),
            observed: RefCell::default(),
        }
    }

    /// Records what a worker has reported with a batch, or in answer to the question whether it can run the tests.
    pub fn record(&self, worker: &str, supplement: &Supplement) {
        self.observed.borrow_mut().record(worker, supplement);

        let wants_release =
            supplement.preparation.as_ref().is_some_and(|preparation| preparation.wants_release);
        let keeps_processes = supplement.stays || supplement.has_leftovers;
        if wants_release || keeps_processes {
            self.workers_to_release.borrow_mut().insert(worker.to_owned());
        }

        let Some(preparation) = &supplement.preparation else {
            self.may_share_folder.set(true);
            self.show(worker, EARLIER_RELEASE_NOTE);
            return;
        };
        match preparation.files {
            PreparedFiles::Shared => self.may_share_folder.set(true),
            PreparedFiles::Copy => self.has_copy.set(true),
            PreparedFiles::Own | PreparedFiles::Refused(_) | PreparedFiles::Failed(_) => {}
        }
        if preparation.files == PreparedFiles::Copy && !preparation.keeps_file_times {
            self.show(worker, NO_FILE_TIMES_NOTE);
        }
        for note in &preparation.notes {
            self.show(worker, note);
        }
    }

    /// Whether some worker tests a copy, which lacks the files that were not sent.
    pub fn has_copy(&self) -> bool {
        self.has_copy.get()
    }

    /// Whether changes to the folder on this machine can reach the tests.
    pub fn may_share_folder(&self) -> bool {
        self.may_share_folder.get()
    }

    /// Shows a worker's note, unless it was already shown for this worker or for enough others.
    fn show(&self, worker: &str, note: &str) {
        let mut workers_by_note = self.workers_by_note.borrow_mut();
        let workers = workers_by_note.entry(note.to_owned()).or_default();
        let is_new_for_worker = workers.insert(worker.to_owned());
        if !is_new_for_worker {
            return;
        }

        let line = print::visible(&format!("{worker} {note}"));
        if workers.len() < NAMED_WITH_ONE_NOTE {
            self.screen.remark(&line);
        } else if workers.len() == NAMED_WITH_ONE_NOTE {
            self.screen.remark(&format!("{line} (further such workers are not named)"));
        }
    }
}
