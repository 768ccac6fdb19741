//! This host's files, units and packages, as far as a bundle concerns them.

use crate::CliError;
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

/// Runs a program, and returns its output. The error has all that it printed.
pub fn run(words: &[&str]) -> Result<String, String> {
    let output = Command::new(words[0]).args(&words[1..]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("can't run {}: {error}", words[0]))?;
    let [out, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() { Ok(out) } else { Err((out + &errors).trim().to_owned()) }
}

/// The content of a file, if it exists.
pub fn read(path: &str) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        content => content.map(Some).map_err(Error::file("read", path)),
    }
}

pub fn observe(bundle: &Bundle) -> Result<Host, CliError> {
    let record = read(RECORD)?.map(|bytes| site::parse(RECORD, &bytes)).transpose()?;
    let mut host = Host { record, identity: identity()?, now_s: tokens::now_s(), ..Host::default() };
    for (&service, files) in &bundle.services {
        let unit = unit(service).map_err(|why| CliError::NotSo(format!("a site needs systemd: {why}")))?;
        host.units.extend(unit.map(|unit| (service, unit)));
        host.stored_data.extend(stored_data(service).map(|path| (service, path.to_owned())));
        let wanted = files.iter().map(|file| (file.path.as_str(), has_access(file)));
        let packaged = run(&["dpkg-query", "--show", "--showformat=${Conffiles}", service.package()])
            .unwrap_or_default();
        for (path, has_access) in wanted.chain(service.displaced_config().map(|path| (path, true))) {
            let Some(content) = read(path)? else { continue };
            let checksum =
                packaged.lines().find_map(|line| line.trim().strip_prefix(path)?.strip_prefix(' '));
            let is_pristine =
                checksum.is_some_and(|known| run(&["md5sum", path]).is_ok_and(|sum| sum.starts_with(known)));
            host.files.insert(path.to_owned(), Present { content, is_pristine, has_access });
        }
    }
    Ok(host)
}

/// Where the service has data that it did not get just by being installed.
fn stored_data(service: Service) -> Option<&'static str> {
    match service {
        Service::Prometheus => has_blocks(Path::new(METRICS)).then_some(METRICS),
        Service::Alertmanager => {
            std::fs::metadata(SILENCES).is_ok_and(|file| file.len() > 0).then_some(SILENCES)
        }
        _ => None,
    }
}

/// Debian starts Prometheus when it is installed, so a write-ahead log proves nothing. The first block takes some hours.
fn has_blocks(folder: &Path) -> bool {
    let mut entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.any(|entry| entry.path().join("meta.json").exists())
}

/// Whether `systemctl show` describes a unit that takes flags from elsewhere than Debian's file of flags.
fn is_customized(service: Service, shown: &str) -> bool {
    let Some(flags_file) = service.flags_file() else { return false };
    let command = format!("argv[]=/usr/bin/{} $ARGS ;", service.package());

    shown.lines().filter_map(|line| line.split_once('=')).any(|property| match property {
        (_, "") => false,
        ("ExecStart", value) => !value.contains(&command),
        ("EnvironmentFiles", value) => value.split(' ').next() != Some(flags_file),
        _ => false,
    })
}

pub fn identity() -> Result<Option<Identity>, Error> {
    let Some(bytes) = read(&format!("{DATA_DIR}/identity.json"))? else {
        let has_data =
            ["raft", "coordinator.duckdb"].iter().any(|name| Path::new(DATA_DIR).join(name).exists());
        return Ok(has_data.then(Identity::default));
    };
    let file: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let text = |pointer| Some(file.pointer(pointer)?.as_str()?.to_owned());
    Ok(Some(Identity {
        node_id: text("/node_id"),
        cluster_id: text("/founding/cluster_id").or(text("/rejoins")),
    }))
}

/// Moves the node's files into a new folder beside them, and returns that. The data directory may be a mount point.
pub fn set_node_files_aside() -> std::io::Result<PathBuf> {
    let data_dir = Path::new(DATA_DIR);
    let saved = data_dir.join(format!("{}.saved", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ")));

    let mut names = std::fs::read_dir(data_dir)?
        .map(|entry| Ok(entry?.file_name()))
        .collect::<std::io::Result<Vec<_>>>()?;
    names.retain(|name| name != "lost+found" && !name.to_string_lossy().ends_with(".saved"));
    // While the identity is there, the next install takes up an interrupted move.
    names.sort_by_key(|name| name == "identity.json");

    std::fs::create_dir(&saved)?;
    for name in names {
        std::fs::rename(data_dir.join(&name), saved.join(&name))?;
    }
    Ok(saved)
}

/// The state of a service's unit, if that is installed.
pub fn unit(service: Service) -> Result<Option<Unit>, String> {
    let shown = run(&[
        "systemctl",
        "show",
        "--property=LoadState,ActiveState,UnitFileState,MainPID,ExecStart,EnvironmentFiles",
        service.unit(),
    ])?;
    let properties: BTreeMap<_, _> = shown.lines().filter_map(|line| line.split_once('=')).collect();
    let property = |name| properties.get(name).copied().unwrap_or_default();
    let program = std::fs::read_link(format!("/proc/{}/exe", property("MainPID")));
    let is_down = matches!(property("ActiveState"), "inactive" | "failed");
    let is_taken = |port: &u16| {
        std::net::TcpListener::bind(("0.0.0.0", *port)).is_err_and(|e| e.kind() == ErrorKind::AddrInUse)
    };
    Ok((property("LoadState") == "loaded").then(|| Unit {
        is_active: matches!(property("ActiveState"), "active" | "reloading"),
        is_enabled: property("UnitFileState") == "enabled",
        is_outdated: program.is_ok_and(|path| path.to_string_lossy().ends_with(" (deleted)")),
        is_customized: is_customized(service, &shown),
        taken_port: service.ports().iter().copied().filter(|_| is_down).find(is_taken),
    }))
}

pub fn group_id(name: &str) -> Option<u32> {
    run(&["getent", "group", name]).ok()?.split(':').nth(2)?.parse().ok()
}

fn has_access(file: &File) -> bool {
    let (group, mode) = file.readers.group_and_mode();
    std::fs::metadata(&file.path)
        .is_ok_and(|it| it.uid() == 0 && it.mode() & 0o7777 == mode && Some(it.gid()) == group_id(group))
}

/// Replaces a file in one step.
pub fn write(file: &File) -> Result<(), Error> {
    let draft = format!("{}.part", file.path);
    let folder = Path::new(&file.path).parent().unwrap_or(Path::new("/"));

    write_draft(file, folder, &draft)
        .inspect_err(|_| drop(std::fs::remove_file(&draft)))
        .and_then(|()| std::fs::rename(&draft, &file.path))
        .and_then(|()| std::fs::File::open(folder)?.sync_all())
        .map_err(Error::file("write", &file.path))
}

fn write_draft(file: &File, folder: &Path, path: &str) -> std::io::Result<()> {
    let (group, mode) = file.readers.group_and_mode();
    let group = group_id(group).ok_or_else(|| std::io::Error::other(format!("there is no group {group}")))?;
    if !folder.exists() {
        // This process's umask would close the folders to the services.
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
