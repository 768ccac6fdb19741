//! IO. Watches the programs and configs on this host: the daemon's own, and those of the nodes that it starts.
//!
//! A node can't report a change that keeps it from starting, but the daemon still sees the node's files.
//!
//! A *reading* describes one program or config as it is at present. The *journal* compares each reading with the last
//! one, and keeps the changes. It stores them by *place*: the id of a node, or a name for this daemon.
//!
//! Invariant: a daemon that runs as root reads for a node only what the node's user could read.

use crate::act::Actuators;
use crate::act::identity::Identity;
use crate::act::processes::config_argument;
use crate::config::ProcessSpec;
use crate::paths;
use program::changes::files::{self, ConfigSource};
use program::changes::{FILE, Journal, MAX_FILE_BYTES, Moment, Reading, RecentChanges};
use rustix::fs::OFlags;
use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The time between two passes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The permission bit for reading a file.
const READ: u32 = 0o4;
/// The permission bit for entering a folder.
const ENTER: u32 = 0o1;

/// Keeps `recent` current for as long as the daemon runs. The work has its own thread, because a disk may hang.
pub fn start(config_path: &Path, recovery_dir: &Path, actuators: Actuators, recent: RecentChanges) {
    let config_path = config_path.to_owned();
    let file = recovery_dir.join(FILE);

    let watch = move || {
        let mut journal = Journal::parse(&paths::read(&file, MAX_FILE_BYTES).unwrap_or_default());
        let own_place = format!("{}'s recovery daemon", program::machine::host_name());
        let own_program = files::own_program();
        loop {
            for reading in own_readings(own_program.as_deref(), &config_path) {
                journal.compare(&own_place, reading, &Moment::now());
            }
            for spec in actuators.local_specs() {
                compare_node(&mut journal, &spec);
            }
            actuators.pods().update_journal(&mut journal, &Moment::now());

            // Keep the journal's entries for every node with an actuator, even if this pass did not find the node. Its
            // volume may not be mounted yet.
            let mut places = actuators.nodes();
            places.extend(actuators.pod_engines().into_keys());
            // The empty place is the whole cluster, which a StatefulSet's changes concern.
            places.extend([own_place.clone(), String::new()]);
            journal.end_pass(&places, &Moment::now());
            recent.publish(&journal);
            journal.save(|journal| paths::replace_json(&file, journal));
            std::thread::sleep(INTERVAL);
        }
    };
    if let Err(error) = std::thread::Builder::new().name("changes".into()).spawn(watch) {
        program::passing!(warn, %error, "can't start a thread, so incidents will not list this host's changes");
    }
}

/// Reads the daemon's own config, program and version.
fn own_readings(program: Option<&Path>, config_path: &Path) -> Vec<Reading> {
    let source = ConfigSource {
        file: Some(config_path),
        folder: Path::new(""),
        overlay: &|_| {},
        open: &|path| paths::open(path, OFlags::RDONLY),
    };
    let mut readings = files::config(&source);
    readings.extend(program.and_then(files::program));
    readings.push(Reading::own_version());
    readings
}

/// Reads a node's config and program, and has the journal record what has changed.
fn compare_node(journal: &mut Journal, spec: &ProcessSpec) {
    let folder = spec.cwd.clone().unwrap_or_default();
    let program = spec.command.first().filter(|name| name.contains('/')).map(|name| folder.join(name));
    let config = config_argument(&spec.command).map(|name| folder.join(name)).or_else(|| spec.config.clone());

    let is_root = rustix::process::geteuid().is_root();
    let open = |path: &Path| -> std::io::Result<File> {
        let file = paths::open(path, OFlags::RDONLY | OFlags::NONBLOCK)?;
        let is_allowed = match &spec.identity {
            Some(user) if is_root => is_readable_by(user, &file),
            // The node's user is unknown, because the daemon has not seen its process. Root then reads only the node's
            // config file, whose path comes from the daemon's own config.
            None if is_root => config.as_deref() == Some(path),
            _ => true,
        };
        if is_allowed { Ok(file) } else { Err(ErrorKind::PermissionDenied.into()) }
    };
    let source = ConfigSource { file: config.as_deref(), folder: &folder, overlay: &|_| {}, open: &open };
    let mut readings = files::config(&source);
    readings.extend(program.as_deref().and_then(files::program));

    let now = Moment::now();
    journal.compare_boot(&spec.node, &now);
    // Tell the journal which files were read. The daemon may switch to other files once it has learned how the node is
    // really started, and that switch must not count as a change.
    journal.set_source(
        &spec.node,
        &format!("{program:?} {config:?} {:?}", spec.identity.as_ref().map(|user| user.uid)),
    );
    for reading in readings {
        journal.compare(&spec.node, reading, &now);
    }
}

/// Whether the user could open this file. Only the permission bits count, so a file that the user can read only through
/// an access control list counts as unreadable.
fn is_readable_by(user: &Identity, file: &File) -> bool {
    let allows = |found: Metadata, permission: u32| {
        let bits = if found.uid() == user.uid {
            found.mode() >> 6
        } else if found.gid() == user.gid || user.groups.contains(&found.gid()) {
            found.mode() >> 3
        } else {
            found.mode()
        };
        user.uid == 0 || bits & permission != 0
    };

    // Check the file that is actually open. The user may have pointed the original path elsewhere since it was opened.
    let Ok(path) = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return false };
    let can_enter = |folder: &Path| folder.metadata().is_ok_and(|found| allows(found, ENTER));
    file.metadata().is_ok_and(|found| allows(found, READ)) && path.ancestors().skip(1).all(can_enter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_link_to_a_private_file_is_not_read_for_another_user() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("private.json");
        let link = folder.path().join("node.json");
        std::fs::write(&file, "{}").unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();

        let owner = file.metadata().unwrap();
        let opened = File::open(&link).unwrap();
        assert!(is_readable_by(&Identity::of_user(owner.uid(), owner.gid()), &opened));
        assert!(!is_readable_by(&Identity::of_user(owner.uid() + 1, owner.gid() + 1), &opened));
    }
}
