//! Has each program check its new config, in a scratch copy of the bundle's files. Nothing is installed for that.
//!
//! The same check runs on the operator's machine and on the host, whose programs may be of another release.

use super::system;
use serde_json::{Value, json};
use site::accounts::{self, Account};
use site::bundle::{Bundle, File, Service};
use site::render::variable;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where the check runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The files that the operator has put on the host are missing here.
    OperatorsMachine,
    Host,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigFault {
    #[error("the {0} config can't be checked, because the program `{1}` is not installed on this machine")]
    NoProgram(Service, &'static str),
    #[error("can't write a copy of the new configs to check them: {0}")]
    Scratch(#[from] std::io::Error),
    #[error("the new {0} config is invalid. Correct {source_key}:\n{1}", source_key = source_of(*.0))]
    Invalid(Service, String),
    #[error("the new {service} config names {path}, which does not exist on that host. Put it there, or correct {}", source_of(*.service))]
    MissingFile { service: Service, path: String },
    #[error(
        "the new {service} config names {path}, which the user {user} can't read. On that host, run `sudo chgrp {group} {word} && sudo chmod g+r {word}`. If `namei -l {word}` shows a folder that is closed to that user, open it too",
        user = .account.user,
        group = .account.group,
        word = program::shell_word(.path)
    )]
    ClosedFile { service: Service, path: String, account: Account },
}

/// What the operator edits to change a service's config.
fn source_of(service: Service) -> &'static str {
    match service {
        Service::Node => "`node_config` or `zones` in site.json",
        Service::Recovery => "`recovery_config` in site.json",
        Service::Monitor => "`monitor_config` in site.json",
        Service::Worker => "`worker_arguments` in site.json",
        Service::Alertmanager => "receivers.json",
        Service::Prometheus | Service::Backup => "site.json",
    }
}

/// The program that checks a service's config, and a script that runs it with the config as `$0`.
fn checker(service: Service) -> Option<(&'static str, &'static str)> {
    match service {
        Service::Node => Some(("coordinator", "coordinator --check-config --config \"$0\" >/dev/null")),
        Service::Monitor => Some(("monitor", "monitor --check-config --config \"$0\"")),
        // Exit code 1 means only that a node is down.
        Service::Recovery => Some(("recovery", "recovery --check-config --config \"$0\" || [ $? = 1 ]")),
        Service::Alertmanager => Some(("amtool", "amtool check-config \"$0\"")),
        // `$0` is the worker's arguments, which xargs splits as systemd does. Only valid ones let the help be printed.
        Service::Worker => {
            Some(("holdfast", "printf '%s --help' \"$0\" | xargs holdfast worker --drain-seconds 240"))
        }
        Service::Prometheus | Service::Backup => None,
    }
}

/// Checks one service's config. The copy holds secrets, and is made in a private folder below `scratch_in`.
pub fn check(bundle: &Bundle, service: Service, place: Place, scratch_in: &Path) -> Result<(), ConfigFault> {
    let files = Vec::from_iter(bundle.services.values().flatten());
    let config = files.iter().find(|file| file.path == service.config());
    let (Some(config), Some((program, script))) = (config, checker(service)) else { return Ok(()) };

    let folders = program_folders();
    if !folders.iter().any(|folder| folder.join(program).is_file()) {
        return Err(ConfigFault::NoProgram(service, program));
    }

    let mut other_files = Vec::new();
    named_files(&serde_json::from_str(&config.content).unwrap_or_default(), &mut other_files);
    other_files.retain(|path| files.iter().all(|file| file.path != *path));
    if place == Place::Host {
        other_files.iter().try_for_each(|path| check_access(service, config, path))?;
        other_files.clear();
    }

    let private = std::fs::Permissions::from_mode(0o700);
    let scratch =
        tempfile::Builder::new().prefix(".holdfast-check-").permissions(private).tempdir_in(scratch_in)?;
    let config_copy = write_copy(scratch.path(), &files, config, &other_files)?;

    let argument = match service {
        Service::Worker => variable(&config.content, "WORKER_ARGUMENTS").unwrap_or_default().into(),
        _ => config_copy.into_os_string(),
    };
    // The operator's variables would override keys of the config.
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(script).arg(argument).stdin(Stdio::null()).env_clear();
    shell.env("PATH", std::env::join_paths(folders).unwrap_or_default()).env("HOLDFAST_PROFILE", "none");
    shell.envs(std::env::var_os("LD_LIBRARY_PATH").map(|folders| ("LD_LIBRARY_PATH", folders)));
    let output = shell.output()?;
    if output.status.success() {
        return Ok(());
    }

    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let said = said.replace(&*scratch.path().to_string_lossy(), "");
    // A receiver's URL is a secret.
    let urls = config.content.split('"').filter(|text| text.contains("://"));
    let said = urls.fold(said, |said, url| said.replace(url, "***"));
    Err(ConfigFault::Invalid(service, said.trim().to_owned()))
}

/// The folders of `PATH`, after that of this program, whose neighbours are of the same release.
fn program_folders() -> Vec<PathBuf> {
    let own = std::env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned()));
    let path = std::env::var_os("PATH").unwrap_or_default();
    own.into_iter().chain(std::env::split_paths(&path)).collect()
}

/// Adds the files that a config has its program read.
fn named_files(config: &Value, found: &mut Vec<String>) {
    for (key, value) in config.as_object().into_iter().flatten() {
        let is_read = (key.ends_with("_file") && key != "log_file") || key.ends_with("ca_path");
        match value {
            Value::String(path) if is_read && path.starts_with('/') => found.push(path.clone()),
            section => named_files(section, found),
        }
    }
}

/// Fails unless the service can read a file that the operator has put on this host.
fn check_access(service: Service, config: &File, path: &str) -> Result<(), ConfigFault> {
    if !Path::new(path).exists() {
        return Err(ConfigFault::MissingFile { service, path: path.to_owned() });
    }

    let Some(account) = accounts::reader_of(config) else { return Ok(()) };
    let as_service = ["setpriv", "--reuid", account.user, "--regid", account.group, "--init-groups"];
    match system::run(&[&as_service[..], &["test", "-r", path]].concat()) {
        Ok(_) => Ok(()),
        Err(_) => Err(ConfigFault::ClosedFile { service, path: path.to_owned(), account }),
    }
}

/// Writes `files` below `root`, with a placeholder for each of `absent`, and returns the path of `config`'s copy, which
/// names the other copies.
fn write_copy(root: &Path, files: &[&File], config: &File, absent: &[String]) -> std::io::Result<PathBuf> {
    let write = |path: &Path, content: &str| {
        std::fs::create_dir_all(path.parent().unwrap_or(root))?;
        std::fs::write(path, content)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))
    };
    let copy_of = |file: &File| root.join(file.path.trim_start_matches('/'));

    let copies = files.iter().map(|file| (&file.path, copy_of(file), file.content.as_str()));
    let placeholders = absent.iter().map(|path| (path, root.join("placeholder"), "placeholder"));
    let mut text = config.content.clone();
    for (path, copy, content) in copies.chain(placeholders) {
        write(&copy, content)?;
        text = text.replace(&json!(path).to_string(), &json!(copy.to_string_lossy()).to_string());
    }

    write(&copy_of(config), &text)?;
    Ok(copy_of(config))
}
