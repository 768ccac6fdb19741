//! The client's folder of returned files: `.holdfast-files/RUN/BATCH/PATH`.
//!
//! The folder's name keeps it from being sent, and its own `.gitignore` hides it from git. Go skips it for its leading
//! dot, and pytest does by default. Jest and Vitest search such folders too, so a file that a runner would pick up gets
//! another ending.

use super::FileNames;
use super::manifest::{Manifest, parts_of};
use cap_std::fs::{Dir, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The name of the folder, at the top of the project.
pub const FOLDER: &str = ".holdfast-files";
/// How the name of a run's folder begins.
const RUN_PREFIX: &str = "run-";
/// How many runs keep their folders.
const KEPT_RUNS: usize = 10;
/// How much of a run's id is in its folder's name. The number alone repeats from one cluster to the next.
const ID_CHARS: usize = 4;
/// The ending that hides a file from test runners.
const INERT_ENDING: &str = ".returned";
const SCRIPT_EXTENSIONS: [&str; 8] = ["js", "jsx", "cjs", "mjs", "ts", "tsx", "cts", "mts"];

/// The folder for the files of one run. It is created when the first files arrive.
#[derive(Debug, Clone)]
pub struct RunFolder {
    project: PathBuf,
    name: String,
    run_id: String,
}

/// What became of the files of a batch.
#[derive(Debug, Default)]
pub struct Unpacked {
    /// The files that are in the batch's folder now, by their names there.
    pub arrived: FileNames,
    /// The files of which a piece is missing.
    pub lost: FileNames,
    /// The files that could not be written, each with its reason.
    pub refused: FileNames,
}

impl RunFolder {
    pub fn new(project: &Path, number: u64, run_id: &str) -> RunFolder {
        let id = plain_name(run_id);
        let name = format!("{RUN_PREFIX}{number}-{}", &id[id.len().saturating_sub(ID_CHARS)..]);
        RunFolder { project: project.to_owned(), name, run_id: run_id.to_owned() }
    }

    pub fn path(&self) -> PathBuf {
        self.project.join(FOLDER).join(&self.name)
    }

    /// The folder for the files of this task. Each attempt at a batch is a task of its own.
    pub fn path_of(&self, task_id: &str) -> PathBuf {
        self.path().join(self.batch_name(task_id))
    }

    fn batch_name(&self, task_id: &str) -> String {
        let number = task_id.strip_prefix(&self.run_id).unwrap_or(task_id).trim_start_matches(['-', '0']);
        format!("batch-{}", plain_name(number))
    }

    /// Writes the files of a task. `pieces` has the content of each piece of the manifest, or `None` if it is lost.
    pub fn unpack(
        &self,
        task_id: &str,
        manifest: &Manifest,
        pieces: &[Option<Vec<u8>>],
    ) -> io::Result<Unpacked> {
        let folder = enter(&self.open()?, &self.batch_name(task_id))?;

        let mut unpacked = Unpacked::default();
        let mut start = 0;
        for file in &manifest.files {
            let range = start..start + file.bytes as usize;
            start = range.end;
            let Some(parts) = parts_of(range, pieces) else {
                unpacked.lost.add(file.path.clone());
                continue;
            };

            let ending = if interests_a_runner(&file.path) { INERT_ENDING } else { "" };
            let path = format!("{}{ending}", file.path);
            match write_new(&folder, &path, &parts) {
                Ok(()) => unpacked.arrived.add(path),
                Err(error) => unpacked.refused.add(format!("{path} ({error})")),
            }
        }
        Ok(unpacked)
    }

    fn open(&self) -> io::Result<Dir> {
        let project = Dir::open_ambient_dir(&self.project, cap_std::ambient_authority())?;
        let all_runs = enter(&project, FOLDER)?;
        match write_new(&all_runs, ".gitignore", &[b"*\n"]) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }

        if !all_runs.exists(&self.name) {
            delete_old_runs(&all_runs)?;
        }
        enter(&all_runs, &self.name)
    }
}

/// Makes room for one more run.
fn delete_old_runs(all_runs: &Dir) -> io::Result<()> {
    let mut runs = Vec::new();
    for entry in all_runs.entries()?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(RUN_PREFIX)
            && let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified())
        {
            runs.push((modified, entry.file_name()));
        }
    }

    runs.sort();
    for (_, name) in runs.iter().rev().skip(KEPT_RUNS - 1) {
        // A folder that can't be deleted is no reason to lose the new files.
        let _ = all_runs.remove_dir_all(name);
    }
    Ok(())
}

/// Opens a subfolder, after creating it if necessary. A link is refused, because it may lead to the project's files.
fn enter(parent: &Dir, name: &str) -> io::Result<Dir> {
    match parent.create_dir(name) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    if !parent.symlink_metadata(name)?.is_dir() {
        return Err(io::Error::other(format!("{name} is a file or a link, so remove it")));
    }
    parent.open_dir(name)
}

/// Creates a file below `folder`. A file that already has this content counts as written.
fn write_new(folder: &Dir, path: &str, parts: &[&[u8]]) -> io::Result<()> {
    // A `.git` folder could configure commands, which git would run for a user who enters the folder.
    if path.split('/').any(|part| matches!(part, "" | "." | "..") || part.eq_ignore_ascii_case(".git")) {
        return Err(io::Error::other("such a path is not allowed"));
    }
    if let Some((parent, _)) = path.rsplit_once('/') {
        folder.create_dir_all(parent)?;
    }

    let mut file = match folder.open_with(path, OpenOptions::new().write(true).create_new(true)) {
        Ok(file) => file,
        Err(_) if folder.read(path).is_ok_and(|content| content == parts.concat()) => return Ok(()),
        Err(error) => return Err(error),
    };
    let written = parts.iter().try_for_each(|part| file.write_all(part));
    if written.is_err() {
        let _ = folder.remove_file(path);
    }
    written
}

/// Whether a test runner would take this file for a test, a mock, a snapshot or a package.
fn interests_a_runner(path: &str) -> bool {
    let (folders, name) = path.rsplit_once('/').unwrap_or(("", path));
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));

    // Other scripts keep their names, because a report in HTML needs them.
    if SCRIPT_EXTENSIONS.contains(&extension) {
        let is_among_tests =
            folders.split('/').any(|it| ["__tests__", "__mocks__", "test", "tests"].contains(&it));
        return is_among_tests || stem.split(['.', '_', '-']).any(|word| ["test", "spec"].contains(&word));
    }
    let is_doctest = extension == "txt" && stem.starts_with("test");
    is_doctest || ["py", "snap"].contains(&extension) || name == "package.json"
}

/// Replaces all but letters and digits, so that an id can't name another folder.
fn plain_name(id: &str) -> String {
    id.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}
