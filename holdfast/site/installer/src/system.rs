//! Inspects this host's files, systemd units and Debian packages, and writes the files of a bundle.
//!
//! A site may use Debian's packages of Prometheus and Alertmanager. Their units read their flags from a *flags file* in
//! `/etc/default`. Someone else may already use these programs on the host, so this module also looks for signs of
//! that: stored data, a customized unit, or an edited config.

use cli_base::CliError;
use serde_json::Value;
use site::bundle::{Bundle, File, Service};
use site::compare::{Host, Identity, Present, Unit};
use site::{DATA_DIR, Error, RECORD};
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where Debian's Prometheus and Alertmanager store their data.
const METRICS: &str = "/var/lib/prometheus/metrics2";
const SILENCES: &str = "/var/lib/prometheus/alertmanager/silences";

/// Runs a program, and returns its standard output. If the program fails, the error holds all that it printed.
pub fn run(words: &[&str]) -> Result<String, String> {
    let output = Command::new(words[0]).args(&words[1..]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("can't run {}: {error}", words[0]))?;

    let mut printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(printed);
    }
    printed.push_str(&String::from_utf8_lossy(&output.stderr));
    Err(printed.trim().to_owned())
}

/// Returns the content of a file, or `None` if the file does not exist.
pub fn read(path: &str) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        content => content.map(Some).map_err(Error::file("read", path)),
    }
}

/// Collects the state of this host that a comparison with the bundle needs.
pub fn observe(bundle: &Bundle) -> Result<Host, CliError> {
    let record = read(RECORD)?.map(|bytes| site::parse(RECORD, &bytes)).transpose()?;
    let mut host = Host { record, identity: identity()?, now_s: tokens::now_s(), ..Host::default() };

    for (&service, files) in &bundle.services {
        let installed =
            unit(service).map_err(|why| CliError::NotSo(format!("a site needs systemd: {why}")))?;
        if let Some(state) = installed {
            host.units.insert(service, state);
        }
        if let Some(path) = stored_data(service) {
            host.stored_data.insert(service, path.to_owned());
        }
        observe_files(service, files, &mut host)?;
    }
    Ok(host)
}

/// Adds to `host` the existing versions of a service's files, and of the config that the service's package ships.
fn observe_files(service: Service, files: &[File], host: &mut Host) -> Result<(), Error> {
    let conffiles =
        run(&["dpkg-query", "--show", "--showformat=${Conffiles}", service.package()]).unwrap_or_default();

    for file in files {
        observe_file(&file.path, has_wanted_access(file), &conffiles, host)?;
    }

    // The site does not write the package's own config, and reads it only to see whether someone has edited it. So any
    // owner and mode count as right.
    if let Some(path) = service.displaced_config() {
        let has_access = true;
        observe_file(path, has_access, &conffiles, host)?;
    }
    Ok(())
}

/// Adds the file at `path` to `host`, if that file exists. `has_access` says whether its owner and mode are right.
fn observe_file(path: &str, has_access: bool, conffiles: &str, host: &mut Host) -> Result<(), Error> {
    if let Some(content) = read(path)? {
        let is_pristine = is_pristine(path, conffiles);
        host.files.insert(path.to_owned(), Present { content, is_pristine, has_access });
    }
    Ok(())
}

/// Returns true if the file is as its package installed it. `conffiles` is dpkg's list of the package's config files,
/// with a path and an MD5 sum on each line.
fn is_pristine(path: &str, conffiles: &str) -> bool {
    let checksum = conffiles.lines().find_map(|line| line.trim().strip_prefix(path)?.strip_prefix(' '));
    let Some(checksum) = checksum else { return false };
    run(&["md5sum", path]).is_ok_and(|printed| printed.starts_with(checksum))
}

/// Returns the path of the service's data, if the service has more data than a new installation does.
fn stored_data(service: Service) -> Option<&'static str> {
    match service {
        Service::Prometheus if has_blocks(Path::new(METRICS)) => Some(METRICS),
        Service::Alertmanager if std::fs::metadata(SILENCES).is_ok_and(|file| file.len() > 0) => {
            Some(SILENCES)
        }
        _ => None,
    }
}

/// Returns true if Prometheus has written a block of metrics into `folder`, which first happens after some hours.
///
/// Other files in `folder` don't show that anyone uses Prometheus. Debian starts Prometheus when it is installed, so
/// even an unused one has a write-ahead log there.
fn has_blocks(folder: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(folder) else { return false };
    entries.flatten().any(|entry| entry.path().join("meta.json").exists())
}

/// Returns true if the unit of Prometheus or Alertmanager takes flags from somewhere other than its flags file.
///
/// `properties` is the output of `systemctl show` for that unit. For Debian's own unit, it has lines like these:
///
/// ```text
/// ExecStart={ path=/usr/bin/prometheus ; argv[]=/usr/bin/prometheus $ARGS ; ignore_errors=no }
/// EnvironmentFiles=/etc/default/prometheus (ignore_errors=no)
/// ```
fn is_customized(service: Service, properties: &str) -> bool {
    let Some(flags_file) = service.flags_file() else { return false };
    let debian_command = format!("argv[]=/usr/bin/{} $ARGS ;", service.package());

    properties.lines().filter_map(|line| line.split_once('=')).any(|property| match property {
        (_, "") => false,
        ("ExecStart", value) => !value.contains(&debian_command),
        ("EnvironmentFiles", value) => value.split(' ').next() != Some(flags_file),
        _ => false,
    })
}

/// Returns the node and the cluster whose data the data directory holds, or `None` if it holds no data. If there
/// is data but no valid `identity.json`, the result names neither a node nor a cluster.
pub fn identity() -> Result<Option<Identity>, Error> {
    let Some(bytes) = read(&format!("{DATA_DIR}/identity.json"))? else {
        let has_data =
            ["raft", "coordinator.duckdb"].iter().any(|name| Path::new(DATA_DIR).join(name).exists());
        return Ok(has_data.then(Identity::default));
    };

    let file: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let text_at = |pointer| Some(file.pointer(pointer)?.as_str()?.to_owned());
    // A node that is rejoining names its cluster under `rejoins`.
    Ok(Some(Identity {
        node_id: text_at("/node_id"),
        cluster_id: text_at("/founding/cluster_id").or(text_at("/rejoins")),
    }))
}

/// Moves the node's files into a new folder inside the data directory, and returns that folder. The data directory
/// itself can't be renamed, because it may be a mount point.
pub fn set_node_files_aside() -> std::io::Result<PathBuf> {
    let data_dir = Path::new(DATA_DIR);
    let saved = data_dir.join(format!("{}.saved", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ")));

    let mut names = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let name = entry?.file_name();
        if name != "lost+found" && !name.to_string_lossy().ends_with(".saved") {
            names.push(name);
        }
    }
    // The identity moves last. As long as it is there, the next install continues an interrupted move.
    names.sort_by_key(|name| name == "identity.json");

    std::fs::create_dir(&saved)?;
    for name in names {
        std::fs::rename(data_dir.join(&name), saved.join(&name))?;
    }
    Ok(saved)
}

/// Returns the state of a service's unit, or `None` if that unit is not installed.
pub fn unit(service: Service) -> Result<Option<Unit>, String> {
    let shown = run(&[
        "systemctl",
        "show",
        "--property=LoadState,ActiveState,UnitFileState,MainPID,ExecStart,EnvironmentFiles",
        service.unit(),
    ])?;
    let properties: BTreeMap<_, _> = shown.lines().filter_map(|line| line.split_once('=')).collect();
    let property = |name| properties.get(name).copied().unwrap_or_default();
    if property("LoadState") != "loaded" {
        return Ok(None);
    }

    // Linux adds " (deleted)" to this link once an upgrade has replaced the program's file.
    let program = std::fs::read_link(format!("/proc/{}/exe", property("MainPID")));
    let is_outdated = program.is_ok_and(|path| path.to_string_lossy().ends_with(" (deleted)"));

    // Only the ports of a unit that is down are tried, because a unit that is up takes its ports itself.
    let is_down = matches!(property("ActiveState"), "inactive" | "failed");
    let taken_port =
        if is_down { service.ports().iter().copied().find(|&port| is_taken(port)) } else { None };

    Ok(Some(Unit {
        is_active: matches!(property("ActiveState"), "active" | "reloading"),
        is_enabled: property("UnitFileState") == "enabled",
        is_outdated,
        is_customized: is_customized(service, &shown),
        taken_port,
    }))
}

/// Returns true if some program on this host uses the TCP port.
fn is_taken(port: u16) -> bool {
    std::net::TcpListener::bind(("0.0.0.0", port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Returns the id of a group, or `None` if this host has no such group.
pub fn group_id(name: &str) -> Option<u32> {
    // The entry has the form `name:password:id:members`.
    let entry = run(&["getent", "group", name]).ok()?;
    entry.split(':').nth(2)?.parse().ok()
}

/// Returns true if the file on this host belongs to root, and has the group and the mode that the bundle asks for.
fn has_wanted_access(file: &File) -> bool {
    let (group, mode) = file.readers.group_and_mode();
    let Ok(metadata) = std::fs::metadata(&file.path) else { return false };
    metadata.uid() == 0 && metadata.mode() & 0o7777 == mode && Some(metadata.gid()) == group_id(group)
}

/// Replaces a file atomically, by writing a draft beside it and renaming the draft.
pub fn write(file: &File) -> Result<(), Error> {
    let failed = Error::file("write", &file.path);
    let draft = format!("{}.part", file.path);
    let folder = Path::new(&file.path).parent().unwrap_or(Path::new("/"));

    if let Err(error) = write_draft(file, folder, &draft) {
        let _ = std::fs::remove_file(&draft);
        return Err(failed(error));
    }

    std::fs::rename(&draft, &file.path).map_err(&failed)?;
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)
}

/// Writes the content of `file` to `path` in `folder`, with the owner and the mode that the bundle asks for.
fn write_draft(file: &File, folder: &Path, path: &str) -> std::io::Result<()> {
    let (group, mode) = file.readers.group_and_mode();
    let group = group_id(group).ok_or_else(|| std::io::Error::other(format!("there is no group {group}")))?;
    if !folder.exists() {
        // `install -d` ignores this process's umask, which would close the new folders to the services.
        run(&["install", "-d", &folder.to_string_lossy()]).map_err(std::io::Error::other)?;
    }

    let mut draft = std::fs::File::create(path)?;
    std::os::unix::fs::fchown(&draft, Some(0), Some(group))?;
    draft.set_permissions(Permissions::from_mode(mode))?;
    draft.write_all(file.content.as_bytes())?;
    draft.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_with_other_flags_than_debians_is_customized() {
        let debian = "ExecStart={ path=/usr/bin/prometheus ; argv[]=/usr/bin/prometheus $ARGS ; ignore_errors=no }\n\
                      EnvironmentFiles=/etc/default/prometheus (ignore_errors=no)\n";
        assert!(!is_customized(Service::Prometheus, debian));

        for shown in [
            debian.replace("$ARGS", "$ARGS --storage.tsdb.retention.time=2y"),
            debian.replace("/usr/bin", "/usr/local/bin"),
            format!("{debian}EnvironmentFiles=/etc/shop.env (ignore_errors=no)\n"),
        ] {
            assert!(is_customized(Service::Prometheus, &shown), "{shown}");
            assert!(!is_customized(Service::Node, &shown));
        }
    }

    #[test]
    fn a_prometheus_that_was_just_installed_has_no_blocks() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("wal")).unwrap();
        assert!(!has_blocks(folder.path()));

        let block = folder.path().join("01BKGV7JBM69T2G1BGBGM6KB12");
        std::fs::create_dir(&block).unwrap();
        std::fs::write(block.join("meta.json"), "{}").unwrap();
        assert!(has_blocks(folder.path()));
    }
}
