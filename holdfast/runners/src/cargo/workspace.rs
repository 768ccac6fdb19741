//! What Rust tests would ask cargo about their workspace, on a worker that may have no cargo.

use crate::ListRequest;
use crate::nextest_config::option;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Without this variable, the crate insta runs `cargo metadata` to find its snapshots.
const INSTA_ROOT: &str = "INSTA_WORKSPACE_ROOT";

/// Returns the top folder of the request's workspace.
pub fn root(request: &ListRequest) -> Option<PathBuf> {
    let mut locate = Command::new(&request.program);
    locate.args(["locate-project", "--workspace", "--message-format=plain"]).current_dir(&request.cwd);
    locate.args(option(&request.arguments, "--manifest-path").map(|path| format!("--manifest-path={path}")));

    let manifest = String::from_utf8(locate.output().ok()?.stdout).ok()?;
    Path::new(manifest.trim_end()).parent().map(Path::to_owned)
}

/// Returns the variables that answer the tests' questions to cargo.
pub fn variables(request: &ListRequest) -> BTreeMap<String, String> {
    let folder = request.variable(INSTA_ROOT).or_else(|| Some(root(request)?.display().to_string()));
    BTreeMap::from_iter(folder.map(|folder| (INSTA_ROOT.to_owned(), folder)))
}
