//! Which program is the runner: the one that the user's shell would start.

use crate::{Runner, View};
use api::run::TestBatch;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Where a project keeps its own programs.
const PROJECT_FOLDERS: [&str; 3] = [".venv/bin", "venv/bin", "node_modules/.bin"];

/// Finds the program `name` as a shell in `cwd` would, or else in the project's own folders, such as `.venv/bin`.
///
/// An active environment comes first in PATH, so it has precedence over a folder of the project.
pub fn find_as_shell(name: &str, cwd: &Path, path: Option<&OsStr>) -> Option<PathBuf> {
    in_path(name, cwd, path).chain(of_project(name, cwd)).find(|file| is_program(file))
}

/// The runner of a batch on this worker: the program that the client named, else the project's, else the worker's own.
pub fn on_worker(runner: Runner, batch: &TestBatch, view: &View) -> Result<PathBuf, String> {
    // The test programs of cargo are started directly.
    if runner == Runner::Cargo {
        return Ok(PathBuf::from(&batch.program));
    }
    let found = in_view(&batch.program, Path::new(&batch.cwd), std::env::var_os("PATH").as_deref(), view);
    found.ok_or_else(|| {
        format!(
            "{} is not on this worker: neither at {}, nor in the project's folder, nor in PATH",
            runner.program(),
            batch.program
        )
    })
}

/// Finds the program `named` at that path, else in the project's folders, else in `path`. The result is a path as the
/// tests see it, and `view` says where the worker keeps that file.
pub(crate) fn in_view(named: &str, cwd: &Path, path: Option<&OsStr>, view: &View) -> Option<PathBuf> {
    let named = Path::new(named);
    let name = named.file_name()?.to_str()?;
    let as_named = named.is_absolute().then(|| named.to_owned());
    let mut places = as_named.into_iter().chain(of_project(name, cwd)).chain(in_path(name, cwd, path));
    places.find(|file| is_program(&view.locate(file)))
}

/// Returns the variables that activating the virtual environment of `program` would set. With them, a test that starts
/// `python` gets the interpreter beside its runner.
pub fn environment(program: &Path, path: Option<&OsStr>) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    let Some(folder) = program.parent() else { return env };
    let rest = path.map(|path| path.to_string_lossy().into_owned()).unwrap_or_default();
    let separator = if rest.is_empty() { "" } else { ":" };
    env.insert("PATH".into(), format!("{}{separator}{rest}", folder.display()));
    if let Some(home) = folder.parent().filter(|home| home.join("pyvenv.cfg").is_file()) {
        env.insert("VIRTUAL_ENV".into(), home.display().to_string());
    }
    env
}

/// The paths at which a shell in `cwd` looks for `name`, if `path` is its PATH.
fn in_path(name: &str, cwd: &Path, path: Option<&OsStr>) -> impl Iterator<Item = PathBuf> {
    path.into_iter().flat_map(std::env::split_paths).map(move |folder| cwd.join(folder).join(name))
}

/// The paths at which the project may keep the program `name`. They go from `cwd` upwards, because a suite may be
/// started in a subfolder of its project.
fn of_project(name: &str, cwd: &Path) -> impl Iterator<Item = PathBuf> {
    cwd.ancestors().flat_map(move |at| PROJECT_FOLDERS.map(|folder| at.join(folder).join(name)))
}

/// Whether this is a file that can be executed.
pub fn is_program(file: &Path) -> bool {
    file.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(at: &Path) -> PathBuf {
        std::fs::create_dir_all(at.parent().unwrap()).unwrap();
        std::fs::write(at, "").unwrap();
        std::fs::set_permissions(at, std::fs::Permissions::from_mode(0o755)).unwrap();
        at.to_owned()
    }

    #[test]
    fn an_active_environment_comes_before_the_projects_folder() {
        let home = tempfile::tempdir().unwrap();
        let cwd = home.path().join("project/tests");
        std::fs::create_dir_all(&cwd).unwrap();
        let own = program(&home.path().join("project/.venv/bin/pytest"));
        let active = program(&home.path().join("active/bin/pytest"));
        let path = active.parent().unwrap().as_os_str();
        assert_eq!(find_as_shell("pytest", &cwd, Some(path)), Some(active.clone()));
        assert_eq!(find_as_shell("pytest", &cwd, Some(OsStr::new("/nowhere"))), Some(own.clone()));
        assert_eq!(find_as_shell("tox", &cwd, Some(path)), None);
        // A worker that lacks the client's path looks in its own tree before its PATH.
        assert_eq!(in_view("/elsewhere/bin/pytest", &cwd, Some(path), &View::default()), Some(own));
        assert_eq!(in_view(active.to_str().unwrap(), &cwd, None, &View::default()), Some(active));
    }

    #[test]
    fn tests_see_the_runners_environment_as_if_it_were_active() {
        let home = tempfile::tempdir().unwrap();
        let pytest = program(&home.path().join("v/bin/pytest"));
        std::fs::write(home.path().join("v/pyvenv.cfg"), "").unwrap();
        let env = environment(&pytest, Some(OsStr::new("/usr/bin")));
        assert_eq!(env["VIRTUAL_ENV"], home.path().join("v").display().to_string());
        assert_eq!(env["PATH"], format!("{}:/usr/bin", home.path().join("v/bin").display()));
    }
}
