//! Recognizes that there is no cluster to talk to, so that a command says how to get one instead of reporting an outage.
//!
//! Invariant: if an address was configured in any way, its silence is an outage, and this module says nothing. The same
//! holds if anything listens at a default address, or if a node is just starting on this machine.

use crate::{CliError, connection};
use procfs::net::TcpState;
use procfs::process::{FDTarget, Process};
use site::bundle::Service;
use stack::registry;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The default of `--coordinators`.
pub const DEFAULT_NODE: &str = "127.0.0.1:8080";
/// The default ports of a node, the monitor and the recovery daemon.
const DEFAULT_PORTS: [u16; 3] = [8080, 8090, 8070];
/// The flags that name a part of a cluster, or ask to wait for one.
const FLAGS: [&str; 4] = ["--coordinators", "--monitor", "--recovery", "--give-up-seconds"];
/// The variables that name a part of a cluster, apart from the nodes. The last one is set in a node's container.
const VARIABLES: [&str; 3] = ["HOLDFAST_MONITOR", "HOLDFAST_RECOVERY", "HOLDFAST_NODE_ID"];

/// How long a script may take to start a node or a tunnel, beside the command that needs it.
const GRACE: Duration = Duration::from_secs(1);
/// How long a starting node is watched. After that, the command goes ahead, and waits for it as in an outage.
const START_LIMIT: Duration = Duration::from_secs(10);
/// A process that is older than this does not count as starting.
const MAX_START_AGE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why there is no cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Absence {
    /// No cluster was started or named, or the stack was stopped with `holdfast down`.
    NotSetUp,
    /// The stack in this folder was not stopped, but all its programs are gone.
    StackHasDied(PathBuf),
}

impl Absence {
    /// What is the matter, as a clause.
    pub fn reason(&self) -> String {
        match self {
            Absence::NotSetUp => format!("no cluster is set up, and nothing listens at {DEFAULT_NODE}"),
            Absence::StackHasDied(data) => {
                format!("the stack in {} has crashed, or this machine was restarted", data.display())
            }
        }
    }

    /// What to do, with one line for each way.
    pub fn advice(&self) -> String {
        match self {
            Absence::NotSetUp => "To start one on this machine, run `holdfast up`.\n\
                 To use your team's, run `holdfast login --coordinators HOST:PORT`."
                .into(),
            Absence::StackHasDied(data) => {
                format!("To start it again, run `holdfast up --data {}`.", registry::quoted(data))
            }
        }
    }
}

impl From<Absence> for CliError {
    fn from(absence: Absence) -> CliError {
        CliError::CouldNotTell(format!("{}.\n{}", absence.reason(), absence.advice()))
    }
}

/// What this machine shows of a cluster at the default addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    Listening,
    Starting,
    Nothing,
}

/// Says why there is no cluster at this moment, without waiting for one.
pub fn now() -> Option<Absence> {
    (!is_configured() && look() == Sign::Nothing).then(absence)
}

/// Says why there is no cluster, unless one appears within `GRACE`. Only the first call waits.
pub fn after_grace() -> Option<Absence> {
    static IS_ABSENT: LazyLock<bool> = LazyLock::new(|| !is_configured() && stays_absent(look, GRACE));

    IS_ABSENT.then(absence)
}

/// Fails if there is no cluster, and none appears within `GRACE`.
pub fn require_cluster() -> Result<(), CliError> {
    after_grace().map_or(Ok(()), |absence| Err(absence.into()))
}

/// Replaces the error of a request that got no answer, if the reason is that there is no cluster.
pub fn explain(error: CliError) -> CliError {
    now().map_or(error, CliError::from)
}

fn absence() -> Absence {
    registry::not_stopped().map_or(Absence::NotSetUp, |record| Absence::StackHasDied(record.layout.data))
}

/// Whether a flag, a variable, a profile, this host's installation or a running stack says that there is a cluster.
fn is_configured() -> bool {
    let mut words = std::env::args_os().take_while(|word| word != "--");
    let has_flag =
        words.any(|word| FLAGS.contains(&word.to_string_lossy().split('=').next().unwrap_or_default()));
    let has_variable = VARIABLES.iter().any(|name| connection::variable(name).is_some());

    // These files count even if this user may not read them.
    let installed = [site::HOST_PROFILE, site::RECORD];
    let is_cluster_host = installed.iter().any(|path| Path::new(path).exists())
        || Path::new(Service::Node.config()).parent().is_some_and(may_hold_config);

    has_flag
        || has_variable
        || is_cluster_host
        || !connection::names_no_cluster()
        || registry::running().is_some()
}

/// Whether `folder` has a config, or can't be listed. A node's config may have any name. The monitor's proves nothing,
/// because the package installs it.
fn may_hold_config(folder: &Path) -> bool {
    let is_config = |path: PathBuf| {
        path.extension().is_some_and(|end| end == "json") && path != Path::new(Service::Monitor.config())
    };
    match std::fs::read_dir(folder) {
        Ok(entries) => entries.flatten().any(|entry| is_config(entry.path())),
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    }
}

/// Watches until something listens, or until there has been no sign of a cluster for `grace`. Returns true in the latter
/// case.
fn stays_absent(mut look: impl FnMut() -> Sign, grace: Duration) -> bool {
    let began = Instant::now();
    let mut last_sign_at = began;

    while began.elapsed() < START_LIMIT {
        match look() {
            Sign::Listening => return false,
            Sign::Starting => last_sign_at = Instant::now(),
            Sign::Nothing if last_sign_at.elapsed() >= grace => return true,
            Sign::Nothing => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    false
}

fn look() -> Sign {
    // Processes come first. In the other order, a node that began to listen between the two checks would be missed.
    let is_starting = is_node_starting();
    if DEFAULT_PORTS.into_iter().any(may_listen) {
        Sign::Listening
    } else if is_starting {
        Sign::Starting
    } else {
        Sign::Nothing
    }
}

/// Whether something may listen on this local port. Only a refusal proves that nothing does.
fn may_listen(port: u16) -> bool {
    let connection = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), POLL_INTERVAL);
    !connection.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Whether a node that may get the default port has recently been started on this machine, and does not listen yet.
fn is_node_starting() -> bool {
    let Some(uptime) = program::proc_files::uptime() else { return false };
    let Ok(processes) = procfs::process::all_processes() else { return false };

    let is_young = |process: &Process| {
        let started =
            program::proc_files::stat(process.pid).map(|stat| stat.starttime / procfs::ticks_per_second());
        started.is_some_and(|seconds| uptime < Duration::from_secs(seconds) + MAX_START_AGE)
    };
    let is_node = |process: &Process| process.cmdline().is_ok_and(|words| starts_node(&words));
    let mut young_nodes = processes.flatten().filter(|process| is_young(process) && is_node(process));
    young_nodes.any(|node| !will_listen_elsewhere(&node) && !is_listening(&node))
}

/// Whether the node is known to be in another network namespace, or to have a config with another port.
fn will_listen_elsewhere(node: &Process) -> bool {
    let folder = PathBuf::from(format!("/proc/{}", node.pid));
    let namespace = |folder: &Path| folder.join("ns/net").read_link().ok();
    if namespace(&folder).is_some_and(|other| Some(other) != namespace(Path::new("/proc/self"))) {
        return true;
    }

    let words = node.cmdline().unwrap_or_default();
    configured_port(&words, &folder.join("cwd")).is_some_and(|port| port != u64::from(DEFAULT_PORTS[0]))
}

/// The port in the config file that a node's command line names. A relative path begins at `cwd`.
fn configured_port(words: &[String], cwd: &Path) -> Option<u64> {
    let config = cwd.join(words.iter().skip_while(|word| *word != "--config").nth(1)?);
    // Reading a pipe would take the config away from the node.
    if !config.is_file() {
        return None;
    }
    program::config::read_object(&config).ok()?.get("port")?.as_u64()
}

/// Whether this command line starts a node. `coordinator` does so unless it is given a subcommand.
fn starts_node(words: &[String]) -> bool {
    let Some((path, arguments)) = words.split_first() else { return false };
    Path::new(path).ends_with("coordinator") && arguments.first().is_none_or(|word| word.starts_with('-'))
}

/// Whether the process is known to listen on a TCP port. The sockets of another user's process can't be seen.
fn is_listening(process: &Process) -> bool {
    let sockets = process.tcp().into_iter().chain(process.tcp6()).flatten();
    let listeners =
        Vec::from_iter(sockets.filter(|socket| socket.state == TcpState::Listen).map(|it| it.inode));

    let mut files = process.fd().into_iter().flatten().flatten();
    files.any(|file| matches!(file.target, FDTarget::Socket(inode) if listeners.contains(&inode)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_node_is_awaited_beyond_the_grace_period() {
        let is_absent = |signs: [Sign; 3]| {
            let mut signs = signs.into_iter();
            stays_absent(|| signs.next().unwrap(), Duration::ZERO)
        };

        assert!(!is_absent([Sign::Starting, Sign::Starting, Sign::Listening]));
        assert!(is_absent([Sign::Starting, Sign::Nothing, Sign::Listening]));
    }

    #[test]
    fn only_nodes_count_as_starting() {
        let starts = |line: &str| starts_node(&Vec::from_iter(line.split(' ').map(str::to_owned)));

        for line in ["coordinator", "/usr/bin/coordinator --config a.json"] {
            assert!(starts(line), "{line}");
        }
        for line in ["coordinator status", "holdfast worker", "holdfast", "vi coordinator"] {
            assert!(!starts(line), "{line}");
        }
    }

    #[test]
    fn a_nodes_port_is_read_from_its_config() {
        let cwd = tempfile::tempdir().unwrap();
        std::fs::write(cwd.path().join("a.json"), r#"{"port": 9000}"#).unwrap();
        let port =
            |file: &str| configured_port(&["coordinator", "--config", file].map(str::to_owned), cwd.path());

        assert_eq!(port("a.json"), Some(9000));
        assert_eq!(port("missing.json"), None);
    }

    #[test]
    fn a_listener_is_seen_by_its_port_and_by_its_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();

        assert!(may_listen(listener.local_addr().unwrap().port()));
        assert!(is_listening(&Process::myself().unwrap()));
    }
}
