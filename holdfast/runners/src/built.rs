//! Selects the build output that workers need for a Rust test run: the test programs, and the files that they load.
//!
//! The result is a list of *roots*, which are the folders whose files are sent to the workers. Cargo's target folder is
//! many times larger than what the tests need, so its root selects single files. The list of those files is too long to
//! put into a task. It is therefore written into the target folder, and sent as one of the files.

use crate::Needs;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trees::{Role, Root, Selection};
use xxhash_rust::xxh3::xxh3_128;

/// The name of Holdfast's own folder inside a target folder.
pub const OWN_FOLDER: &str = "holdfast";
/// Files that cargo puts at the top of a target folder.
const TARGET_FOLDER_MARKERS: [&str; 2] = ["CACHEDIR.TAG", ".rustc_info.json"];
/// The folders that cargo makes in the folder of a profile.
const CARGOS_FOLDERS: [&str; 4] = ["build", "deps", "examples", "incremental"];
/// An empty file that makes the folder of `CARGO_TARGET_TMPDIR` exist on the worker, without sending what is in it.
const TEMPORARY_FOLDER_PLACEHOLDER: &str = "tmp/.keep";
/// How much of a program is searched for the names of the libraries that it loads. They stand near the file's start.
const HEAD_BYTES: u64 = 1 << 20;
/// A file that [`write_json_by_hash`] has written is deleted once no run has used it for this long.
const KEPT_FOR: Duration = Duration::from_secs(7 * 86_400);

/// What a build has left for the tests.
#[derive(Debug, Default)]
pub struct Built {
    pub test_programs: Vec<PathBuf>,
    /// Other programs, libraries, and the output folders of build scripts. Paths outside of a target folder belong to
    /// the system, and are not sent.
    pub others: Vec<PathBuf>,
    /// The folders in which the programs look for libraries.
    pub library_folders: BTreeSet<PathBuf>,
}

impl Built {
    /// Returns a root for each target folder, and one for the toolchain's standard library if a test program loads it.
    pub fn needs(self) -> io::Result<Needs> {
        let mut roots = Vec::new();
        roots.extend(self.standard_library_root());
        for (folder, paths) in self.files_by_target_folder() {
            roots.push(target_folder_root(folder, paths)?);
        }
        Ok(Needs { roots, left_behind: self.foreign_files(), ..Needs::default() })
    }

    /// Returns the folders such as `target/debug` that the test programs were built in.
    pub fn profile_folders(&self) -> BTreeSet<&Path> {
        self.test_programs
            .iter()
            .filter_map(|test_program| program::cargo_layout::profile_folder(test_program))
            .collect()
    }

    /// Returns what somebody other than cargo, such as a build script, has put beside the project's programs.
    fn foreign_files(&self) -> Vec<PathBuf> {
        let is_cargos = |entry: &std::fs::DirEntry| {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            // Cargo lists a program's sources in a `.d` file, or links the program here from where it was built.
            let is_artifact = entry.path().with_extension("d").exists()
                || entry.metadata().is_ok_and(|file| file.is_file() && file.nlink() > 1);
            is_artifact || name.starts_with('.') || CARGOS_FOLDERS.contains(&&*name)
        };

        let entries = self.profile_folders().into_iter().flat_map(std::fs::read_dir).flatten().flatten();
        entries.filter(|entry| !is_cargos(entry)).map(|entry| entry.path()).collect()
    }

    /// Returns the root with the toolchain's standard library, if a test program loads that library.
    ///
    /// The tests of a procedural macro do, for example.
    fn standard_library_root(&self) -> Option<Root> {
        if !self.test_programs.iter().any(|program| loads_standard_library(program)) {
            return None;
        }

        for folder in &self.library_folders {
            if target_folder_of(folder).is_some() {
                continue;
            }
            let std_names: Vec<PathBuf> =
                libraries_in(folder).filter(|name| name.to_string_lossy().starts_with("libstd-")).collect();
            if !std_names.is_empty() {
                return Some(Root::new(folder, Role::Programs, Selection::Named(std_names)));
            }
        }
        None
    }

    /// Returns the shared libraries that the build has made and that the tests may load.
    fn built_libraries(&self) -> Vec<PathBuf> {
        let mut libraries = Vec::new();
        for folder in &self.library_folders {
            // The libraries beside the test programs are procedural macros, which only the compiler loads.
            let is_beside_programs =
                self.test_programs.iter().any(|program| program.parent() == Some(folder));
            if target_folder_of(folder).is_some() && !is_beside_programs {
                libraries.extend(libraries_in(folder).map(|name| folder.join(name)));
            }
        }
        libraries
    }

    /// Returns the files to send from each target folder, as paths relative to that folder.
    fn files_by_target_folder(&self) -> BTreeMap<PathBuf, BTreeSet<PathBuf>> {
        // If a test program is in no target folder, the program's own folder serves as one.
        let mut by_target: BTreeMap<PathBuf, BTreeSet<PathBuf>> = BTreeMap::new();
        for program in &self.test_programs {
            let folder = target_folder_of(program).or(program.parent()).unwrap_or(program);
            by_target.entry(folder.to_owned()).or_default();
        }

        let libraries = self.built_libraries();
        for path in self.test_programs.iter().chain(&self.others).chain(&libraries) {
            // A file that is in no target folder goes with the innermost known folder around it, if there is one.
            let known_folder =
                by_target.keys().rfind(|folder| path.starts_with(folder)).map(PathBuf::as_path);
            let Some(folder) = target_folder_of(path).or(known_folder).map(Path::to_owned) else { continue };
            let relative = path.strip_prefix(&folder).unwrap_or(path).to_owned();
            by_target.entry(folder).or_default().insert(relative);
        }
        by_target
    }
}

/// Writes the list of `paths` into the target folder, and returns the root that selects the files on that list.
fn target_folder_root(folder: PathBuf, mut paths: BTreeSet<PathBuf>) -> io::Result<Root> {
    let placeholder = folder.join(TEMPORARY_FOLDER_PLACEHOLDER);
    if placeholder.parent().is_some_and(Path::is_dir) {
        std::fs::File::options().create(true).append(true).open(placeholder)?;
        paths.insert(TEMPORARY_FOLDER_PLACEHOLDER.into());
    }

    let list_file = write_json_by_hash(&folder, &serde_json::to_vec(&paths)?)?;
    let relative_list_file = list_file.strip_prefix(&folder).unwrap_or(&list_file).to_owned();
    Ok(Root::new(folder, Role::Programs, Selection::NamedIn(relative_list_file)))
}

/// Writes JSON into our folder in a target folder, and returns the file. It is named after its content, so runs at the
/// same time don't disturb each other.
pub fn write_json_by_hash(target_folder: &Path, json: &[u8]) -> io::Result<PathBuf> {
    let folder = target_folder.join(OWN_FOLDER);
    std::fs::create_dir_all(&folder)?;
    let file = folder.join(format!("{:032x}.json", xxh3_128(json)));
    if file.exists() {
        // The time of access shows which files are still in use. Some file systems don't set it by themselves.
        let used_now = std::fs::FileTimes::new().set_accessed(std::time::SystemTime::now());
        let _ = std::fs::File::open(&file).and_then(|open| open.set_times(used_now));
        return Ok(file);
    }

    delete_unused(&folder);
    let mut draft = tempfile::NamedTempFile::new_in(&folder)?;
    draft.write_all(json)?;
    draft.persist(&file)?;
    Ok(file)
}

/// Deletes the files of [`write_json_by_hash`] that no run has used for [`KEPT_FOR`].
fn delete_unused(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let hash = name.to_str().and_then(|name| name.strip_suffix(".json")).unwrap_or_default();
        let is_ours = hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        let unused_for =
            entry.metadata().and_then(|found| found.accessed()).ok().and_then(|at| at.elapsed().ok());
        if is_ours && unused_for.is_some_and(|time| time > KEPT_FOR) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// Returns cargo's target folder that contains `path`, if there is one.
fn target_folder_of(path: &Path) -> Option<&Path> {
    path.ancestors()
        .skip(1)
        .find(|folder| TARGET_FOLDER_MARKERS.iter().any(|name| folder.join(name).is_file()))
}

/// Returns the file names of the shared libraries in a folder.
fn libraries_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let names = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| is_library(&name.to_string_lossy())).map(PathBuf::from)
}

pub fn is_library(name: &str) -> bool {
    name.ends_with(".so") || name.contains(".so.")
}

fn loads_standard_library(program: &Path) -> bool {
    let mut head = Vec::new();
    let _ = std::fs::File::open(program).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    String::from_utf8_lossy(&head).contains("\0libstd-")
}
