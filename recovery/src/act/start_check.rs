//! IO. Checks that a node can start again, before the daemon kills its process.
//!
//! A process can keep running although its files are damaged, and a hung process can't report the damage. Its memory
//! may then hold the only good copy of the state. The checks are commands of the `coordinator` program, and run as the
//! node's user.
//!
//! A *launch* (`Launch`) is the command line, working directory, variables and user with which a process is started.
//!
//! Invariant: a check that can't be made counts as failed.

use super::executor::coordinator_program;
use super::identity::Identity;
use super::launch::Launch;
use super::launch_record;
use super::processes::has_thread_in;
use super::service::output_or_error;
use crate::config::{ProcessSpec, normal};
use crate::decide::preconditions::StartProof;
use serde_json::Value;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

/// How long one check may take, such as reading the whole log.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
/// How long a connection to the node's port is tried.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
/// The state in `/proc/PID/stat` of a thread that waits in the kernel and can't be interrupted.
const UNINTERRUPTIBLE_SLEEP: char = 'D';

/// Checks that the node that runs as `pid` would start again; the error says why it would not.
///
/// The program and the config are always checked. `StartProof::Files` adds the cluster secret, the disk and the log.
pub fn check(spec: &ProcessSpec, pid: i32, proof: StartProof) -> Result<(), String> {
    // If a systemd unit starts the node, the running process is the best guide to what the next start looks like.
    let launch = if spec.by_unit { launch_of_process(spec, pid)? } else { Launch::of(spec)? };
    check_program(&launch)?;

    // A wrapper script does not understand `--check-config`, so use the launch of the process that the script started.
    let wrapped = if launch.is_coordinator() { None } else { launch_of_process(spec, pid).ok() };
    let node_launch = wrapped.as_ref().unwrap_or(&launch);

    // Only the coordinator program can print its config. `Null` has no keys, so the checks of the config pass for it.
    let config = if node_launch.is_coordinator() { read_config(node_launch)? } else { Value::Null };
    check_same_node(&config, node_launch, spec)?;
    if proof != StartProof::Files {
        return Ok(());
    }

    check_same_secret(&config, node_launch, spec)?;
    if has_thread_in(pid, UNINTERRUPTIBLE_SLEEP) {
        return Err("one of its threads is blocked in the kernel, probably on its disk".into());
    }
    let mut command = launch.command(&coordinator_program());
    run(command.arg("check-log").arg(&spec.data_dir), "coordinator check-log").map(drop)
}

/// Checks ahead of time that a healthy node would start again.
///
/// A healthy node checks its own config, so the config is tried here only if the next start has other arguments.
pub fn check_ahead(spec: &ProcessSpec, pid: i32) -> Result<(), String> {
    let launch = Launch::of(spec)?;
    check_program(&launch)?;

    let has_same_arguments =
        launch_of_process(spec, pid).is_ok_and(|running| running.words[1..] == launch.words[1..]);
    if has_same_arguments || !launch.is_coordinator() {
        return Ok(());
    }
    check_same_node(&read_config(&launch)?, &launch, spec)
}

/// The launch of the running process. It keeps all variables of the process, because some of them lead to the
/// credentials that a systemd unit provides.
fn launch_of_process(spec: &ProcessSpec, pid: i32) -> Result<Launch, String> {
    let (record, env) = launch_record::read_process(pid)?;

    // Only root can run a check as another user.
    let identity = if rustix::process::geteuid().is_root() { record.identity } else { None };
    // The checks only read, so they run without the unit's limit on capabilities (its bounding set).
    let identity = identity.map(|identity| Identity { bounding: u64::MAX, ..identity });

    let launch = Launch { words: record.command, cwd: Some(record.cwd), env, identity };
    launch.check_paths(&spec.trusted)?;
    Ok(launch)
}

/// Fails if the working directory is gone, or if the program can't be executed.
fn check_program(launch: &Launch) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    if let Some(cwd) = launch.cwd.as_ref().filter(|cwd| !cwd.is_dir()) {
        return Err(format!("its working directory {} is gone", cwd.display()));
    }

    let is_executable = |path: &Path| {
        path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    if launch.program_paths().iter().any(|path| is_executable(path)) {
        Ok(())
    } else {
        Err(format!(
            "its program {} is missing or not executable",
            program::secrets::program_of(&launch.words)
        ))
    }
}

/// The effective config of the next start, if it is valid.
fn read_config(launch: &Launch) -> Result<Value, String> {
    let mut command = launch.command(Path::new(&launch.words[0]));
    // `--force-sync` applies to a single start, so the next start won't have it.
    let arguments = launch.words[1..].iter().filter(|word| *word != launch_record::FORCE_SYNC);
    let printed = run(command.args(arguments).arg("--check-config"), "coordinator --check-config")?;
    parse_config(&printed, launch)
}

/// Parses what `--check-config` has printed. Every release of the coordinator prints its config as JSON.
///
/// A program that prints anything else is broken. For example, an empty file may run as a shell script that succeeds.
/// But a wrapper script that is named `coordinator` may add to the output or redirect it. Only its exit code counts
/// then, and the result is `Null`.
fn parse_config(printed: &[u8], launch: &Launch) -> Result<Value, String> {
    match serde_json::from_slice(printed) {
        Ok(config) => Ok(config),
        Err(_) if launch.program_paths().iter().any(|path| is_script(path)) => Ok(Value::Null),
        Err(_) => Err("`coordinator --check-config` prints no config, so its program may be damaged".into()),
    }
}

/// Whether `path` is a file that begins with `#!`.
fn is_script(path: &Path) -> bool {
    let mut start = [0_u8; 2];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == *b"#!"
}

/// Fails if the config has another node id, data directory or port than the daemon expects. An edited config may be
/// valid and yet start a different node, or listen where nobody finds the node.
fn check_same_node(config: &Value, launch: &Launch, spec: &ProcessSpec) -> Result<(), String> {
    let changed = |key: &str| Err(format!("its config now has another `{key}`, {}", config[key]));
    if config["node_id"].as_str().is_some_and(|id| id != spec.node) {
        return changed("node_id");
    }
    if let Some(folder) = config["data_dir"].as_str()
        && normal(&launch.resolve(folder)) != normal(&spec.data_dir)
    {
        return changed("data_dir");
    }
    if has_port_changed(config, spec) {
        return changed("port");
    }
    Ok(())
}

/// Whether the next start would listen on another port than the running process does.
fn has_port_changed(config: &Value, spec: &ProcessSpec) -> bool {
    let Some(port) = config["port"].as_u64().and_then(|port| u16::try_from(port).ok()) else { return false };
    if spec.address.ends_with(&format!(":{port}")) {
        return false;
    }

    // The daemon calls another port than the config names, but that port may belong to a proxy. Behind a proxy, the
    // running process listens on the config's port. So the config has changed only if nothing listens there.
    refuses_connections(config["host"].as_str().unwrap_or_default(), port)
}

/// Whether every IP address of `host` refuses connections to `port`. False if the name can't be resolved.
fn refuses_connections(host: &str, port: u16) -> bool {
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let Ok(resolved) = client::names::lookup_blocking(&address, super::process::LOOKUP_LIMIT) else {
        return false;
    };
    resolved.iter().all(|to| {
        TcpStream::connect_timeout(to, CONNECT_LIMIT).is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused)
    })
}

/// Fails if the file with the cluster secret has changed since the node started. Peers that still run with the old
/// secret would refuse the restarted node.
fn check_same_secret(config: &Value, launch: &Launch, spec: &ProcessSpec) -> Result<(), String> {
    let Some(file) = cluster_secret_file(config) else { return Ok(()) };
    let file = launch.resolve(file);

    let modified_at = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    // Each start writes the lock file, so its modification time is the time of the last start.
    if modified_at(&file) > modified_at(&spec.data_dir.join("LOCK")) {
        return Err(format!(
            "{} has changed since the node started, so its peers may refuse it",
            file.display()
        ));
    }
    Ok(())
}

/// The file from which the node reads the cluster secret at its start. A keyring does not count, because running nodes
/// reread it.
fn cluster_secret_file(config: &Value) -> Option<&str> {
    let uses_cluster_secret = config["enable_redundancy"] == true && config["cluster_keyring_file"].is_null();
    if !uses_cluster_secret {
        return None;
    }

    // A node without a `cluster_secret_file` uses its JWT secret as the cluster secret.
    let uses_jwt_secret = config["enable_auth"] == true && config["jwt_keyring_file"].is_null();
    let jwt_secret_file = if uses_jwt_secret { config["jwt_secret_file"].as_str() } else { None };
    config["cluster_secret_file"].as_str().or(jwt_secret_file)
}

/// Runs a check and returns its standard output. If the check fails, the error quotes its standard error.
fn run(command: &mut std::process::Command, name: &str) -> Result<Vec<u8>, String> {
    let output = output_or_error(command, CHECK_LIMIT).map_err(|why| format!("`{name}`: {why}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }

    // Quote only the lines that are marked as errors, if there are any.
    let stderr = String::from_utf8_lossy(&output.stderr);
    let errors: Vec<&str> = stderr.lines().filter_map(|line| line.strip_prefix("error: ")).collect();
    let reason = if errors.is_empty() {
        stderr.trim_start_matches("coordinator: ").to_owned()
    } else {
        errors.join("; ")
    };
    Err(format!("`{name}` fails: {}", api::name::one_line(&reason, 400)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wrapper_script_may_print_no_config() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("coordinator");
        let words = vec![path.display().to_string()];
        let launch = Launch { words, cwd: None, env: Default::default(), identity: None };

        std::fs::write(&path, "").unwrap();
        assert!(parse_config(b"", &launch).unwrap_err().contains("prints no config"));
        assert_eq!(parse_config(br#"{"node_id": "n1"}"#, &launch).unwrap()["node_id"], "n1");

        std::fs::write(&path, "#!/bin/sh\n").unwrap();
        assert_eq!(parse_config(b"starting", &launch), Ok(Value::Null));
    }
}
