//! Keeps a program's files private to the user that runs it, and warns of secrets that others can read. To *close* a
//! file means to remove other users' permissions.

use rustix::fs::{Mode, StatVfsMountFlags};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// The uid and the gid of root.
const ROOT: u32 = 0;

// Bits of a file's mode.
const STICKY: u32 = 0o1000;
const SETGID: u32 = 0o2000;
const ANY_ACCESS_BY_GROUP_OR_OTHERS: u32 = 0o077;
const READ_WRITE_BY_GROUP_OR_OTHERS: u32 = 0o066;
const READ_WRITE_BY_OTHERS: u32 = 0o006;

/// The user and the group of a file or a process.
#[derive(Clone, Copy)]
struct Ids {
    uid: u32,
    gid: u32,
}

/// Sets the umask, so that only this process's user can access what the process and its libraries create.
///
/// Logs, databases and backups hold what tasks were given, passwords included. A worker must not call
/// this: its tests would get the umask, too.
pub fn keep_private() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Creates a data directory and closes it to other users, even if it already existed and was open.
pub fn folder(folder: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let metadata = std::fs::metadata(folder)?;
    let mode = metadata.mode() & 0o7777;
    if mode & ANY_ACCESS_BY_GROUP_OR_OTHERS == 0 {
        return Ok(());
    }

    // Try to close the folder, unless it has the sticky bit. Such a folder is shared on purpose, as /tmp is.
    if mode & STICKY == 0 {
        let closing = std::fs::set_permissions(folder, PermissionsExt::from_mode(0o700));
        if closing.is_ok() {
            let folder = folder.display();
            tracing::info!("{folder} was open to other users (mode {mode:03o}); now it has mode 700");
            return Ok(());
        }
    }

    // The folder stays open. Kubernetes hands a volume to this process's group, and sets the setgid bit. Such a folder
    // needs no warning, because the umask keeps the files in it private.
    let is_handed_over = mode & SETGID != 0 && metadata.gid() == rustix::process::getegid().as_raw();
    if !is_handed_over {
        let folder = folder.display();
        crate::passing!(
            warn,
            "{folder} is open to other users (mode {mode:03o}) and can't be closed by this one: give it an owner and mode 700"
        );
    }
    Ok(())
}

/// Returns a warning if other users can read or write a file that holds a secret. The text is meant to follow the
/// name of the config key.
pub fn exposed(file: &Path) -> Option<String> {
    let metadata = std::fs::metadata(file).ok()?;
    let owner = Ids { uid: metadata.uid(), gid: metadata.gid() };
    let reader = Ids { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() };
    let mode = metadata.mode() & 0o777;
    let forbidden_bits = if group_may_have_access(owner, reader) {
        READ_WRITE_BY_OTHERS
    } else {
        READ_WRITE_BY_GROUP_OR_OTHERS
    };
    if mode & forbidden_bits == 0 || is_mounted_by_kubernetes(file) {
        return None;
    }

    let is_packaged = crate::input::full_path(file).starts_with("/etc/holdfast")
        && Path::new("/usr/lib/sysusers.d/holdfast.conf").exists();
    let file = crate::shell_word(&file.to_string_lossy());
    let advice = how_to_close(&file, owner, reader, is_packaged);
    Some(format!("is not private: {file} is open to other users (mode {mode:03o}); {advice}"))
}

/// Whether the file is part of a Secret or another volume that a pod can't change. Only that pod sees the file, whatever
/// its mode.
///
/// A read-only mount alone does not show that, because systemd gives a service a read-only view of the host's files.
fn is_mounted_by_kubernetes(file: &Path) -> bool {
    // The files of a mounted Secret are links into the folder `..data`. A file that `subPath` mounts has no such folder.
    let is_in_volume = file.with_file_name("..data").is_symlink();
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let is_read_only =
        rustix::fs::statvfs(file).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY));
    is_in_volume || (is_in_pod && is_read_only)
}

/// A file that root owns may be open to its group, because that is how systems hand secrets to a service. The exception
/// is a file of root's own group that root reads: no service gets that file through its group.
fn group_may_have_access(owner: Ids, reader: Ids) -> bool {
    let concerns_only_root = reader.uid == ROOT && owner.gid == ROOT;
    owner.uid == ROOT && !concerns_only_root
}

/// The command that makes a file private without locking out the program that needs it. `owner` owns the file, and
/// `reader` is this process. `is_packaged` says that the file belongs to the installed package.
fn how_to_close(file: &str, owner: Ids, reader: Ids, is_packaged: bool) -> String {
    const SERVICE_USERS: std::ops::Range<u32> = 1..1000;
    let for_group = |group: &str| format!("as root, chgrp {group} {file} && chmod 640 {file} closes it");
    let Ids { uid: owner_uid, gid: owner_gid } = owner;
    let Ids { uid: reader_uid, gid: reader_gid } = reader;

    if owner_uid != ROOT {
        let is_owned_by_service = is_packaged && SERVICE_USERS.contains(&owner_uid);
        let owner_can_stay = reader_uid == owner_uid || reader_uid == ROOT || is_owned_by_service;
        return if owner_can_stay {
            format!("chmod 600 {file} closes it")
        } else {
            format!("as root, chown {reader_uid} {file} && chmod 600 {file} closes it")
        };
    }

    // From here on, root owns the file.
    if is_packaged && !SERVICE_USERS.contains(&reader_uid) {
        // A person is checking the file. The package's services must still be able to read it.
        for_group("holdfast")
    } else if reader_uid != ROOT {
        for_group(&reader_gid.to_string())
    } else if owner_gid == ROOT {
        // Root runs this process, but the program may later run as another user.
        format!("chmod 600 {file} closes it (first chown it to the program's user, unless that is root)")
    } else {
        // Root has handed the file to a group, which keeps its access.
        format!("chmod 640 {file} closes it")
    }
}

/// Warns of a file with a secret that others can read. `key` is the setting that names the file.
pub fn warn_if_exposed(key: &str, file: &Path) {
    if let Some(why) = exposed(file) {
        crate::passing!(warn, "`{key}` {why}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(path: &Path, mode: u32) {
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_secret_that_others_can_read_is_named_with_its_mode() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for mode in [0o600, 0o400, 0o700] {
            set(file.path(), mode);
            assert_eq!(exposed(file.path()), None, "{mode:o}");
        }
        for mode in [0o644, 0o640, 0o604, 0o602] {
            set(file.path(), mode);
            let why = exposed(file.path()).unwrap();
            let name = file.path().display().to_string();
            assert!(why.contains(&name) && why.contains(&format!("mode {mode:o}")), "{why}");
        }
    }

    #[test]
    fn a_mounted_secret_gets_no_warning() {
        let volume = tempfile::tempdir().unwrap();
        let path = |name: &str| volume.path().join(name);
        std::fs::create_dir(path("..2027_01_03")).unwrap();
        std::fs::write(path("..2027_01_03/token"), "secret").unwrap();
        set(&path("..2027_01_03/token"), 0o644);
        std::os::unix::fs::symlink("..2027_01_03", path("..data")).unwrap();
        std::os::unix::fs::symlink("..data/token", path("token")).unwrap();

        assert_eq!(exposed(&path("token")), None);
    }

    #[test]
    fn the_advice_leaves_the_file_readable_for_its_program() {
        let root = Ids { uid: 0, gid: 0 };
        let service = Ids { uid: 990, gid: 991 };
        let person = Ids { uid: 1000, gid: 1000 };
        for (owner, reader, is_packaged, command) in [
            (root, service, true, "as root, chgrp 991 f && chmod 640 f"),
            (root, root, true, "as root, chgrp holdfast f && chmod 640 f"),
            (root, person, true, "as root, chgrp holdfast f && chmod 640 f"),
            (Ids { uid: 0, gid: 991 }, root, false, "chmod 640 f"),
            (person, service, true, "as root, chown 990 f && chmod 600 f"),
            (service, person, true, "chmod 600 f"),
            (person, person, false, "chmod 600 f"),
        ] {
            assert_eq!(how_to_close("f", owner, reader, is_packaged), format!("{command} closes it"));
        }
    }

    #[test]
    fn a_data_directory_is_closed_also_where_it_exists() {
        let folder = tempfile::tempdir().unwrap();
        let mode = |path: &Path| std::fs::metadata(path).unwrap().mode() & 0o7777;
        set(folder.path(), 0o755);
        super::folder(folder.path()).unwrap();
        assert_eq!(mode(folder.path()), 0o700);
        set(folder.path(), 0o1777);
        super::folder(folder.path()).unwrap();
        assert_eq!(mode(folder.path()), 0o1777, "a shared folder stays as it is");
    }
}
