//! Finds a node's process on this host, and starts the *guard*, which undoes a drill's fault in that process.
//!
//! The guard is a shell that runs `undo.sh` in a session of its own, so it survives whatever ends the drill. It reads
//! its script from a pipe, because the script contains the node's variables, which may hold secrets.
//!
//! Invariant: the node's command and variables are run only with the node's own user and groups.

use api::cluster::Status;
use program::shell_word;
use serde_json::Value;
use stack::drill::Fault;
use stack::process::{self, Lifetime, ProcessRef};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::time::timeout;

/// How long the check of a config, or the start of the guard, may take.
const SHELL_LIMIT: Duration = Duration::from_secs(15);
/// The command prefix that takes the guard out of the login session. When a session ends, systemd may kill its processes.
const OWN_SCOPE: [&str; 4] = ["systemd-run", "--scope", "--quiet", "--collect"];
/// Programs that may be a node's parent process, and that exit when the node exits.
const WRAPPERS: [&str; 9] = ["sh", "dash", "bash", "busybox", "runuser", "su", "sudo", "tini", "dumb-init"];

/// A node that runs on this host, with all that is needed to start it again.
pub struct LocalNode {
    pub process: ProcessRef,
    data_dir: PathBuf,
    /// The systemd unit that runs the node, if there is one.
    pub unit: Option<String>,
    /// The prefix that runs a command with the node's user and groups. Empty if this process has the same user.
    as_node_user: Vec<String>,
    /// Shell commands that end in an `exec` of the node as it was started.
    launch_script: String,
    /// The file that gets the node's standard error, or else `/dev/null`.
    log: PathBuf,
}

impl LocalNode {
    /// Finds the process of the node that has reported this status.
    pub fn find(status: &Status) -> Result<LocalNode, String> {
        let node = &status.node_id;
        let pid = status.pid;
        let not_on_this_host =
            format!("{node} does not run on this host, or runs in a container; run the drill on its host");
        let unreadable = |error: io::Error| match error.kind() {
            ErrorKind::NotFound => not_on_this_host.clone(),
            _ => format!("can't inspect pid {pid}: {error}; run the drill on the host of {node}, with sudo"),
        };

        // The first process of a container ignores signals from inside the container.
        if pid == 1 {
            return Err(not_on_this_host);
        }

        // If the node runs on another host, its pid may belong to some other process here. Only the node itself has the
        // lock file of its data directory open.
        let process = ProcessRef::of(node, pid).ok_or(&not_on_this_host)?;
        let proc_dir = PathBuf::from(format!("/proc/{pid}"));
        let mut open_files = proc_dir.join("fd").read_dir().map_err(unreadable)?.flatten();
        let data_dir =
            open_files.find_map(|file| locked_data_dir(&file.path(), status)).ok_or(&not_on_this_host)?;

        let proc_status = ProcStatus(std::fs::read_to_string(proc_dir.join("status")).map_err(unreadable)?);
        let unit = unit_of(&proc_dir, proc_status.first("Pid:"), proc_status.first("PPid:"));
        if let Some(unit) = &unit
            && !rustix::process::geteuid().is_root()
        {
            return Err(format!("only root could start {unit} again; run the drill with sudo"));
        }

        let as_node_user = user_prefix(&proc_status);
        let launch_script = launch_script(&proc_dir, &process.command()).map_err(unreadable)?;
        let log = match proc_dir.join("fd/2").read_link() {
            Ok(file) if file.is_file() => file,
            _ => PathBuf::from("/dev/null"),
        };
        Ok(LocalNode { process, data_dir, unit, as_node_user, launch_script, log })
    }

    /// Runs the node's program with `--check-config`, which checks the files that its next start would read.
    pub async fn check_start(&self) -> Result<(), String> {
        let why = match self.run_config_check().await {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => api::name::one_line(&String::from_utf8_lossy(&output.stdout), 400),
            Err(error) => error.to_string(),
        };
        Err(format!(
            "{} may not start again, because the check of its config fails: {why}",
            self.process.name
        ))
    }

    /// Runs the check of the config. The `stdout` of the result holds what the check wrote to standard error.
    async fn run_config_check(&self) -> io::Result<std::process::Output> {
        let script = format!("exec 2>&1 >/dev/null; {} --check-config", self.launch_script);
        let child = spawn_shell(&self.as_node_user, &script).await?;
        timeout(SHELL_LIMIT, child.wait_with_output()).await?
    }

    /// Starts the guard. The guard undoes the fault after `limit`, or as soon as its standard input closes. That input
    /// closes when the returned child is dropped, and when this process dies.
    pub async fn start_guard(&self, fault: Fault, limit: Duration) -> Result<Child, String> {
        let script = self.guard_script(fault, limit);

        // A guard that starts a unit must stay root. Any other guard runs the node's command, as the node's user.
        let as_user = if self.unit.is_some() { Vec::new() } else { self.as_node_user.clone() };

        let can_create_scope =
            rustix::process::geteuid().is_root() && Path::new("/run/systemd/system").is_dir();
        if can_create_scope {
            let mut in_own_scope = Vec::from(OWN_SCOPE.map(str::to_owned));
            in_own_scope.extend_from_slice(&as_user);
            if let Ok(guard) = spawn_ready_shell(&in_own_scope, &script).await {
                return Ok(guard);
            }
        }

        spawn_ready_shell(&as_user, &script).await.map_err(|e| {
            format!("can't start the guard that undoes the fault ({e}); it needs sh, timeout and flock")
        })
    }

    /// Returns `undo.sh`, preceded by the variables and the function `start_node` that it needs.
    fn guard_script(&self, fault: Fault, limit: Duration) -> String {
        let start = self.start_commands();
        // The guard starts the node only if the old process exits within this time. A killed process is sure to exit. A
        // frozen one normally lives on once the guard has thawed it, so the wait for it is short.
        let exit_seconds = if fault == Fault::Crash { 30 } else { 1 };

        format!(
            "pid={} data_dir={} stop_mark={} limit_seconds={} exit_seconds={}\nstart_node() {{ {start}; }}\n{}",
            self.process.pid,
            shell_path(&self.data_dir),
            shell_path(&self.data_dir.join(program::stop_mark::FILE)),
            limit.as_secs(),
            exit_seconds,
            include_str!("undo.sh"),
        )
    }

    /// Returns the shell commands that start the node again.
    fn start_commands(&self) -> String {
        match &self.unit {
            Some(unit) => {
                // A unit whose process was killed is failed or restarting. An inactive unit was stopped by an operator,
                // and stays down.
                let unit = shell_word(unit);
                format!(
                    "[ \"$(systemctl is-active -- {unit})\" != inactive ] || return 0; \
                     systemctl reset-failed -- {unit}; systemctl start --no-block -- {unit}"
                )
            }
            None => {
                let log = shell_path(&self.log);
                format!("[ -w {log} ] && exec >>{log} 2>&1; {}", self.launch_script)
            }
        }
    }
}

/// The text of `/proc/PID/status`.
struct ProcStatus(String);

impl ProcStatus {
    /// Returns the values on the line that begins with `label`.
    fn values(&self, label: &str) -> Vec<&str> {
        let line = self.0.lines().find_map(|line| line.strip_prefix(label));
        line.unwrap_or_default().split_whitespace().collect()
    }

    /// Returns the first value on the line that begins with `label`, or an empty string.
    fn first(&self, label: &str) -> &str {
        self.values(label).first().copied().unwrap_or_default()
    }
}

/// Returns the prefix that runs a command with the user and the groups of another process. The prefix is empty if this
/// process has the same user.
fn user_prefix(proc_status: &ProcStatus) -> Vec<String> {
    let uid = proc_status.first("Uid:");
    let own_uid = rustix::process::geteuid().as_raw().to_string();
    if uid == own_uid {
        return Vec::new();
    }

    let gid = proc_status.first("Gid:");
    let groups = proc_status.values("Groups:").join(",");
    let groups_flag =
        if groups.is_empty() { "--clear-groups".to_owned() } else { format!("--groups={groups}") };
    let words = ["setpriv", "--no-new-privs", "--reuid", uid, "--regid", gid, groups_flag.as_str()];
    Vec::from(words.map(str::to_owned))
}

/// Returns the data directory of the node with this status, if `open_file` is the lock file of that directory.
/// `open_file` is a link in `/proc/PID/fd`.
fn locked_data_dir(open_file: &Path, status: &Status) -> Option<PathBuf> {
    let lock = open_file.read_link().ok().filter(|path| path.ends_with("LOCK"))?;

    let identity = Value::Object(program::config::read_object(&lock.with_file_name("identity.json")).ok()?);
    let is_same_node = identity["node_id"] == status.node_id;
    let is_same_cluster =
        identity["founding"]["cluster_id"].as_str().is_none_or(|id| status.cluster_id.as_deref() == Some(id));

    // For a process in a container, the same path may lead to another file than it does here. Equal inodes rule that out.
    let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    if is_same_node && is_same_cluster && inode(open_file) == inode(&lock) {
        lock.parent().map(Path::to_owned)
    } else {
        None
    }
}

/// Returns the systemd unit whose main process is the node, or one of [`WRAPPERS`] around the node. Transient units
/// don't count.
///
/// The unit of a supervisor doesn't count either. A supervisor outlives the node, so starting its unit would not bring
/// the node back.
fn unit_of(proc_dir: &Path, pid: &str, parent_pid: &str) -> Option<String> {
    let is_wrapped = is_wrapper(parent_pid);

    // The innermost service in the path of the control group is the candidate.
    let cgroups = std::fs::read_to_string(proc_dir.join("cgroup")).ok()?;
    let unit =
        cgroups.split(['/', '\n']).rfind(|part| part.ends_with(".service") && !part.starts_with("user@"))?;

    let properties =
        process::run(Command::new("systemctl").args(["show", "--property=MainPID,Transient", "--", unit]))
            .ok()?;
    let is_main_process = properties
        .lines()
        .filter_map(|line| line.strip_prefix("MainPID="))
        .any(|main_pid| main_pid == pid || (is_wrapped && main_pid == parent_pid));
    let is_permanent = properties.contains("Transient=no");

    if is_main_process && is_permanent { Some(unit.to_owned()) } else { None }
}

/// Returns true if the process with this pid runs one of [`WRAPPERS`].
fn is_wrapper(pid: &str) -> bool {
    let program = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    WRAPPERS.contains(&name.trim_end_matches(" (deleted)"))
}

/// Returns shell commands that start a process again, with the same directory, variables, program and arguments.
/// `proc_dir` is the process's folder in `/proc`, and `command` is its command line.
fn launch_script(proc_dir: &Path, command: &[String]) -> io::Result<String> {
    let mut script = format!("cd {}", shell_path(&proc_dir.join("cwd").read_link()?));

    let variables = std::fs::read(proc_dir.join("environ"))?;
    for variable in String::from_utf8_lossy(&variables).split('\0').filter(|text| text.contains('=')) {
        // Without the builtin `command`, the shell would exit if `export` refused a variable's name.
        script += &format!(" && {{ command export {} 2>/dev/null || :; }}", shell_word(variable));
    }

    // Linux adds " (deleted)" to this link once an upgrade has replaced the program's file.
    let program = proc_dir.join("exe").read_link()?;
    script += &format!(" && exec {}", shell_word(program.to_string_lossy().trim_end_matches(" (deleted)")));

    // `--force-sync` was meant for one start only.
    for argument in command.iter().skip(1).filter(|word| *word != "--force-sync") {
        script += " ";
        script += &shell_word(argument);
    }
    Ok(script)
}

/// Quotes a path for a shell.
fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Starts `sh` after the command prefix `prefix`, and sends it a script. The shell's standard input stays open.
async fn spawn_shell(prefix: &[String], script: &str) -> io::Result<Child> {
    let mut command = Command::new("env");
    command.args(prefix).arg("sh").current_dir("/").env_clear();
    if let Some(path) = std::env::var_os("PATH") {
        command.env("PATH", path);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    process::set_lifetime(&mut command, Lifetime::OwnSession);
    let mut child = tokio::process::Command::from(command).spawn()?;

    // The braces make the shell read all of the script before it runs any of it.
    let input = child.stdin.as_mut().ok_or(ErrorKind::BrokenPipe)?;
    input.write_all(format!("{{\n{script}\nexit\n}}\n").as_bytes()).await?;
    Ok(child)
}

/// Calls [`spawn_shell`], and waits until the script prints its first byte, which shows that it is ready.
async fn spawn_ready_shell(prefix: &[String], script: &str) -> io::Result<Child> {
    let mut child = spawn_shell(prefix, script).await?;
    let output = child.stdout.as_mut().ok_or(ErrorKind::BrokenPipe)?;
    timeout(SHELL_LIMIT, output.read_u8()).await??;
    Ok(child)
}
