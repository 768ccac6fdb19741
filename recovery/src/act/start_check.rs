//! IO. The proof, before a process is killed, that the node can start again.
//!
//! A running process needs none of its files, and a hung one can't tell that they are damaged. Its memory may then
//! hold the only good copy of the state. The checks are the coordinator's own, and run as the node's user.
//!
//! Invariant: a check that can't be made counts as failed.

use super::executor::coordinator_program;
use super::identity::Identity;
use super::launch::Launch;
use super::launch_record;
use super::processes::has_thread_in;
use super::service::answer;
use crate::config::{ProcessSpec, normal};
use crate::decide::preconditions::StartProof;
use std::path::Path;
use std::time::Duration;

/// How long one check may take, such as reading the whole log.
const CHECK_LIMIT: Duration = Duration::from_secs(30);

/// Checks that the node that runs as `pid` would start again; the error says why it would not.
pub fn check(spec: &ProcessSpec, pid: i32, proof: StartProof) -> Result<(), String> {
    let launch = match spec.by_unit {
        true => running(spec, pid)?,
        false => Launch::of(spec)?,
    };
    check_program(&launch)?;
    // A wrapper script takes no `--check-config`; the process that it started does.
    match launch.is_coordinator() {
        true => check_config(&launch, &spec.data_dir)?,
        false => match running(spec, pid) {
            Ok(inner) if inner.is_coordinator() => check_config(&inner, &spec.data_dir)?,
            _ => {}
        },
    }
    if proof != StartProof::Files {
        return Ok(());
    }
    if has_thread_in(pid, 'D') {
        return Err("one of its threads is blocked in the kernel, probably on its disk".into());
    }
    let mut command = launch.command(&coordinator_program());
    run(command.arg("check-log").arg(&spec.data_dir), "coordinator check-log").map(drop)
}

/// How the running process was started, with all of its variables: a unit's credentials are among them.
fn running(spec: &ProcessSpec, pid: i32) -> Result<Launch, String> {
    let (record, env) = launch_record::read_process(pid)?;
    let identity = record.identity.filter(|_| rustix::process::geteuid().is_root());
    // The unit's sandbox needs no copy: the checks only read.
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
    match launch.program_paths().iter().any(|path| runs(path)) {
        true => Ok(()),
        false => Err(format!("its program {} is missing or not executable", launch.words[0])),
    }
}

fn check_config(launch: &Launch, data_dir: &Path) -> Result<(), String> {
    let mut command = launch.command(Path::new(&launch.words[0]));
    let arguments = launch.words[1..].iter().filter(|word| *word != launch_record::FORCE_SYNC);
    let printed = run(command.args(arguments).arg("--check-config"), "coordinator --check-config")?;
    let config: serde_json::Value = serde_json::from_slice(&printed).unwrap_or_default();
    match config["data_dir"].as_str().map(|folder| launch.resolve(folder)) {
        Some(folder) if normal(&folder) != normal(data_dir) => {
            Err(format!("its config now names another data directory, {}", folder.display()))
        }
        _ => Ok(()),
    }
}

/// Runs a check and returns its output, or its complaint.
fn run(command: &mut std::process::Command, name: &str) -> Result<Vec<u8>, String> {
    let output = answer(command, CHECK_LIMIT).map_err(|why| format!("`{name}`: {why}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let errors: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("error: ")).collect();
    let said = if errors.is_empty() { said.to_string() } else { errors.join("; ") };
    Err(format!("`{name}` fails: {}", api::name::one_line(&said, 400)))
}
