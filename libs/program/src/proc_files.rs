//! Reads the files in `/proc` that several programs need.
//!
//! The parsers are those of `procfs-core`. It is the part of `procfs` that builds on every system, so a program that
//! uses only `client` still does. This module adds what they leave out: escapes in paths, and tables with a line that is
//! not UTF-8.

use procfs_core::{FromRead, Uptime};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use procfs_core::process::{MountInfo, Stat};

/// Reads `/proc/PROCESS/stat`, where `process` is a pid or `self`. Returns `None` if there is no such process, or if it
/// is hidden from this user.
pub fn stat(process: impl std::fmt::Display) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

/// Whether all threads of the process have exited. The state alone does not show that: a process is a zombie once its
/// first thread has exited, but keeps its files, locks and ports while another thread is still blocked.
pub fn has_ended(stat: &Stat) -> bool {
    matches!(stat.state, 'Z' | 'X' | 'x') && stat.num_threads <= 1
}

/// The time since the host booted.
pub fn uptime() -> Option<Duration> {
    let seconds = Uptime::from_file("/proc/uptime").ok()?.uptime;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Reads a table such as `/proc/self/mountinfo`. A file that can't be read counts as empty.
///
/// Any user can mount something on a path that is not UTF-8, and that must not hide the other lines.
pub fn read_table(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Parses the content of `/proc/PID/mountinfo`, and skips the lines that it does not understand.
pub fn mounts(mountinfo: &str) -> impl Iterator<Item = MountInfo> {
    mountinfo.lines().filter_map(|line| {
        let mut mount = MountInfo::from_line(line).ok()?;
        mount.root = unescaped_path(&mount.root).to_string_lossy().into_owned();
        mount.mount_point = unescaped_path(&mount.mount_point.to_string_lossy());
        Some(mount)
    })
}

/// Decodes a path in a table of mounts or in `/etc/fstab`. These write a space, a tab, a line feed and a backslash as
/// three octal digits, such as `\040`.
pub fn unescaped_path(field: &str) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    let mut rest = field.as_bytes();
    loop {
        rest = match rest {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', after @ ..] => {
                path.push((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'));
                after
            }
            [byte, after @ ..] => {
                path.push(*byte);
                after
            }
            [] => return OsString::from_vec(path).into(),
        };
    }
}

/// A control group that a process belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControlGroup<'a> {
    /// A comma-separated list in cgroup v1, and empty in cgroup v2.
    pub controllers: &'a str,
    pub path: &'a str,
}

/// Parses the content of `/proc/PID/cgroup`, whose lines are `ID:CONTROLLERS:PATH`.
pub fn control_groups(cgroup: &str) -> impl Iterator<Item = ControlGroup<'_>> {
    cgroup.lines().filter_map(|line| {
        let (_id, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        Some(ControlGroup { controllers, path })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// Parses the `stat` of a process whose parent is 3, whose group is 5, and which started at tick 991.
    fn stat_of(name: &[u8], state: char, threads: u32) -> Stat {
        let fields =
            format!(") {state} 3 5 7 0 -1 4 0 0 0 0 1 2 3 4 20 0 {threads} 0 991{}\n", " 0".repeat(30));
        let line = [b"7 (".as_slice(), name, fields.as_bytes()].concat();
        Stat::from_read(line.as_slice()).unwrap()
    }

    #[test]
    fn the_name_of_a_process_does_not_shift_the_fields() {
        for name in [b"a) b (c)".as_slice(), b"\xff) Z 1 1", b"a\nb", b""] {
            let stat = stat_of(name, 'S', 1);
            assert_eq!((stat.state, stat.ppid, stat.pgrp, stat.starttime), ('S', 3, 5, 991), "{name:?}");
        }
    }

    #[test]
    fn a_zombie_has_ended_once_its_last_thread_has() {
        assert!(has_ended(&stat_of(b"a", 'Z', 1)));
        assert!(!has_ended(&stat_of(b"a", 'Z', 2)));
        assert!(!has_ended(&stat_of(b"a", 'S', 1)));
    }

    #[test]
    fn only_a_process_that_exists_has_a_stat() {
        assert_eq!(stat("self").unwrap().pid as u32, std::process::id());
        assert!(stat(u32::MAX).is_none());
    }

    #[test]
    fn an_odd_line_does_not_hide_the_other_mounts() {
        let table = tempfile::NamedTempFile::new().unwrap();
        let lines = b"30 1 0:9 / /\xff rw - fuse  rw\nnonsense\n31 1 8:2 /a\\134040 /my\\040disk rw - xfs /dev/b ro\n";
        std::fs::write(table.path(), lines).unwrap();

        let found: Vec<MountInfo> = mounts(&read_table(table.path())).collect();

        assert_eq!(found.len(), 2);
        assert_eq!(found[1].root, "/a\\040");
        assert_eq!(found[1].mount_point, Path::new("/my disk"));
    }

    #[test]
    fn the_path_of_a_control_group_may_have_colons() {
        let found: Vec<_> =
            control_groups("5:cpu,memory:/a:b\n\n0::/\n").map(|it| (it.controllers, it.path)).collect();
        assert_eq!(found, [("cpu,memory", "/a:b"), ("", "/")]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_path_that_the_kernel_escaped_is_restored(path in r"[ \t\n\\0-9aé/]{0,12}") {
            let escape = |c: char| if " \t\n\\".contains(c) { format!("\\{:03o}", c as u32) } else { c.to_string() };
            let field: String = path.chars().map(escape).collect();
            prop_assert_eq!(unescaped_path(&field).into_os_string(), OsString::from(path));
        }
    }
}
