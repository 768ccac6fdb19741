//! The files that a suite needs on a worker: the project, the runner's environment, and any built test programs.
//!
//! Each of these is a *root*. Reading all roots gives a [`Snapshot`], which the workers compare with their own folders
//! or fetch.

use super::TestCommand;
use crate::files::{self, Sources, Withheld};
use crate::submit::screen::Screen;
use api::name::one_line;
use api::run::Checkout;
use cli_base::{CliError, print};
use client::Client;
use futures_util::FutureExt;
use runners::needs::Environment;
use runners::{ListRequest, Listing, Needs, checkout};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use trees::project::Proof;
use trees::{Files, Role, Selection, Snapshot};

/// The most characters of a name in a label. A label has at most 256 bytes, and a character has at most four.
const MAX_LABEL_CHARS: usize = 55;

/// The roots of a suite, and their contents once they have been read.
pub struct SuiteFiles<'a> {
    command: &'a TestCommand,
    /// The roots, and the rules that say which of their files are left out.
    sources: Sources,
    /// What a worker checks before it uses an environment.
    pub environment: Environment,
    /// The variables that the runner needs on a worker.
    pub variables: BTreeMap<String, String>,
    /// The files that stay here, and that only the runner knows of.
    pub left_behind: Vec<PathBuf>,
    /// The files of settings that the runner has read.
    pub runner_settings: Vec<PathBuf>,
    /// The file by which a worker recognizes that it shares the project's folder.
    proof: Option<Proof>,
    /// `None` until the files have been read.
    pub current: Option<CurrentFiles>,
    /// The total time that reading the files has taken.
    pub read_in: Duration,
}

/// The files as they were last read.
pub struct CurrentFiles {
    pub snapshot: Arc<Snapshot>,
    /// The description of the files that every task carries.
    pub files: Files,
    /// Why the files are not sent, or `None` if they may be.
    pub withheld: Option<Withheld>,
}

/// What git says about the project.
#[derive(Clone, Default)]
pub struct GitState {
    pub checkout: Option<Checkout>,
    /// Fingerprints of the checkout's files, which workers of earlier releases compare with their own.
    pub fingerprints: Option<BTreeMap<String, String>>,
    pub branches: checkout::Branches,
    uncommitted: Vec<PathBuf>,
}

impl<'a> SuiteFiles<'a> {
    /// Begins with the project as the only root, and does not read its files yet.
    pub fn of(command: &'a TestCommand, cwd: &Path) -> Result<SuiteFiles<'a>, CliError> {
        let mut sources = Sources::of(cwd, &command.files, &command.settings)?;
        sources.leave_out_outputs(command.junit.iter().chain(&command.summary).flat_map(std::path::absolute));

        let environment = Environment {
            architecture: std::env::consts::ARCH.to_owned(),
            is_workers_own: command.workers_environment,
            ..Environment::default()
        };
        Ok(SuiteFiles {
            command,
            sources,
            environment,
            variables: BTreeMap::new(),
            left_behind: Vec::new(),
            runner_settings: Vec::new(),
            proof: None,
            current: None,
            read_in: Duration::ZERO,
        })
    }

    pub fn project(&self) -> &Path {
        &self.sources.project
    }

    /// Writes the file by which a worker can recognize that it shares the project's folder.
    pub fn write_proof(&mut self, run_id: &str) {
        self.proof = Proof::write(&self.sources.project, run_id);
        if self.command.detach
            && let Some(proof) = &mut self.proof
        {
            proof.outlast_client();
        }
    }

    /// Adds the environment that the runner finds for this request.
    pub async fn add_environment(&mut self, request: &ListRequest) -> Result<(), CliError> {
        let runner = self.command.runner;
        let request = request.clone();
        let Sources { project, rules, .. } = self.sources.clone();
        let found = spawn_blocking(move || runner.environment(&request, &project, &rules)).await;
        self.add_needs(found.map_err(|error| CliError::CouldNotTell(error.to_string()))?);
        Ok(())
    }

    /// Adds the programs that were built for a listing.
    pub fn add_built(&mut self, listing: &mut Listing) {
        self.runner_settings.clone_from(&listing.built.files);
        self.add_needs(std::mem::take(&mut listing.built));
    }

    /// Adds the roots and exclusions that the runner asks for, and what it knows about its environment.
    fn add_needs(&mut self, needs: Needs) {
        for mut root in needs.roots {
            // The root stays, without any files, so that a worker knows which of its own folders the tests need.
            if self.command.workers_environment && root.role == Role::Environment {
                root.selection = Selection::Named(Vec::new());
            }
            self.sources.add_root(root);
        }
        for file in needs.files {
            if self.sources.add_file(&file).is_err() {
                self.left_behind.push(file);
            }
        }

        self.left_behind.extend(needs.left_behind);
        self.variables.extend(needs.variables);
        self.environment.versions.extend(needs.environment.versions);
        self.sources.rules.include.extend(needs.include);
        self.sources.rules.exclude.extend(needs.exclude);
        self.environment.python = needs.environment.python.or(self.environment.python.take());
        self.environment.prebuilt = needs.environment.prebuilt.or(self.environment.prebuilt.take());
    }

    /// Prints the files instead of running the tests.
    pub async fn list(&self, screen: &Screen) -> Result<u8, CliError> {
        let snapshot = self.sources.snapshot(screen).await?;
        files::list(&self.sources, &snapshot, self.command.files.limits(), self.command.cluster.json)
    }

    /// Reads the files. Returns whether they differ from the last time, in which case the workers have to be asked.
    pub async fn read(&mut self, client: &Client, run_id: &str, screen: &Screen) -> Result<bool, CliError> {
        let began = Instant::now();
        let snapshot = self.sources.snapshot(screen).await?;
        self.read_in += began.elapsed();
        if self.current.as_ref().is_some_and(|current| current.snapshot.tree == snapshot.tree) {
            return Ok(false);
        }

        if self.current.is_none() {
            screen.say_all(files::exclusions::warnings(&self.sources, &snapshot));
        }

        let withheld = if self.command.no_send {
            Some(Withheld::OnPurpose)
        } else {
            files::why_withheld(client, &snapshot, self.command.files.limits()).await
        };
        let files = Files {
            proof: self.proof.as_ref().map(|proof| proof.file().to_owned()),
            // If the project is a home folder, its files are never listed, so a worker can't compare them with its own.
            // The worker may still use its own folder in two cases: the user has chosen to send nothing, or the project
            // is a checkout, which git can compare. Unread files are described only to ask who has their folders.
            trusts_unlisted: self.command.no_send
                || snapshot.is_unread
                || self.sources.project.join(".git").exists(),
            ..self.sources.describe(run_id, &snapshot, withheld.is_none())
        };
        self.current = Some(CurrentFiles { snapshot, files, withheld });
        Ok(true)
    }

    /// Makes [`Self::read`] read the files even if they are too large to send, so that workers can compare their own.
    pub fn lift_read_limits(&mut self) {
        self.sources.read_limits = trees::snapshot::Limits::NONE;
    }

    /// Returns the snapshot that the workers may fetch, or `None` if the files are unread or are not to be sent.
    pub fn sendable(&self) -> Option<Arc<Snapshot>> {
        let current = self.current.as_ref().filter(|current| current.withheld.is_none())?;
        Some(Arc::clone(&current.snapshot))
    }

    /// Returns a sentence that says why the files are not sent, or `None` if they may be.
    pub fn why_not_sent(&self) -> Option<String> {
        let why = self.current.as_ref()?.withheld.as_ref()?;
        Some(format!("Your files were not sent, because {}", print::visible(&why.to_string())))
    }

    /// Names the first uncommitted file that is tested, and counts the others. Returns `None` if there are none.
    pub fn describe_uncommitted(&self, git: &GitState) -> Option<String> {
        // A file that is not in the snapshot, such as the run's own report, does not change what is tested.
        let is_tested = |path: &&PathBuf| {
            let is_deleted = path.symlink_metadata().is_err();
            is_deleted || self.current.as_ref().is_some_and(|current| current.snapshot.has(path))
        };
        let mut changed = git.uncommitted.iter().filter(is_tested);
        let first = changed.next()?;

        let relative = first.strip_prefix(self.project()).unwrap_or(first);
        let name = one_line(&relative.to_string_lossy(), MAX_LABEL_CHARS);
        Some(match changed.count() {
            0 => name,
            more => format!("{name} and {} more", print::grouped(more)),
        })
    }
}

impl GitState {
    /// Starts to query git in the background, because in a large project that takes about as long as reading the files.
    pub fn ask(cwd: PathBuf, project: PathBuf) -> impl Future<Output = GitState> + Clone {
        let asking = spawn_blocking(move || {
            let (checkout, fingerprints) = checkout::with_fingerprints(&cwd);
            let mut state = GitState { checkout, fingerprints, ..GitState::default() };
            if project.join(".git").exists() {
                state.branches = checkout::branches(&project);
                state.uncommitted = checkout::uncommitted(&project);
            }
            state
        });
        asking.map(Result::unwrap_or_default).shared()
    }
}
