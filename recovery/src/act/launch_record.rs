//! How a node was started, read from the process that holds the lock of its data directory.
//!
//! The next start needs the program, arguments, working directory and environment variables. These may hold secrets, so
//! they are kept in a file that only this daemon's user can read, and are never shown or logged. Variables and
//! arguments that apply to a single start, such as `NOTIFY_SOCKET`, are left out.
//!
//! A record also has the process's [`Place`], which says what manages the process: a systemd unit, something else such
//! as a container engine, or nothing. The daemon tells them apart by the process's control group.
//!
//! Invariant: the daemon never bypasses whatever manages a node's process. A process of a systemd unit is started
//! through its unit. A process in a container can't be started from outside. When a node moves into a container, the
//! daemon forgets its earlier record.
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
use std::fs::{File, Metadata};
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
/// How the names of containers' control groups begin.
const CONTAINER_GROUPS: [&str; 7] =
    ["docker", "libpod", "crio", "cri-containerd", "kubepods", "lxc", "machine.slice"];
/// The bit of a file's mode that lets every user write the file.
const OTHERS_MAY_WRITE: u32 = 0o002;
/// The bit of a folder's mode that lets every user enter the folder.
const OTHERS_MAY_ENTER: u32 = 0o001;

/// How a process was started.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchRecord {
    pub command: Vec<String>,
    pub cwd: PathBuf,
    pub env: BTreeMap<String, String>,
    /// What manages the process.
    pub place: Place,
    /// The uid and gid. Earlier releases read and write these in place of `identity`.
    pub owner: Option<(u32, u32)>,
    #[serde(default)]
    pub identity: Option<Identity>,
    /// The file system that holds its data.
    pub file_system: Option<FileSystem>,
}

impl LaunchRecord {
    /// The record of a process that this daemon can't start. It holds only the reason.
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
    #[serde(rename = "nobody")]
    Unmanaged,
    /// The systemd unit with this name.
    Unit(String),
    /// A manager that this daemon can't control, such as a container engine. The text explains it.
    Elsewhere(String),
}

/// Reads the record of the process `pid`, if it holds the lock of `data_dir`. `can_start` says whether starting a given
/// unit would start this process again.
pub fn inspect_lock_holder(
    pid: i32,
    data_dir: &Path,
    can_start: impl Fn(&str) -> bool,
) -> Result<LaunchRecord, String> {
    let lock = data_dir.join("LOCK");
    let lock_metadata = std::fs::metadata(&lock).map_err(|e| format!("{}: {e}", lock.display()))?;
    if !has_open(pid, &lock_metadata) {
        return Err(format!("pid {pid} does not hold {}", lock.display()));
    }

    let place = match place(&cgroup(&pid.to_string()), &cgroup("self"), &cgroup("1")) {
        // A process can be in a unit that does not manage it, such as one that was started in a shell under `ssh.service`.
        Place::Unit(unit) if !can_start(&unit) => Place::Unmanaged,
        Place::Elsewhere(why) => return Err(why),
        place => place,
    };
    let (record, _all_variables) = read_process(pid)?;
    Ok(LaunchRecord { place, file_system: file_system(data_dir).ok(), ..record })
}

/// Reads a process's command, working directory, variables and identity. The second value has all of its variables,
/// including those that the record leaves out.
pub fn read_process(pid: i32) -> Result<(LaunchRecord, BTreeMap<String, String>), String> {
    let failed = |e: procfs::ProcError| format!("its process (pid {pid}) can't be looked at: {e}");
    let process = Process::new(pid).map_err(failed)?;
    let identity = Identity::of_process(&process)?;
    // The daemon would repeat the command under its own root directory, where root's process would not be confined.
    if has_other_root_directory(pid) && identity.uid == 0 {
        return Err(format!("its process (pid {pid}) runs as root under another root directory"));
    }

    let cwd = process.cwd().map_err(failed)?;
    let command = command(process.cmdline().map_err(failed)?, &cwd, process.exe().ok())?;

    let mut all_variables = BTreeMap::new();
    for (name, value) in process.environ().map_err(failed)? {
        if let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) {
            all_variables.insert(name, value);
        }
    }
    let mut env: BTreeMap<String, String> = all_variables.clone();
    env.retain(|name, _| !SINGLE_START_VARIABLES.contains(&name.as_str()));

    let owner = Some((identity.uid, identity.gid));
    let record =
        LaunchRecord { command, cwd, env, owner, identity: Some(identity), ..LaunchRecord::default() };
    Ok((record, all_variables))
}

/// Whether the process has another root directory than this daemon, as it does after `chroot`.
fn has_other_root_directory(pid: i32) -> bool {
    let inode = |path: &str| std::fs::metadata(path).map(|root| (root.dev(), root.ino())).ok();
    inode(&format!("/proc/{pid}/root/")) != inode("/")
}

/// The command line for the next start. `arguments` is the running process's command line, and `exe` is the file that
/// the kernel says it runs.
fn command(arguments: Vec<String>, cwd: &Path, exe: Option<PathBuf>) -> Result<Vec<String>, String> {
    let mut arguments = arguments.into_iter();
    let program = program_path(arguments.next(), cwd, exe).ok_or("its program is not there any more")?;
    let arguments = arguments.filter(|argument| argument != FORCE_SYNC);
    Ok(std::iter::once(program.display().to_string()).chain(arguments).collect())
}

/// The program for the next start, or `None` if it is gone.
///
/// The path by which the program was called is preferred to `exe`. It may be a link, which stays valid after an upgrade.
fn program_path(first_argument: Option<String>, cwd: &Path, exe: Option<PathBuf>) -> Option<PathBuf> {
    // The kernel adds this suffix when the running file has been removed or replaced.
    let exe = PathBuf::from(exe?.to_string_lossy().trim_end_matches(" (deleted)"));

    // A name without a slash was looked up in `PATH`, and is not a path.
    if let Some(name) = first_argument
        && name.contains('/')
    {
        let called = cwd.join(name);
        if may_be_same_program(&called, &exe) && called.is_file() {
            return Some(called);
        }
    }
    exe.is_file().then_some(exe)
}

/// Whether the path `called` can be taken to mean the program `exe`.
///
/// Whoever starts a process can put anything in its first argument. So `called`, or the file that it links to, must have
/// the file name of `exe`. If `exe` is gone, as after an upgrade, any name is accepted.
fn may_be_same_program(called: &Path, exe: &Path) -> bool {
    let link_target = normal(called);
    !exe.is_file() || called.file_name() == exe.file_name() || link_target.file_name() == exe.file_name()
}

/// PURE. The control group into which systemd has put a process. `cgroup` is the content of `/proc/PID/cgroup`.
fn systemd_path(cgroup: &str) -> &str {
    // systemd's line has no controllers in cgroup v2, and `name=systemd` in v1.
    let groups = program::proc_files::control_groups(cgroup);
    let paths =
        groups.filter(|group| matches!(group.controllers, "" | "name=systemd")).map(|group| group.path);
    // A host may have both lines. The longer path is the more specific one.
    paths.max_by_key(|path| path.len()).unwrap_or_default()
}

/// Whether this daemon runs under the system's service manager and may start processes in separate units.
pub fn is_a_system_service() -> bool {
    // The daemon's group is passed as empty, because `place` reports no unit for a process in the daemon's own group.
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
        return Place::Unmanaged;
    }

    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let is_container = |part: &str| CONTAINER_GROUPS.iter().any(|name| part.starts_with(name));
    if parts.iter().copied().any(is_container) {
        return Place::Elsewhere("it runs in a container, which this version can't start".into());
    }

    // The innermost service counts. `user@UID.service` is a user's own service manager.
    let is_under_user_manager = parts.iter().any(|part| part.starts_with("user@"));
    match parts.iter().rev().find(|part| part.ends_with(".service")) {
        // The process belongs to a login session, and is not one of that manager's services.
        Some(unit) if unit.starts_with("user@") => Place::Unmanaged,
        Some(unit) if is_under_user_manager => Place::Elsewhere(format!(
            "a user's own service manager runs it as {unit}; let the system's run it, or name an `actuator`"
        )),
        Some(unit) => Place::Unit((*unit).to_owned()),
        None => Place::Unmanaged,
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
/// Whoever can write the record chooses what the daemon starts. So the record is refused if a user or group that is not
/// `trusted` could have written it, and would gain a privilege through it. `runs_as` says whether a unit runs its
/// processes as a given user.
pub fn load(
    recovery_dir: &Path,
    node: &str,
    trusted: &Writers,
    runs_as: impl Fn(&str, &Identity) -> bool,
) -> Result<Option<LaunchRecord>, String> {
    let path = file(recovery_dir, node);
    let Ok(opened) = paths::open(&path, OFlags::RDONLY) else { return Ok(None) };
    let Some(record) = parse(&opened) else { return Ok(None) };

    let metadata = opened.metadata().map_err(|e| format!("{}: {e}", path.display()))?;
    for writer in possible_writers(&path, &metadata) {
        let is_trusted = trusted.contains(&writer) || writer == Writer::User(0);
        if !is_trusted && !grants_nothing(&record, &writer, &runs_as) {
            return Err(format!(
                "{writer} can change {}, which would grant more than that user has: start the node by hand once, and give `recovery_dir` to the daemon's user",
                path.display()
            ));
        }
    }
    Ok(Some(record))
}

/// Parses a saved record, in this release's format or an earlier one.
fn parse(opened: &File) -> Option<LaunchRecord> {
    let mut record: LaunchRecord = serde_json::from_reader(BufReader::new(opened).take(MAX_BYTES)).ok()?;
    // Earlier releases saved only the user and group.
    let owner_identity = record.owner.map(|(uid, gid)| Identity::of_user(uid, gid));
    record.identity = record.identity.or(owner_identity);
    Some(record)
}

/// The users and groups that could have written the record at `path`. `metadata` is that of the opened file.
fn possible_writers(path: &Path, metadata: &Metadata) -> Writers {
    let daemon_uid = rustix::process::geteuid();
    if daemon_uid.is_root() {
        return paths::writers(path);
    }

    // If the daemon is not root, only the file's owner and mode matter. A user who can write the folder still can't
    // make a file that belongs to the daemon's user.
    if metadata.uid() != daemon_uid.as_raw() {
        Writers::from([Writer::User(metadata.uid())])
    } else if metadata.mode() & OTHERS_MAY_WRITE != 0 {
        Writers::from([Writer::Anyone])
    } else {
        Writers::new()
    }
}

/// Whether the record starts only what `writer` could run anyway: a process with the writer's own identity, or a unit
/// that runs as the writer.
fn grants_nothing(
    record: &LaunchRecord,
    writer: &Writer,
    runs_as: &impl Fn(&str, &Identity) -> bool,
) -> bool {
    match (&record.place, &record.identity) {
        // The daemon starts nothing from such a record.
        (Place::Elsewhere(_), _) => true,
        (_, None) => false,
        (Place::Unit(unit), Some(user)) => user.is(writer) && user.is_ordinary() && runs_as(unit, user),
        (Place::Unmanaged, Some(user)) => {
            // The process must not begin in a working directory that the user could not reach.
            let can_reach_cwd = can_reach(user, &record.cwd);
            user.is(writer) && user.is_ordinary() && can_reach_cwd
        }
    }
}

/// Whether each folder above `path` is open to everyone, or belongs to the user or to the user's group.
fn can_reach(user: &Identity, path: &Path) -> bool {
    let is_open = |folder: Metadata| {
        folder.mode() & OTHERS_MAY_ENTER != 0 || folder.uid() == user.uid || folder.gid() == user.gid
    };
    normal(path).ancestors().skip(1).all(|folder| folder.metadata().is_ok_and(is_open))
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
        assert_eq!(at("/system.slice/holdfast-recovery.service"), Place::Unmanaged);
        assert_eq!(at("/system.slice/holdfast-recovery.service/nodes"), Place::Unmanaged);
        assert_eq!(at("/user.slice/user-1000.slice/session-3.scope"), Place::Unmanaged);
        assert_eq!(at("/user.slice/user-0.slice/user@0.service/app.slice/vte.scope"), Place::Unmanaged);
        assert_eq!(at("/"), Place::Unmanaged);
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
