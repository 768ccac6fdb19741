//! Finds the programs that the testbed starts, and keeps a test from running stale ones.
//!
//! `cargo test -p testbed` does not build the other packages' programs. Without this check, a test would pass or fail
//! on code that has since been changed.

use crate::Error;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

const PROGRAMS: [&str; 4] = ["coordinator", "holdfast", "monitor", "recovery"];

/// The folder with the programs. It adds the check for stale programs to [`stack::binaries::Binaries`].
#[derive(Debug, Clone)]
pub struct Binaries(stack::binaries::Binaries);

impl Binaries {
    /// The folder that `HOLDFAST_BIN_DIR` names, or else the one that the running program was built into.
    ///
    /// In a test, it is an error if a program in the latter folder is older than one of its source files.
    pub fn find() -> Result<Binaries, Error> {
        // The check runs once, so that an edit does not fail a test that is already running.
        static REFUSAL: OnceLock<Option<String>> = OnceLock::new();
        if let Some(why) = REFUSAL.get_or_init(refusal) {
            return Err(Error::Setting(why.clone()));
        }

        stack::binaries::Binaries::find().map(Binaries)
    }

    /// The programs in `folder`, however old they are.
    pub fn in_folder(folder: impl Into<PathBuf>) -> Binaries {
        Binaries(stack::binaries::Binaries::in_folder(folder))
    }
}

impl Deref for Binaries {
    type Target = stack::binaries::Binaries;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Whether `./dev test` started this test. It has then built every program just before.
pub(crate) fn are_built_by_dev_test() -> bool {
    std::env::var_os("TESTBED_PROGRAMS_BUILT").is_some()
}

/// The message that refuses the programs, if this process is a test and one of them is stale.
fn refusal() -> Option<String> {
    if are_built_by_dev_test() || std::env::var_os("HOLDFAST_BIN_DIR").is_some() {
        return None;
    }

    let own_program = std::env::current_exe().ok()?;
    let profile_folder = program::cargo_layout::profile_folder(&own_program)?;

    // The monitor embeds the manual, but only the monitor's own tests depend on its text.
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs");
    for name in PROGRAMS {
        let program = profile_folder.join(name);
        if let Some(source) = newer_source(&program, &manual) {
            return Some(format!(
                "{} is older than {}; rebuild the programs with: ./dev build --profile debug",
                program.display(),
                source.display()
            ));
        }
    }
    None
}

/// A source file of `program` that was changed after the program was built, and that is not in the folder `ignored`.
///
/// `cargo build` lists the sources in a `.d` file beside the program. A program without that file counts as current.
fn newer_source(program: &Path, ignored: &Path) -> Option<PathBuf> {
    let built_at = modified_at(program)?;
    let rule = std::fs::read_to_string(program.with_extension("d")).ok()?;

    for source in sources_in(&rule) {
        let Some(changed_at) = modified_at(&source) else { continue };
        // No rebuild could make the program newer than a file whose time lies in the future.
        let is_newer = built_at < changed_at && changed_at <= SystemTime::now();
        if is_newer && !source.canonicalize().is_ok_and(|source| source.starts_with(ignored)) {
            return Some(source);
        }
    }
    None
}

fn modified_at(file: &Path) -> Option<SystemTime> {
    file.metadata().ok()?.modified().ok()
}

/// The sources in a Makefile rule such as `program: a.rs b.rs`, in which a backslash precedes each space within a path.
fn sources_in(rule: &str) -> Vec<PathBuf> {
    let protected = rule.replace("\\ ", "\0");
    let sources = protected.split_whitespace().skip(1);
    sources.map(|source| PathBuf::from(source.replace('\0', " "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::time::Duration;

    const HOUR: Duration = Duration::from_secs(3600);

    fn write_at(file: &Path, time: SystemTime) {
        File::create(file).unwrap().set_modified(time).unwrap();
    }

    #[test]
    fn a_program_is_stale_only_if_a_rebuild_would_change_its_code() {
        let temporary = tempfile::Builder::new().prefix("a clone ").tempdir().unwrap();
        let folder = temporary.path().canonicalize().unwrap();
        let manual = folder.join("docs");
        std::fs::create_dir(&manual).unwrap();
        std::fs::create_dir(folder.join("src")).unwrap();

        let now = SystemTime::now();
        let program = folder.join("monitor");
        let code = folder.join("src/main.rs");
        let page = folder.join("src/../docs/page.md");
        write_at(&code, now - 3 * HOUR);
        write_at(&program, now - 2 * HOUR);
        write_at(&page, now - HOUR);
        assert_eq!(newer_source(&program, &manual), None, "nothing lists the sources");

        let escaped = |path: &Path| path.display().to_string().replace(' ', "\\ ");
        let deleted = folder.join("src/deleted.rs");
        let rule =
            format!("{}: {} {} {}\n", escaped(&program), escaped(&deleted), escaped(&page), escaped(&code));
        std::fs::write(folder.join("monitor.d"), rule).unwrap();
        assert_eq!(newer_source(&program, &manual), None, "only the manual has changed");

        write_at(&code, now + HOUR);
        assert_eq!(newer_source(&program, &manual), None, "the file's time is in the future");

        write_at(&code, now - HOUR);
        assert_eq!(newer_source(&program, &manual), Some(code));
    }
}
