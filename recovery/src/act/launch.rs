//! The command, user and environment variables with which a node's process is started, and the last line of its log.
//!
//! A *writer* of a path is a user or group other than root that can change it. A writer is *trusted* if it can also
//! change the daemon's own program or config, since it then controls the daemon anyway. Any other writer is *foreign*.

use super::identity::Identity;
use crate::config::ProcessSpec;
use crate::paths::{self, Writer, Writers};
use api::last_words::Exit;
use program::secrets::Secrets;
use rustix::fs::OFlags;
use rustix::process::geteuid;
use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Bytes of the log's end that are read for the last line.
const LOG_END_BYTES: u64 = 2_048;
/// The daemon's variables that a node gets too. It gets no others: a `HOLDFAST_PORT` in the daemon's environment, for
/// example, would override the node's config.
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

/// Everything that a node's process is run with.
pub struct Launch {
    /// Program and arguments; never empty.
    pub words: Vec<String>,
    pub cwd: Option<PathBuf>,
    pub env: BTreeMap<String, String>,
    /// Who it runs as; none for this daemon's own identity.
    pub identity: Option<Identity>,
}

impl Launch {
    /// How the node would be started now, or why it can't be.
    pub fn of(spec: &ProcessSpec) -> Result<Launch, String> {
        if spec.command.is_empty() {
            let why =
                "how to start it is not known: start it once while this daemon runs, or name its `config`";
            return Err(why.into());
        }
        let identity = identity_to_assume(spec)?;
        let env = variables(spec, identity.as_ref());
        let launch = Launch { words: spec.command.clone(), cwd: spec.cwd.clone(), env, identity };
        launch.check_paths(&spec.trusted)?;
        Ok(launch)
    }

    /// Refuses to run anything as root from files that a foreign writer can change.
    pub fn check_paths(&self, trusted: &Writers) -> Result<(), String> {
        let runs_as_root =
            geteuid().is_root() && self.identity.as_ref().is_none_or(|identity| identity.uid == 0);
        if !runs_as_root {
            return Ok(());
        }

        // Any argument may name a file, such as a script or a config.
        let arguments = self.words[1..].iter().map(|word| word.strip_prefix("--config=").unwrap_or(word));
        for file in self.program_paths().into_iter().chain(arguments.map(|word| self.resolve(word))) {
            if let Some(writer) = foreign_writer(&file, trusted)
                && file.is_file()
            {
                return Err(format!(
                    "it would run as root, and {writer} can change {}: run the node as an ordinary user, or leave that path to root",
                    file.display()
                ));
            }
        }
        Ok(())
    }

    /// The path that a word of the command means.
    pub fn resolve(&self, word: &str) -> PathBuf {
        self.cwd.as_deref().unwrap_or(Path::new("")).join(word)
    }

    /// Where the program may be.
    pub fn program_paths(&self) -> Vec<PathBuf> {
        let program = &self.words[0];
        if program.contains('/') {
            return vec![self.resolve(program)];
        }
        let path = self.env.get("PATH").map_or("/usr/bin:/bin", String::as_str);
        path.split(':').map(|folder| self.resolve(folder).join(program)).collect()
    }

    /// Whether the program is the coordinator itself, and not a script around it.
    pub fn is_coordinator(&self) -> bool {
        let name = Path::new(&self.words[0]).file_name().unwrap_or_default();
        name == "coordinator" || name == "coordinator-failpoints"
    }

    /// The values to hide when the process's output is quoted. For a script these come from its arguments and
    /// variables, because it may print any of them. Nothing is hidden for the coordinator: it prints no secret, and its
    /// errors need values such as the port and the config's path.
    pub fn secrets(&self) -> Secrets {
        if self.is_coordinator() {
            Secrets::default()
        } else {
            Secrets::of_command(&self.words, self.env.clone())
        }
    }

    /// A command without arguments that runs `program` as the node would be run.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(&self.env).stdin(Stdio::null());
        if let Some(cwd) = &self.cwd {
            command.current_dir(cwd);
        }
        if let Some(identity) = &self.identity {
            identity.assume(&mut command);
        }
        command
    }
}

/// A user or group that can change the path and is not `trusted`, if there is one.
pub fn foreign_writer(path: &Path, trusted: &Writers) -> Option<Writer> {
    paths::writers(path).into_iter().find(|writer| !trusted.contains(writer))
}

/// The process's environment variables. A launch that was learned from a running process gets that process's variables.
/// Any other launch gets the daemon's `PASSED_ON` variables and those from the config.
fn variables(spec: &ProcessSpec, identity: Option<&Identity>) -> BTreeMap<String, String> {
    let mut env: BTreeMap<String, String> = BTreeMap::new();
    if !spec.learns_command() {
        // Only a daemon that is root assumes an identity, so any uid but 0 is another user's.
        let runs_as_other_user = identity.is_some_and(|identity| identity.uid != 0);
        for &name in PASSED_ON {
            if runs_as_other_user && matches!(name, "HOME" | "USER") {
                continue;
            }
            if let Ok(value) = std::env::var(name) {
                env.insert(name.to_owned(), value);
            }
        }
    }

    env.extend(spec.env.clone());
    env
}

/// The identity to which the new process must switch. `None` means that the process inherits this daemon's identity.
///
/// A node runs with the identity that it had or, if it was never seen running, as the owner of its data. Only root can
/// start a process as another user.
fn identity_to_assume(spec: &ProcessSpec) -> Result<Option<Identity>, String> {
    let daemon_uid = geteuid().as_raw();
    let identity = match &spec.identity {
        Some(recorded) => recorded.clone(),
        None => owner_of_data(spec, daemon_uid)?,
    };
    let uid = identity.uid;

    if daemon_uid == 0 {
        // A node that was never seen running, and whose data belongs to root, runs as this daemon does.
        let inherits = uid == 0 && spec.identity.is_none();
        return Ok(if inherits { None } else { Some(identity) });
    }
    if uid == daemon_uid {
        return Ok(None);
    }
    Err(format!(
        "it runs as user {uid}, and this daemon is user {daemon_uid}: run the daemon as that user or as root"
    ))
}

/// The user that the node's data belongs to.
///
/// That is normally the owner of the data directory. But a volume that is shared through a group has another owner, and
/// only the files in it belong to the node's user. So the owner of `identity.json` is used in two cases.
fn owner_of_data(spec: &ProcessSpec, daemon_uid: u32) -> Result<Identity, String> {
    let folder = &spec.data_dir;
    let folder_metadata =
        std::fs::metadata(folder).map_err(|e| format!("can't look at {}: {e}", folder.display()))?;
    let owner = match std::fs::symlink_metadata(folder.join("identity.json")) {
        // The folder belongs to root.
        Ok(file) if folder_metadata.uid() == 0 => file,
        // The daemon is an ordinary user, and the file belongs to that user.
        Ok(file) if daemon_uid != 0 && file.uid() == daemon_uid => file,
        _ => folder_metadata,
    };

    let would_run_as_root = daemon_uid == 0 && owner.uid() == 0;
    match foreign_writer(folder, &spec.trusted) {
        Some(writer) if would_run_as_root => Err(format!(
            "it was never seen running, and {writer} can change {}: start it by hand once",
            folder.display()
        )),
        _ => Ok(Identity::of_user(owner.uid(), owner.gid())),
    }
}

/// Adds the last line of the log to `exit`, if the process has failed by itself and was not killed from outside.
pub fn quote_log(exit: &mut Exit, log_file: &Path, secrets: &Secrets) {
    if exit.is_own_failure()
        && let Some(line) = last_line(log_file)
    {
        exit.quote(&secrets.hide(&line));
    }
}

/// The last line of the process's log, followed by `ending` in parentheses. The line comes first, because it says what
/// to fix.
pub fn after_last_line(ending: &str, log_file: &Path, secrets: &Secrets) -> String {
    match last_line(log_file) {
        Some(line) => format!("{} ({ending})", api::name::one_line(&secrets.hide(&line), 300)),
        None => ending.to_owned(),
    }
}

/// The last line of a log file, for people.
pub(super) fn last_line(path: &Path) -> Option<String> {
    let mut file = paths::open(path, OFlags::RDONLY).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_END_BYTES))).ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_END_BYTES).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    text.lines().rev().find(|line| !line.trim().is_empty()).map(str::to_owned)
}
