//! Checks a service's new config before it is installed, by running the service's own program on a scratch copy of the
//! bundle's files.
//!
//! The same check runs on the operator's machine and on the host, whose programs may be of another release.

use super::system;
use serde_json::{Value, json};
use site::accounts::{self, Account};
use site::bundle::{Bundle, File, Service};
use site::render::variable;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Where the check runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A config may name files that the operator has put on the host. They are missing here, so the check uses
    /// placeholders.
    OperatorsMachine,
    /// Every file that a config names must exist here, and the service must be able to read it.
    Host,
}

/// Why a config is invalid, or could not be checked.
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

/// Names the setting or file that the operator edits to change a service's config.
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

/// How a service's config is checked.
struct Checker {
    /// The program that must be installed for the check.
    program: &'static str,
    /// A shell script that runs the program. It gets the config's path as `$0`.
    script: &'static str,
}

impl Checker {
    /// Returns `None` for a service whose config is not checked.
    fn of(service: Service) -> Option<Checker> {
        match service {
            Service::Node => Some(Checker {
                program: "coordinator",
                script: "coordinator --check-config --config \"$0\" >/dev/null",
            }),
            Service::Monitor => {
                Some(Checker { program: "monitor", script: "monitor --check-config --config \"$0\"" })
            }
            // Exit code 1 means only that a node is down.
            Service::Recovery => Some(Checker {
                program: "recovery",
                script: "recovery --check-config --config \"$0\" || [ $? = 1 ]",
            }),
            Service::Alertmanager => {
                Some(Checker { program: "amtool", script: "amtool check-config \"$0\"" })
            }
            // Here `$0` holds the worker's arguments. The script repeats the command line of the worker's unit, and xargs
            // splits the arguments as systemd does. The added `--help` keeps the worker from running. It comes last, so
            // the worker fails on an invalid argument before it gets there.
            Service::Worker => Some(Checker {
                program: "holdfast",
                script: "printf '%s --help' \"$0\" | xargs holdfast worker --drain-seconds 240",
            }),
            Service::Prometheus | Service::Backup => None,
        }
    }

    /// Runs the script with `argument` as `$0`, and with `folders` as its search path.
    fn run(&self, argument: OsString, folders: Vec<PathBuf>) -> std::io::Result<Output> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(self.script).arg(argument).stdin(Stdio::null());

        // The operator's variables would override keys of the config.
        shell.env_clear();
        shell.env("PATH", std::env::join_paths(folders).unwrap_or_default());
        shell.env("HOLDFAST_PROFILE", "none");
        if let Some(libraries) = std::env::var_os("LD_LIBRARY_PATH") {
            shell.env("LD_LIBRARY_PATH", libraries);
        }

        shell.output()
    }
}

/// Checks one service's config. The scratch copy holds secrets, so it goes into a private folder below `scratch_in`.
pub fn check(bundle: &Bundle, service: Service, place: Place, scratch_in: &Path) -> Result<(), ConfigFault> {
    let files = Vec::from_iter(bundle.services.values().flatten());
    let Some(config) = files.iter().find(|file| file.path == service.config()) else { return Ok(()) };
    let Some(checker) = Checker::of(service) else { return Ok(()) };

    let folders = program_folders();
    if !folders.iter().any(|folder| folder.join(checker.program).is_file()) {
        return Err(ConfigFault::NoProgram(service, checker.program));
    }

    let external_paths = external_paths(config, &files);
    if place == Place::Host {
        for path in &external_paths {
            check_access(service, config, path)?;
        }
    }
    let placeholder_paths = if place == Place::OperatorsMachine { external_paths } else { Vec::new() };

    let private = std::fs::Permissions::from_mode(0o700);
    let scratch =
        tempfile::Builder::new().prefix(".holdfast-check-").permissions(private).tempdir_in(scratch_in)?;
    let config_copy = write_copy(scratch.path(), &files, config, &placeholder_paths)?;

    let argument: OsString = match service {
        Service::Worker => variable(&config.content, "WORKER_ARGUMENTS").unwrap_or_default().into(),
        _ => config_copy.into_os_string(),
    };
    let output = checker.run(argument, folders)?;
    if output.status.success() {
        return Ok(());
    }
    Err(ConfigFault::Invalid(service, redacted_message(output, scratch.path(), config)))
}

/// Returns what a checker has printed, without the scratch folder's path and without the URLs in the config.
fn redacted_message(output: Output, scratch: &Path, config: &File) -> String {
    let printed = [output.stdout, output.stderr].concat();
    let mut message = String::from_utf8_lossy(&printed).replace(&*scratch.to_string_lossy(), "");

    // A receiver's URL is a secret.
    for url in config.content.split('"').filter(|text| text.contains("://")) {
        message = message.replace(url, "***");
    }
    message.trim().to_owned()
}

/// Returns the folders in which to search for a checker. This program's own folder comes before those of `PATH`,
/// because the programs in it are of the same release.
fn program_folders() -> Vec<PathBuf> {
    let mut folders = Vec::new();
    if let Ok(program) = std::env::current_exe()
        && let Some(folder) = program.parent()
    {
        folders.push(folder.to_owned());
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    folders.extend(std::env::split_paths(&path));
    folders
}

/// Returns the paths of the files that `config` names, but that are not in the bundle. The operator puts such files on
/// the host by hand.
fn external_paths(config: &File, bundle_files: &[&File]) -> Vec<String> {
    // A config that is not JSON, such as the worker's, counts as naming no files.
    let json: Value = serde_json::from_str(&config.content).unwrap_or_default();

    let mut paths = Vec::new();
    collect_named_files(&json, &mut paths);
    paths.retain(|path| bundle_files.iter().all(|file| file.path != *path));
    paths
}

/// Adds to `found` the absolute paths of the files that the config tells its program to read.
fn collect_named_files(config: &Value, found: &mut Vec<String>) {
    let Some(object) = config.as_object() else { return };
    for (key, value) in object {
        let names_input = (key.ends_with("_file") && key != "log_file") || key.ends_with("ca_path");
        match value {
            Value::String(path) if names_input && path.starts_with('/') => found.push(path.clone()),
            section => collect_named_files(section, found),
        }
    }
}

/// Fails unless the service can read a file that the operator has put on this host.
fn check_access(service: Service, config: &File, path: &str) -> Result<(), ConfigFault> {
    if !Path::new(path).exists() {
        return Err(ConfigFault::MissingFile { service, path: path.to_owned() });
    }

    // A config without an account is read by root, who can read any file.
    let Some(account) = accounts::reader_of(config) else { return Ok(()) };
    let test_as_service =
        ["setpriv", "--reuid", account.user, "--regid", account.group, "--init-groups", "test", "-r", path];
    match system::run(&test_as_service) {
        Ok(_) => Ok(()),
        Err(_) => Err(ConfigFault::ClosedFile { service, path: path.to_owned(), account }),
    }
}

/// Writes `files` below `root`, and a placeholder file that stands in for each of `placeholder_paths`. Returns the path
/// of the copy of `config`, which names the copies and the placeholder instead of the originals.
fn write_copy(
    root: &Path,
    files: &[&File],
    config: &File,
    placeholder_paths: &[String],
) -> std::io::Result<PathBuf> {
    let write = |path: &Path, content: &str| {
        std::fs::create_dir_all(path.parent().unwrap_or(root))?;
        std::fs::write(path, content)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))
    };
    let copy_of = |file: &File| root.join(file.path.trim_start_matches('/'));
    let mut config_text = config.content.clone();

    for file in files {
        let copy = copy_of(file);
        write(&copy, &file.content)?;
        config_text = replace_path(&config_text, &file.path, &copy);
    }
    for path in placeholder_paths {
        let placeholder = root.join("placeholder");
        write(&placeholder, "placeholder")?;
        config_text = replace_path(&config_text, path, &placeholder);
    }

    let config_copy = copy_of(config);
    write(&config_copy, &config_text)?;
    Ok(config_copy)
}

/// Replaces each JSON string in a config that equals the path `old`.
fn replace_path(config_text: &str, old: &str, new: &Path) -> String {
    config_text.replace(&json!(old).to_string(), &json!(new.to_string_lossy()).to_string())
}
