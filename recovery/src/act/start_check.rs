//! IO. Checks that a node can start again, before the daemon kills its process.
//!
//! A process can keep running although its files are damaged, and a hung process can't report the damage. Its memory
//! may then hold the only good copy of the state. The checks are commands of the `coordinator` program, and run as the
//! node's user.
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
use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

/// How long one check may take, such as reading the whole log.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
/// How long a connection to the node's port is tried.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);

/// Checks that the node that runs as `pid` would start again; the error says why it would not.
///
/// The program and the config are always checked. `StartProof::Files` adds the cluster secret, the disk and the log.
pub fn check(spec: &ProcessSpec, pid: i32, proof: StartProof) -> Result<(), String> {
    let launch = if spec.by_unit { launch_of_process(spec, pid)? } else { Launch::of(spec)? };
    check_program(&launch)?;

    // A wrapper script does not understand `--check-config`, so use the command line of the process that it started.
    let inner = if launch.is_coordinator() { None } else { launch_of_process(spec, pid).ok() };
    let node_launch = inner.as_ref().unwrap_or(&launch);
    let config = if node_launch.is_coordinator() { read_config(node_launch)? } else { Value::Null };
    check_same_node(&config, node_launch, spec)?;
    if proof != StartProof::Files {
        return Ok(());
    }

    check_same_secret(&config, node_launch, spec)?;
    if has_thread_in(pid, 'D') {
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
    let is_as_running =
        launch_of_process(spec, pid).is_ok_and(|running| running.words[1..] == launch.words[1..]);
    if is_as_running || !launch.is_coordinator() {
        return Ok(());
    }
    check_same_node(&read_config(&launch)?, &launch, spec)
}

/// How the running process was started, with all of its variables: a unit's credentials are among them.
fn launch_of_process(spec: &ProcessSpec, pid: i32) -> Result<Launch, String> {
    let (record, env) = launch_record::read_process(pid)?;
    let identity = if rustix::process::geteuid().is_root() { record.identity } else { None };
    // The checks only read, so they run without the unit's limit on capabilities.
    let identity = identity.map(|identity| Identity { bounding: u64::MAX, ..identity });
    let launch = Launch { words: record.command, cwd: Some(record.cwd), env, identity };
    launch.check_paths(&spec.trusted)?;
    Ok(launch)
}

fn check_program(launch: &Launch) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    if let Some(cwd) = launch.cwd.as_ref().filter(|cwd| !cwd.is_dir()) {
        return Err(format!("its working directory {} is gone", cwd.display()));
    }

    let runs = |path: &Path| {
        path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    if launch.program_paths().iter().any(|path| runs(path)) {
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
    let arguments = launch.words[1..].iter().filter(|word| *word != launch_record::FORCE_SYNC);
    let printed = run(command.args(arguments).arg("--check-config"), "coordinator --check-config")?;
    Ok(serde_json::from_slice(&printed).unwrap_or_default())
}

/// Fails if the config has another node id, data directory or port than the daemon expects. An edited config may be
/// valid and yet start a different node, or listen where nobody finds the node.
fn check_same_node(config: &Value, launch: &Launch, spec: &ProcessSpec) -> Result<(), String> {
    let changed = |key: &str| Err(format!("its config now has another `{key}`, {}", config[key]));
    if config["node_id"].as_str().is_some_and(|id| id != spec.node) {
        return changed("node_id");
    }
    if config["data_dir"]
        .as_str()
        .is_some_and(|folder| normal(&launch.resolve(folder)) != normal(&spec.data_dir))
    {
        return changed("data_dir");
    }

    // A different port counts as a change only if nothing listens on it. The daemon may reach the node through a
    // proxy, and in that case the running process listens on the config's port.
    let port = config["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let is_closed = |port: u16| {
        let host = config["host"].as_str().unwrap_or_default();
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        client::names::lookup_blocking(&address, super::process::LOOKUP_LIMIT).is_ok_and(|all| {
            all.iter().all(|to| {
                TcpStream::connect_timeout(to, CONNECT_LIMIT)
                    .is_err_and(|e| e.kind() == ErrorKind::ConnectionRefused)
            })
        })
    };
    let other_port = port.filter(|port| !spec.address.ends_with(&format!(":{port}")));
    if other_port.is_some_and(is_closed) { changed("port") } else { Ok(()) }
}

/// Fails if the file with the cluster secret has changed since the node started. Peers that still run with the old
/// secret would refuse the restarted node. A keyring needs no check, because running nodes reread it.
fn check_same_secret(config: &Value, launch: &Launch, spec: &ProcessSpec) -> Result<(), String> {
    let uses_cluster_secret = config["enable_redundancy"] == true && config["cluster_keyring_file"].is_null();
    if !uses_cluster_secret {
        return Ok(());
    }

    let uses_jwt_secret = config["enable_auth"] == true && config["jwt_keyring_file"].is_null();
    let jwt_secret_file = if uses_jwt_secret { config["jwt_secret_file"].as_str() } else { None };
    let file = config["cluster_secret_file"].as_str().or(jwt_secret_file);

    let written = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    // Each start writes the lock file, so its modification time is the time of the last start.
    match file.map(|file| launch.resolve(file)) {
        Some(file) if written(&file) > written(&spec.data_dir.join("LOCK")) => {
            Err(format!("{} has changed since the node started, so its peers may refuse it", file.display()))
        }
        _ => Ok(()),
    }
}

/// Runs a check and returns its output, or its complaint.
fn run(command: &mut std::process::Command, name: &str) -> Result<Vec<u8>, String> {
    let output = output_or_error(command, CHECK_LIMIT).map_err(|why| format!("`{name}`: {why}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let errors: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("error: ")).collect();
    let said = if errors.is_empty() {
        said.trim_start_matches("coordinator: ").to_owned()
    } else {
        errors.join("; ")
    };
    Err(format!("`{name}` fails: {}", api::name::one_line(&said, 400)))
}
