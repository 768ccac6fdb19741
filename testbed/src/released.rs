//! The programs of the last release, for tests of an upgrade.
//!
//! `HOLDFAST_RELEASED_PROGRAMS` names a folder with the release's programs. Without it, they are built once from the
//! repository's history into `.tools`.

use crate::process;
use std::path::{Path, PathBuf};
use std::process::Command;

const RELEASE: &str = "b4aa6a8";

/// The release's programs; none if this copy of the source lacks the history.
pub fn released_programs() -> Option<PathBuf> {
    if let Some(folder) = std::env::var_os("HOLDFAST_RELEASED_PROGRAMS") {
        return Some(std::path::absolute(folder).unwrap());
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let source = root.join(format!(".tools/released-{RELEASE}"));
    let programs = source.join("target/debug");
    if ["coordinator", "holdfast"].iter().all(|name| programs.join(name).is_file()) {
        return Some(programs);
    }
    std::fs::create_dir_all(&source).unwrap();
    let archive = source.join("source.tar");
    if let Err(why) =
        process::run(Command::new("git").current_dir(root).args(["archive", RELEASE, "-o"]).arg(&archive))
    {
        println!("SKIPPED: set HOLDFAST_RELEASED_PROGRAMS, or fetch the history: {why}");
        return None;
    }
    process::run(Command::new("tar").current_dir(&source).arg("xf").arg(&archive)).unwrap();
    let mut build = Command::new(source.join("dev"));
    build.args(["build", "--profile", "debug"]).env("CARGO_TARGET_DIR", source.join("target"));
    process::run(build.env_remove("RUSTC_WORKSPACE_WRAPPER")).unwrap();
    Some(programs)
}
