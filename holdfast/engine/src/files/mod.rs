//! The client's side of sending files: which files a run has, whether they may be sent, and what the user sees of it.
//!
//! The files of a run form a *tree*, which consists of one or more folders, its *roots*. The crate `trees` lists them
//! and divides them into *pieces*. Here, `options` chooses the files, [`supply`] sends the pieces to the nodes, and
//! [`exclusions`] warns of those that have no effect. A [`Snapshot`] is the listed and hashed tree, and has
//! nothing to do with Raft.

pub mod exclusions;
mod options;
pub mod supply;

pub use options::{FileOptions, without_dots};

use crate::differences;
use crate::project::Settings;
use crate::submit::screen::Screen;
use api::ErrorCode;
use api::tree::PieceList;
use cli_base::{CliError, print};
use client::Client;
use program::units;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use trees::snapshot::{Limits, Refusal};
use trees::{Exclusions, Files, GitPatterns, ProjectPatterns, Role, Root, Rules, Selection, Snapshot};

/// The time between two progress lines while files are read or sent.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// The roots of a run, and the rules for listing them.
#[derive(Debug, Clone)]
pub struct Sources {
    /// The top folder of the project.
    pub project: PathBuf,
    /// The folders whose files belong to the run.
    pub roots: Vec<Root>,
    /// The patterns that include or exclude files.
    pub rules: Rules,
    /// Files that exceed these limits are listed, but not read.
    pub read_limits: Limits,
    /// The rules without the patterns that a runner has added.
    users_rules: Rules,
    exclusions: Vec<exclusions::Exclusion>,
    /// The folders that would be roots if they were not excluded.
    excluded_roots: Vec<PathBuf>,
}

/// Why the files of a run are not sent. Workers can then use only their own folders.
#[derive(Debug, thiserror::Error)]
pub enum Withheld {
    #[error("--no-send was given")]
    OnPurpose,
    #[error("the nodes are of an earlier release: upgrade them")]
    OlderNodes,
    #[error("the nodes keep no files (piece_cache_mb is 0)")]
    NoCache,
    #[error(transparent)]
    Refused(Refusal),
}

impl Sources {
    /// Starts from the root of a project, without any rules.
    pub fn of_root(root: Root) -> Sources {
        Sources {
            project: root.path.clone(),
            roots: vec![root],
            rules: Rules::default(),
            read_limits: Limits::NONE,
            users_rules: Rules::default(),
            exclusions: Vec::new(),
            excluded_roots: Vec::new(),
        }
    }

    /// Starts from the project that `cwd` is in, and applies the options and the settings.
    pub fn of(cwd: &Path, options: &FileOptions, settings: &Settings) -> Result<Sources, CliError> {
        let project = trees::project::top_of(cwd);
        let mut sources = Sources::of_root(Root::new(project, Role::Project, Selection::Source));
        sources.read_limits = options.limits();
        options.apply(cwd, settings, &mut sources)?;

        // The command's own pipeline may write into the project, as `| tee run.log` does.
        sources.leave_out_outputs(runners::project_files::written_by_pipeline());
        Ok(sources)
    }

    /// Adds a root, unless the user has excluded it. The tests themselves can't be excluded.
    pub fn add_root(&mut self, root: Root) {
        if root.role != Role::Programs && Exclusions::of(&self.users_rules).cover(&root.path, true) {
            self.excluded_roots.push(root.path);
            return;
        }

        // An exclusion such as `*.pem` holds for sources outside the project too.
        let mut at_any_depth = self.rules.project.exclude.clone();
        at_any_depth.retain(|pattern| !GitPatterns::is_anchored(pattern));
        if root.role == Role::Source && !root.path.starts_with(&self.project) && !at_any_depth.is_empty() {
            self.rules.also_excluded.push(ProjectPatterns::excluding(&root.path, at_any_depth));
        }
        self.roots.push(root);
    }

    /// Adds a single file. Outside the roots, its folder becomes a root that has only such files.
    pub fn add_file(&mut self, file: &Path) -> Result<(), CliError> {
        let is_in_root =
            self.roots.iter().any(|root| !root.names_its_files() && file.starts_with(&root.path));
        if is_in_root {
            return Ok(());
        }

        let Some((folder, name)) = file.parent().zip(file.file_name()) else { return Ok(()) };
        if folder.parent().is_none() {
            let file = file.display();
            return Err(CliError::Usage(format!(
                "{file}: a file directly in / can't be sent; move it into a folder"
            )));
        }

        match self.roots.iter_mut().find(|root| root.path == folder) {
            Some(Root { selection: Selection::Named(names), .. }) => names.push(name.into()),
            _ => self.add_root(Root::new(folder, Role::Source, Selection::Named(vec![name.into()]))),
        }
        Ok(())
    }

    /// Leaves out files that the run itself writes. A worker's checkout lacks them, and would otherwise count as different.
    pub fn leave_out_outputs(&mut self, files: impl IntoIterator<Item = PathBuf>) {
        let in_project = files.into_iter().filter(|file| file.starts_with(&self.project));
        self.rules.outputs.extend(in_project.map(|file| Rules::literal(&file)));
        self.rules.outputs.sort();
        self.rules.outputs.dedup();
    }

    /// Lists and hashes the files, and shows the progress if that takes long.
    pub async fn snapshot(&self, screen: &Screen) -> Result<Arc<Snapshot>, CliError> {
        let Sources { roots, rules, read_limits, .. } = self.clone();
        let read_bytes = Arc::new(AtomicU64::new(0));
        let progress = Arc::clone(&read_bytes);
        let take_snapshot = move || {
            Snapshot::take_within(
                read_limits,
                roots,
                &rules,
                trees::default_cache_folder().as_deref(),
                &progress,
            )
        };

        let mut taking = tokio::task::spawn_blocking(take_snapshot);
        loop {
            if let Ok(taken) = tokio::time::timeout(PROGRESS_EVERY, &mut taking).await {
                return taken.map(Arc::new).map_err(|error| CliError::CouldNotTell(error.to_string()));
            }

            let read_so_far = units::bytes(read_bytes.load(Ordering::Relaxed));
            screen.remark(&format!("reading the files: {read_so_far} so far"));
        }
    }

    /// Returns the description of these files that each task of the run carries.
    pub fn describe(&self, run_id: &str, snapshot: &Snapshot, may_be_sent: bool) -> Files {
        // Samples of the newest files help only a worker that can't fetch the tree.
        let with_samples = !may_be_sent;
        Files {
            run: run_id.to_owned(),
            tree: may_be_sent.then_some(snapshot.tree),
            roots: snapshot.summaries(with_samples),
            rules: self.rules.clone(),
            proof: None,
            trusts_unlisted: false,
        }
    }
}

/// Returns why these files can't be sent to this cluster, or `None` if they can.
pub async fn why_withheld(client: &Client, snapshot: &Snapshot, limits: Limits) -> Option<Withheld> {
    if let Some(refusal) = snapshot.refusal(limits) {
        return Some(Withheld::Refused(refusal));
    }

    // Asking about an empty list shows whether the nodes take files at all.
    match client.missing_pieces(&snapshot.tree.to_string(), &PieceList::default()).await {
        Ok(answer) if answer.cache_bytes == 0 => Some(Withheld::NoCache),
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => Some(Withheld::OlderNodes),
        // Any other error may be temporary. If it lasts, sending the pieces reports it.
        _ => None,
    }
}

/// Prints what would be sent, one path a line, and returns the exit code. What stays here goes to standard error.
pub fn list(sources: &Sources, snapshot: &Snapshot, limits: Limits, as_json: bool) -> Result<u8, CliError> {
    let paths = snapshot.roots.iter().flat_map(|root| root.paths());
    let paths = paths.map(|path| path.to_string_lossy().into_owned());
    if as_json {
        print::json(&serde_json::json!({ "files": paths.collect::<Vec<_>>() }));
    } else {
        for path in paths {
            print::verbatim(&print::name(&path));
        }
    }

    for line in snapshot.roots.iter().filter_map(describe_root) {
        print::say(&line);
    }
    let cwd = std::env::current_dir().unwrap_or_else(|_| sources.project.clone());
    for difference in differences::files::of(snapshot, &[], &[]) {
        print::say(&difference.describe(&cwd));
    }
    exclusions::warnings(sources, snapshot).iter().for_each(|warning| print::say(warning));

    if let Some(refusal) = snapshot.refusal(limits) {
        let why = print::visible(&refusal.to_string());
        return Err(CliError::Usage(format!("these files can't be sent: {why}")));
    }
    Ok(0)
}

/// Describes a root as `/home/anna/shop (214 files, 1.2 MiB)`. Returns `None` if the root has no files.
fn describe_root(root: &trees::snapshot::RootSnapshot) -> Option<String> {
    let contents = root.contents.as_ref().filter(|contents| contents.entries > 0)?;
    let path = print::visible(&root.root.path.to_string_lossy());
    let files = print::counted(contents.entries as usize, "file");
    let size = units::bytes(contents.bytes);
    Some(format!("{path} ({files}, {size})"))
}
