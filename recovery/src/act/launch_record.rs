//! How a node was started, read from the process that holds the lock of its data directory.
//!
//! The next start needs the program, arguments, working directory and environment variables. These may hold secrets, so
//! they are kept in a file that only this daemon's user can read, and are never shown or logged. Variables and
//! arguments that apply to a single start, such as `NOTIFY_SOCKET`, are left out.
//!
//! Invariant: the daemon never bypasses whatever manages a node's process. A process of a systemd unit is started
//! through its unit. A process in a container can't be started from outside, and a record from before its move into the
//! container is forgotten.
//!
//! Invariant: a recorded command and its variables run only with the identity that they were recorded with. Whoever can
//! write a record gains no privilege through it.

use super::identity::Identity;
use super::processes::has_open;
use crate::config::normal;
use crate::paths::{self, Writer, Writers};
use procfs::process::Process;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Variables that systemd, a login or a shell set for that one process.
const SINGLE_START_VARIABLES: [&str; 28] = [
    "NOTIFY_SOCKET",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "LISTEN_FDS",
    "LISTEN_PID",
    "LISTEN_PIDFDID",
    "LISTEN_FDNAMES",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "MAINPID",
    "MANAGERPID",
    "MANAGERPIDFDID",
    "SYSTEMD_EXEC_PID",
    "CREDENTIALS_DIRECTORY",
    "RUNTIME_DIRECTORY",
    "MEMORY_PRESSURE_WATCH",
    "MEMORY_PRESSURE_WRITE",
    "SSH_AUTH_SOCK",
    "SSH_CLIENT",
    "SSH_CONNECTION",
    "SSH_TTY",
    "XDG_SESSION_ID",
    "DBUS_SESSION_BUS_ADDRESS",
    "OLDPWD",
    "PWD",
    "SHLVL",
    "TERM",
    "_",
];
/// An argument that applies to a single start, and must not be repeated.
pub(super) const FORCE_SYNC: &str = "--force-sync";
/// The largest record that is read.
const MAX_BYTES: u64 = 8 * 1024 * 1024;

/// How a process was started.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchRecord {
    pub command: Vec<String>,
    pub cwd: PathBuf,
    pub env: BTreeMap<String, String>,
    /// What manages the process.
    pub place: Place,
    /// User and group alone, which is all that earlier releases read and write.
    pub owner: Option<(u32, u32)>,
    #[serde(default)]
    pub identity: Option<Identity>,
    /// The file system that holds its data.
    pub file_system: Option<FileSystem>,
}

impl LaunchRecord {
    /// What is known of a process that can't be started from here, for this reason.
    pub fn elsewhere(why: String) -> LaunchRecord {
        LaunchRecord { place: Place::Elsewhere(why), ..LaunchRecord::default() }
    }
}

/// Identifies a file system by its device number, which may change at a reboot, and its `f_fsid`, which most file
/// systems keep.
pub type FileSystem = (u64, u64);

/// The file system that holds this path.
pub fn file_system(path: &Path) -> std::io::Result<FileSystem> {
    Ok((std::fs::metadata(path)?.dev(), rustix::fs::statvfs(path)?.f_fsid))
}

/// Who runs a process, as its control group says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    /// No service manager: a shell, a script or this daemon has started the process.
    #[default]
    Nobody,
    /// The systemd unit with this name.
    Unit(String),
    /// A manager that this daemon can't control, such as a container engine. The text explains it.
    Elsewhere(String),
}

/// Reads the record of the process `pid`, if it holds the lock of `data_dir`. `can_start` says whether a unit can start it again.
pub fn inspect_lock_holder(
    pid: i32,
    data_dir: &Path,
    can_start: impl Fn(&str) -> bool,
) -> Result<LaunchRecord, String> {
    let lock = data_dir.join("LOCK");
    let held = std::fs::metadata(&lock).map_err(|e| format!("{}: {e}", lock.display()))?;
    if !has_open(pid, &held) {
        return Err(format!("pid {pid} does not hold {}", lock.display()));
    }
    let place = match place(&cgroup(&pid.to_string()), &cgroup("self"), &cgroup("1")) {
        Place::Unit(unit) if !can_start(&unit) => Place::Nobody,
        Place::Elsewhere(why) => return Err(why),
        place => place,
    };
    let (record, _) = read_process(pid)?;
    Ok(LaunchRecord { place, file_system: file_system(data_dir).ok(), ..record })
}

/// Reads a process's command, working directory, variables and identity. The second value has all of its variables,
/// including those that the record leaves out.
pub fn read_process(pid: i32) -> Result<(LaunchRecord, BTreeMap<String, String>), String> {
    let failed = |e: procfs::ProcError| format!("its process (pid {pid}) can't be looked at: {e}");
    let process = Process::new(pid).map_err(failed)?;
    let identity = Identity::of_process(&process)?;
    let inode = |path: &str| std::fs::metadata(path).map(|root| (root.dev(), root.ino())).ok();
    let is_confined = inode(&format!("/proc/{pid}/root/")) != inode("/");
    if is_confined && identity.uid == 0 {
        return Err(format!("its process (pid {pid}) runs as root under another root directory"));
    }

    let cwd = process.cwd().map_err(failed)?;
    let command = command(process.cmdline().map_err(failed)?, &cwd, process.exe().ok())?;
    let all = process.environ().map_err(failed)?.into_iter();
    let all: BTreeMap<String, String> =
        all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))).collect();
    let mut env = all.clone();
    env.retain(|name, _| !SINGLE_START_VARIABLES.contains(&name.as_str()));

    let owner = Some((identity.uid, identity.gid));
    let identity = Some(identity);
    Ok((LaunchRecord { command, cwd, env, owner, identity, ..LaunchRecord::default() }, all))
}

/// The command line for the next start.
///
/// The path that the program was called by is preferred to the running file, because it stays valid after an
/// upgrade. A caller can put anything in the first argument, so that path counts only if it names the program.
fn command(arguments: Vec<String>, cwd: &Path, exe: Option<PathBuf>) -> Result<Vec<String>, String> {
    let mut arguments = arguments.into_iter();
    let exe = exe.map(|exe| PathBuf::from(exe.to_string_lossy().trim_end_matches(" (deleted)")));
    let names_the_program = |called: &PathBuf| {
        let names = [called.clone(), normal(called)];
        exe.as_ref()
            .is_some_and(|exe| !exe.is_file() || names.iter().any(|path| path.file_name() == exe.file_name()))
    };
    let called = arguments
        .next()
        .filter(|name| name.contains('/'))
        .map(|name| cwd.join(name))
        .filter(names_the_program);
    let program = called.into_iter().chain(exe.clone()).find(|path| path.is_file());
    let program = program.ok_or("its program is not there any more")?;
    let arguments = arguments.filter(|argument| argument != FORCE_SYNC);
    Ok(std::iter::once(program.display().to_string()).chain(arguments).collect())
}

/// PURE. The path that systemd gave a process, from `/proc/PID/cgroup`.
fn systemd_path(cgroup: &str) -> &str {
    let paths = cgroup.lines().filter_map(|line| {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        matches!(controllers, "" | "name=systemd").then_some(path)
    });
    paths.max_by_key(|path| path.len()).unwrap_or_default()
}

/// Whether this daemon runs under the system's service manager and may start processes in separate units.
pub fn is_a_system_service() -> bool {
    rustix::process::geteuid().is_root()
        && Path::new("/run/systemd/system").is_dir()
        && matches!(place(&cgroup("self"), "", &cgroup("1")), Place::Unit(_))
}

fn cgroup(pid: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default()
}

/// PURE. Who runs a process. The arguments are the contents of `/proc/PID/cgroup` for that process, for this daemon
/// and for process 1. Paths are taken relative to the group of process 1, because a systemd in a
/// container has its groups below the container's group.
fn place(cgroup: &str, daemon_cgroup: &str, init_cgroup: &str) -> Place {
    let root = systemd_path(init_cgroup).strip_suffix("/init.scope").unwrap_or_default();
    let below_root = |cgroup| {
        let path = systemd_path(cgroup);
        path.strip_prefix(root).unwrap_or(path)
    };
    let path = below_root(cgroup);
    let daemon_path = below_root(daemon_cgroup);

    // A process that this daemon started is in the daemon's control group, but the daemon's unit does not manage it.
    if path == daemon_path
        || (daemon_path.ends_with(".service") && path.starts_with(&format!("{daemon_path}/")))
    {
        return Place::Nobody;
    }

    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let is_container = |part: &&&str| {
        ["docker", "libpod", "crio", "cri-containerd", "kubepods", "lxc", "machine.slice"]
            .iter()
            .any(|name| part.starts_with(name))
    };
    if parts.iter().any(|part| is_container(&part)) {
        return Place::Elsewhere("it runs in a container, which this version can't start".into());
    }

    let is_under_user_manager = parts.iter().any(|part| part.starts_with("user@"));
    match parts.iter().rev().find(|part| part.ends_with(".service")) {
        // An application of a login session.
        Some(unit) if unit.starts_with("user@") => Place::Nobody,
        Some(unit) if is_under_user_manager => Place::Elsewhere(format!(
            "a user's own service manager runs it as {unit}; let the system's run it, or name an `actuator`"
        )),
        Some(unit) => Place::Unit((*unit).to_owned()),
        None => Place::Nobody,
    }
}

/// The file that holds a node's launch record.
fn file(recovery_dir: &Path, node: &str) -> PathBuf {
    recovery_dir.join("starts").join(format!("{node}.json"))
}

/// Saves a launch record in a file that only the daemon's user can read.
pub fn save(recovery_dir: &Path, node: &str, record: &LaunchRecord) -> std::io::Result<()> {
    let path = file(recovery_dir, node);
    paths::folder(path.parent().unwrap_or(recovery_dir))?;
    paths::replace_json(&path, record)
}

/// Reads the record that an earlier daemon saved. The error says why the record is not trusted.
///
/// A user who can write the record must get from it only what that user could do anyway: a process with the user's own
/// identity, or the start of a unit that `runs_as` that user.
pub fn load(
    recovery_dir: &Path,
    node: &str,
    trusted: &Writers,
    runs_as: impl Fn(&str, &Identity) -> bool,
) -> Result<Option<LaunchRecord>, String> {
    let path = file(recovery_dir, node);
    let Ok(opened) = paths::open(&path, OFlags::RDONLY) else { return Ok(None) };
    let Ok(mut record) = serde_json::from_reader::<_, LaunchRecord>(BufReader::new(&opened).take(MAX_BYTES))
    else {
        return Ok(None);
    };
    // Earlier releases saved only the user and group.
    let owner_identity = record.owner.map(|(uid, gid)| Identity::of_user(uid, gid));
    record.identity = record.identity.or(owner_identity);

    // Find the untrusted users and groups that could have written the record.
    let daemon_uid = rustix::process::geteuid();
    let mut foreign = match opened.metadata().map_err(|e| format!("{}: {e}", path.display()))? {
        _ if daemon_uid.is_root() => paths::writers(&path),
        // Without root, only the file's owner and mode matter: a user who can write the folder still can't make a file
        // that belongs to the daemon's user.
        found if found.uid() != daemon_uid.as_raw() => Writers::from([Writer::User(found.uid())]),
        found => (found.mode() & 0o002 != 0).then_some(Writer::Anyone).into_iter().collect(),
    };
    foreign.retain(|writer| !trusted.contains(writer) && *writer != Writer::User(0));

    // The record is believed only if none of them would gain a privilege through it.
    let is_open_to = |folder: &Path, user: &Identity| {
        folder.metadata().is_ok_and(|f| f.mode() & 0o001 != 0 || f.uid() == user.uid || f.gid() == user.gid)
    };
    let grants_nothing = |writer: &Writer| match (&record.place, &record.identity) {
        (Place::Elsewhere(_), _) => true,
        (_, None) => false,
        (Place::Unit(unit), Some(user)) => user.is(writer) && user.is_ordinary() && runs_as(unit, user),
        (Place::Nobody, Some(user)) => {
            let can_enter = normal(&record.cwd).ancestors().skip(1).all(|folder| is_open_to(folder, user));
            user.is(writer) && user.is_ordinary() && can_enter
        }
    };
    match foreign.iter().find(|writer| !grants_nothing(writer)) {
        None => Ok(Some(record)),
        Some(writer) => Err(format!(
            "{writer} can change {}, which would grant more than that user has: start the node by hand once, and give `recovery_dir` to the daemon's user",
            path.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_the_nodes_only_where_it_is_its_own() {
        let daemon = "0::/system.slice/holdfast-recovery.service\n";
        let at = |path: &str| place(&format!("1:name=systemd:/\n0::{path}\n"), daemon, "0::/init.scope\n");
        let unit = |name: &str| Place::Unit(name.to_owned());
        assert_eq!(at("/system.slice/holdfast.service"), unit("holdfast.service"));
        let instance = "/system.slice/system-holdfast.slice/holdfast@n1.service";
        assert_eq!(at(instance), unit("holdfast@n1.service"));
        assert_eq!(at("/system.slice/holdfast-recovery.service"), Place::Nobody);
        assert_eq!(at("/system.slice/holdfast-recovery.service/nodes"), Place::Nobody);
        assert_eq!(at("/user.slice/user-1000.slice/session-3.scope"), Place::Nobody);
        assert_eq!(at("/user.slice/user-0.slice/user@0.service/app.slice/vte.scope"), Place::Nobody);
        assert_eq!(at("/"), Place::Nobody);
        for elsewhere in [
            "/user.slice/user-1000.slice/user@1000.service/app.slice/node.service",
            "/system.slice/docker-0123.scope",
            "/docker/0123",
            "/kubepods.slice/kubepods-pod1.slice/cri-containerd-1.scope",
        ] {
            assert!(matches!(at(elsewhere), Place::Elsewhere(_)), "{elsewhere}");
        }
        let in_container = |path: &str| format!("1:name=systemd:/lxc/c7{path}\n0::/lxc/c7\n");
        let [node, daemon, first] =
            ["/system.slice/n1.service", "/system.slice/r.service", "/init.scope"].map(in_container);
        assert_eq!(place(&node, &daemon, &first), unit("n1.service"), "daemon and node are in one container");
    }

    #[test]
    fn the_next_start_gets_the_same_program_without_the_orders_of_the_last() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("coordinator");
        std::fs::write(&program, "").unwrap();
        let line = |words: &str| words.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let path = program.display().to_string();
        let started = |words: &str, exe: &str| command(line(words), folder.path(), Some(exe.into()));
        assert_eq!(
            started("./coordinator --force-sync --config a", "/gone").unwrap()[1..],
            ["--config", "a"]
        );
        // Called by its name, and replaced since.
        assert_eq!(started("coordinator", &format!("{path} (deleted)")).unwrap(), [path.as_str()]);
        assert!(started("coordinator", "/gone").is_err());
        assert_eq!(started("/bin/sh -c x", &path).unwrap()[0], path, "the caller named another program");
    }

    #[test]
    fn what_was_learned_is_for_the_daemons_user_alone() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let env = BTreeMap::from([("HOLDFAST_TOKEN".to_owned(), "secret".to_owned())]);
        let place = Place::Unit("n1.service".into());
        let record = LaunchRecord { command: vec!["c".into()], env, place, ..LaunchRecord::default() };
        save(folder.path(), "n1", &record).unwrap();
        save(folder.path(), "n1", &record).unwrap();
        assert!(load(folder.path(), "n1", &paths::writers(folder.path()), |_, _| false) == Ok(Some(record)));
        let mode = std::fs::metadata(file(folder.path(), "n1")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
