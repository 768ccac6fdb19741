//! What a node's process is started with: whose it is, its variables, and where its last output is.

use crate::config::ProcessSpec;
use crate::error::RecoveryError;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Bytes of the log's end that are read for the last line.
const LOG_END_BYTES: u64 = 2_048;
/// Variables of the daemon that a node gets too. The rest stays out: a `HOLDFAST_PORT` of the
/// daemon's own environment would override the node's config.
const PASSED_ON: &[&str] = &[
    "PATH",
    "HOME",
    "USER",
    "LANG",
    "LC_ALL",
    "TZ",
    "TMPDIR",
    "LD_LIBRARY_PATH",
    "RUST_LOG",
    "RUST_BACKTRACE",
];

/// The variables of the process: those that its last start had, or a few of the daemon's and those of the config.
pub fn variables(spec: &ProcessSpec, of_another_user: bool) -> BTreeMap<String, String> {
    let of_the_daemon = |name: &&&str| !(of_another_user && matches!(**name, "HOME" | "USER"));
    let passed_on = PASSED_ON.iter().filter(|_| !spec.follows_a_process()).filter(of_the_daemon);
    let mut env: BTreeMap<String, String> =
        passed_on.filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?))).collect();
    env.extend(spec.env.clone());
    env
}

/// The process runs as the data's owner (or former owner): otherwise it could not write, or others could
/// read. None if that is this daemon's own user.
pub fn owner(spec: &ProcessSpec) -> Result<Option<(u32, u32)>, RecoveryError> {
    let folder = &spec.data_dir;
    let (user, group) = match (std::fs::metadata(folder), spec.owner) {
        (Ok(found), _) => (found.uid(), found.gid()),
        (Err(e), Some(owner)) if e.kind() == ErrorKind::NotFound => owner,
        (Err(e), _) => return Err(RecoveryError::file("can't look at", folder, e)),
    };
    let own = rustix::process::geteuid();
    if user == own.as_raw() {
        return Ok(None);
    }
    if !own.is_root() {
        let why = format!(
            "{} belongs to user {user}, and this daemon is user {}: run it as that user or as root",
            folder.display(),
            own.as_raw()
        );
        return Err(RecoveryError::NotStarted { node: spec.node.clone(), why });
    }
    Ok(Some((user, group)))
}

/// What a process said last, to be read after how it ended.
pub fn last_words(log_file: &Path) -> String {
    last_line(log_file).map(|line| format!(", its last words: {line}")).unwrap_or_default()
}

/// The last line of a log file, for people.
fn last_line(path: &Path) -> Option<String> {
    let mut file = File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_END_BYTES))).ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_END_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(line.chars().take(300).collect())
}
