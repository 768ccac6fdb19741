//! Is a process of this node alive? Answered from `/proc`.
//!
//! A process belongs to the node if any of these is true:
//!
//! - Its environment names the node's data directory, in `HOLDFAST_DATA_DIR` or, without a config file, in `DATA_DIR`.
//!   These variables take precedence over the config file.
//! - It has the command line that the actuator would use.
//! - It runs with the node's config file, or with a config file that names the node's data directory.
//!
//! A zombie counts as dead, because it holds no lock and will never answer. A process whose command line can't be read
//! belongs to another user or is exiting, and is skipped. That is safe, because the lock on the data directory also
//! guards every start.

use crate::config::{ProcessSpec, normal};
use procfs::process::{Process, all_processes};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The largest config file that is read to find its data directory.
const MAX_CONFIG_BYTES: u64 = 1024 * 1024;

/// A live process of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeProcess {
    pub pid: i32,
    /// The evidence that the process belongs to the node.
    pub why: String,
}

/// The first live process that belongs to the node, if there is one.
pub fn find(spec: &ProcessSpec) -> Result<Option<NodeProcess>, String> {
    let daemon_pid = std::process::id() as i32;
    let data_dir = normal(&spec.data_dir);
    let config = spec.config.as_deref().map(normal);
    let mut data_dirs_by_config: BTreeMap<PathBuf, Option<PathBuf>> = BTreeMap::new();
    for process in all_processes().map_err(|e| format!("/proc can't be read: {e}"))? {
        // A process that ended while it was looked at is not alive.
        let Ok(process) = process else { continue };
        if process.pid == daemon_pid || !is_alive(&process) {
            continue;
        }
        let Ok(command) = process.cmdline() else { continue };
        // `--check-config` only reads the node's config. Such a process is not the node, and must not delay its start.
        if command.is_empty() || command.iter().any(|word| word == "--check-config") {
            continue;
        }
        if let Some(why) = evidence_of_belonging(
            &process,
            &command,
            spec,
            &data_dir,
            config.as_deref(),
            &mut data_dirs_by_config,
        ) {
            return Ok(Some(NodeProcess { pid: process.pid, why }));
        }
    }
    Ok(None)
}

/// Whether the pid is a process that is neither a zombie nor dead.
pub fn pid_is_alive(pid: i32) -> bool {
    Process::new(pid).is_ok_and(|process| is_alive(&process))
}

/// Whether the process is paused (SIGSTOP). One that a debugger holds does not count.
pub fn pid_is_paused(pid: i32) -> bool {
    Process::new(pid).and_then(|process| process.stat()).is_ok_and(|stat| stat.state == 'T')
}

/// Whether the process has this file open. The pid that a node wrote down may mean another process here, because the
/// node runs in a container, or because it has ended and its pid was reused.
pub fn has_open(pid: i32, file: &Metadata) -> bool {
    let Ok(open) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    let is_it = |found: Metadata| (found.dev(), found.ino()) == (file.dev(), file.ino());
    open.flatten().any(|entry| std::fs::metadata(entry.path()).is_ok_and(is_it))
}

/// Whether any thread of the process is alive. `/proc` shows the state of the first thread only, and a process keeps its
/// locks until its last thread has ended.
fn is_alive(process: &Process) -> bool {
    process.stat().is_ok_and(|stat| !program::proc_files::has_ended(&stat))
}

/// Why the process counts as the node's, if it does. `data_dirs_by_config` caches the data directory of each config file.
fn evidence_of_belonging(
    process: &Process,
    command: &[String],
    spec: &ProcessSpec,
    data_dir: &Path,
    config: Option<&Path>,
    data_dirs_by_config: &mut BTreeMap<PathBuf, Option<PathBuf>>,
) -> Option<String> {
    // While the node's command is unknown, assume that its program has the usual name.
    let program = spec.command.first().map_or("coordinator", String::as_str);
    let same_program = file_name(&command[0]) == file_name(program);
    let same_arguments = !spec.command.is_empty() && command[1..] == spec.command[1..];
    let configured = config_argument(command);

    if let Some(folder) = folder_in_environment(process, configured.is_some()) {
        let is_same = normal(&folder) == data_dir;
        // If the variable names another directory, the process is not the node's. If it names the node's directory, that
        // is proof only for the node's program. Any other program may merely have inherited it, and is checked further.
        if same_program || !is_same {
            return is_same.then(|| "its environment names the node's data directory".into());
        }
    }

    if same_program && same_arguments && has_cwd_and_variables(process, spec) {
        return Some("it runs the node's command".into());
    }

    if let Some(path) = configured {
        let path = match process.cwd() {
            Ok(cwd) => normal(&cwd.join(path)),
            Err(_) => normal(Path::new(path)),
        };
        if Some(path.as_path()) == config {
            return Some(format!("it runs with {}", path.display()));
        }
        let folder = data_dirs_by_config.entry(path.clone()).or_insert_with(|| data_dir_of(&path, process));
        if folder.as_deref() == Some(data_dir) {
            return Some(format!("{} names its data directory", path.display()));
        }
    }
    None
}

/// The data directory in the process's `HOLDFAST_DATA_DIR`. Without a config file, `DATA_DIR` counts too.
fn folder_in_environment(process: &Process, has_config_file: bool) -> Option<PathBuf> {
    let environment = process.environ().ok()?;
    let names: &[&str] =
        if has_config_file { &["HOLDFAST_DATA_DIR"] } else { &["HOLDFAST_DATA_DIR", "DATA_DIR"] };
    let folder = names
        .iter()
        .find_map(|name| environment.get(OsStr::new(name)).filter(|folder| !folder.is_empty()))?;
    Some(process.cwd().map_or_else(|_| folder.into(), |cwd| cwd.join(folder)))
}

/// Whether the process has the node's working directory and environment variables. These tell apart two nodes that
/// have the same command line.
fn has_cwd_and_variables(process: &Process, spec: &ProcessSpec) -> bool {
    let expected = spec.cwd.clone().or_else(|| std::env::current_dir().ok());
    if let (Ok(cwd), Some(expected)) = (process.cwd(), expected)
        && normal(&cwd) != normal(&expected)
    {
        return false;
    }
    match process.environ() {
        Ok(environment) => spec.env.iter().all(|(name, value)| {
            environment.get(OsStr::new(name)).is_some_and(|have| have == OsStr::new(value))
        }),
        // The process is exiting, or belongs to another user. It counts as the node's while it is alive.
        Err(_) => is_alive(process),
    }
}

fn file_name(path: &str) -> Option<&OsStr> {
    Path::new(path).file_name()
}

/// The value of `--config F` or `--config=F`.
pub(crate) fn config_argument(command: &[String]) -> Option<&str> {
    let mut arguments = command.iter().skip(1);
    while let Some(argument) = arguments.next() {
        if argument == "--config" {
            return arguments.next().map(String::as_str);
        }
        if let Some(path) = argument.strip_prefix("--config=") {
            return Some(path);
        }
    }
    None
}

/// The `data_dir` that a config file names, as the process that runs with it sees it.
fn data_dir_of(path: &Path, process: &Process) -> Option<PathBuf> {
    if std::fs::metadata(path).ok()?.len() > MAX_CONFIG_BYTES {
        return None;
    }
    let object = program::config::read_object(path).ok()?;
    let folder = object.get("data_dir")?.as_str()?;
    let cwd = process.cwd().unwrap_or_else(|_| PathBuf::from("/"));
    Some(normal(&cwd.join(folder)))
}

/// Whether a thread of the process is in this state of `/proc/PID/stat`.
pub fn has_thread_in(pid: i32, state: char) -> bool {
    let threads = procfs::process::Process::new(pid)
        .and_then(|process| process.tasks())
        .into_iter()
        .flatten()
        .flatten();
    threads.filter_map(|thread| thread.stat().ok()).any(|stat| stat.state == state)
}

/// Whether the process is starved of CPU: it is runnable for most of 200 ms, but gets at most 20 ms of CPU time. A CPU
/// quota and a busy host both look like this, and a deadlock does not.
pub async fn is_starved(pid: i32) -> bool {
    let cpu_ms = || {
        let stat = procfs::process::Process::new(pid).and_then(|process| process.stat());
        stat.map_or(0, |stat| (stat.utime + stat.stime) * 1_000 / procfs::ticks_per_second())
    };

    let before_ms = cpu_ms();
    let mut runnable = 0;
    for _ in 0..10 {
        runnable += u32::from(has_thread_in(pid, 'R'));
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    runnable >= 8 && cpu_ms().saturating_sub(before_ms) <= 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_config_argument_is_found_in_both_forms() {
        let args = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(config_argument(&args("coordinator --config a.json")), Some("a.json"));
        assert_eq!(config_argument(&args("coordinator --force-sync --config=b.json")), Some("b.json"));
        assert_eq!(config_argument(&args("coordinator --config")), None);
        assert_eq!(config_argument(&args("--config a.json")), None);
    }

    #[test]
    fn a_node_is_known_by_the_data_directory_in_its_environment() {
        let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let spec = ProcessSpec {
            node: "n1".into(),
            address: "127.0.0.1:1".into(),
            data_dir: own.path().into(),
            config: None,
            unit: None,
            may_be_on_other_host: false,
            by_unit: false,
            learns_start_method: false,
            run_by_other: None,
            file_system: None,
            identity: None,
            trusted: Default::default(),
            command: vec!["sleep".into(), "1000".into()],
            cwd: None,
            env: BTreeMap::new(),
            log_file: own.path().join("log"),
        };
        let found = |variables: &[(&str, &Path)]| {
            let mut child = std::process::Command::new("sleep")
                .arg("999")
                .env_remove("HOLDFAST_DATA_DIR")
                .envs(variables.iter().copied())
                .spawn()
                .unwrap();
            let pid = child.id() as i32;
            // The kernel shows it a moment after the process has begun.
            while std::fs::read(format!("/proc/{pid}/environ")).unwrap().is_empty() {
                std::thread::yield_now();
            }
            let found = find(&spec).unwrap().is_some_and(|found| found.pid == pid);
            child.kill().unwrap();
            child.wait().unwrap();
            found
        };
        let (own, other) = (own.path(), other.path());
        assert!(found(&[("HOLDFAST_DATA_DIR", own)]) && found(&[("DATA_DIR", own)]));
        assert!(!found(&[("DATA_DIR", other)]));
        assert!(!found(&[("HOLDFAST_DATA_DIR", other), ("DATA_DIR", own)]), "ours precedes the bare name");
    }

    #[test]
    fn a_zombie_is_not_alive() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id() as i32;
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        while pid_is_alive(pid) {
            assert!(std::time::Instant::now() < deadline, "waited for `true` to become a zombie");
            std::thread::yield_now();
        }
        assert!(Process::new(pid).is_ok(), "its entry is still there");
        child.wait().unwrap();
    }
}
