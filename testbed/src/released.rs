//! The programs of earlier releases, for tests of an upgrade.
//!
//! They are built once from the repository's history into `.tools`. To use programs that you have already, put them into
//! a folder that is named after the release's commit, and set `HOLDFAST_RELEASED_PROGRAMS` to its parent.

use crate::process;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The commit of 0.4.0, the latest release. The upgrade tests start on it.
pub const PREVIOUS_RELEASE: &str = "9eaf0cb";
/// The commit of 0.2.0. On its sites, the monitor shares a user with other services, and its CA has no limits.
pub const BEFORE_SEPARATE_CREDENTIALS: &str = "32810c5";
/// The commit of 0.1.1. A node that is upgraded from it migrates its history.
pub const BEFORE_HISTORY_MIGRATION: &str = "b4aa6a8";

/// The folder with the programs of the release at this commit; none if this copy of the source lacks the history.
pub fn released_programs(commit: &str) -> Option<PathBuf> {
    if let Some(releases) = std::env::var_os("HOLDFAST_RELEASED_PROGRAMS") {
        let programs = std::path::absolute(releases).unwrap().join(commit);
        if programs.is_dir() {
            return Some(programs);
        }
    }

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let source = root.join(format!(".tools/released-{commit}"));
    let programs = source.join("target/debug");
    if ["coordinator", "holdfast"].iter().all(|name| programs.join(name).is_file()) {
        return Some(programs);
    }

    std::fs::create_dir_all(&source).unwrap();
    let archive = source.join("source.tar");
    if let Err(why) =
        process::run(Command::new("git").current_dir(root).args(["archive", commit, "-o"]).arg(&archive))
    {
        crate::skip::because(&format!("set HOLDFAST_RELEASED_PROGRAMS, or fetch the history: {why}"));
        return None;
    }
    process::run(Command::new("tar").current_dir(&source).arg("xf").arg(&archive)).unwrap();

    let mut build = Command::new(source.join("dev"));
    build.args(["build", "--profile", "debug"]).env("CARGO_TARGET_DIR", source.join("target"));
    process::run(build.env_remove("RUSTC_WORKSPACE_WRAPPER")).unwrap();
    Some(programs)
}
