//! What this process may use of its machine, and what the machine is called.
//!
//! A container or a systemd unit is a control group (cgroup), which may allow less memory than the machine has. Groups
//! are nested, and each enclosing group may have a limit too. The lowest limit counts: a process that exceeds it is
//! killed.
//!
//! Each group is a folder in a mounted file system. Linux has two versions of that file system, cgroup v1 and cgroup
//! v2, and one machine may use both.

use crate::proc_files::{self, MountInfo};
use std::path::{Path, PathBuf};

/// Bytes of memory that this process may use; none if the system does not say.
pub fn memory_bytes() -> Option<u64> {
    memory_below(Path::new("/"))
}

/// Like [`memory_bytes`], on a system whose files are under `root`.
fn memory_below(root: &Path) -> Option<u64> {
    let machine_kib = number_after(&read_below(root, "/proc/meminfo"), "MemTotal:");
    let mut limits = Vec::from_iter(machine_kib.map(|kib| kib * 1024));

    let cgroup = read_below(root, "/proc/self/cgroup");
    let mountinfo = read_below(root, "/proc/self/mountinfo");
    for folder in memory_groups(&cgroup, &mountinfo) {
        // The group's own limit, in v2 and in v1. Without a limit, v2 has `max`, which does not parse, and v1 has a
        // number larger than any memory.
        for file in ["memory.max", "memory.limit_in_bytes"] {
            if let Ok(limit) = read_below(root, folder.join(file)).trim().parse::<u64>() {
                limits.push(limit);
            }
        }

        // Only this value reveals the limits of enclosing groups that this process can't see.
        let statistics = read_below(root, folder.join("memory.stat"));
        limits.extend(number_after(&statistics, "hierarchical_memory_limit"));
    }
    limits.into_iter().min()
}

/// Reads the absolute `path` as if `root` were `/`. A file that can't be read counts as empty.
fn read_below(root: &Path, path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    let relative = path.strip_prefix("/").unwrap_or(path);
    proc_files::read_table(root.join(relative))
}

/// The number in the first line of `text` that begins with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// PURE. The folders of all control groups that limit the memory of a process: its own groups, and the enclosing ones.
/// The arguments are the contents of the process's files `cgroup` and `mountinfo` in `/proc`.
fn memory_groups(cgroup: &str, mountinfo: &str) -> Vec<PathBuf> {
    let mounts: Vec<MountInfo> = proc_files::mounts(mountinfo).collect();

    let mut folders = Vec::new();
    for group in proc_files::control_groups(cgroup) {
        let is_v2 = group.controllers.is_empty();
        let is_v1_for_memory = group.controllers.split(',').any(|name| name == "memory");
        let holds_group = |mount: &&MountInfo| match mount.fs_type.as_str() {
            "cgroup2" => is_v2,
            "cgroup" => is_v1_for_memory && mount.super_options.contains_key("memory"),
            _ => false,
        };

        for mount in mounts.iter().filter(holds_group) {
            folders.extend(folders_enclosing(group.path, mount));
        }
    }
    folders
}

/// The folder of `group` in a mounted cgroup file system, and the folders of its enclosing groups up to the mount point.
fn folders_enclosing(group: &str, mount: &MountInfo) -> Vec<PathBuf> {
    // In a container, the group's path may lie outside of the mounted groups. The mount point itself is then the
    // process's group.
    let relative = match Path::new(group).strip_prefix(&mount.root) {
        Ok(relative) if !relative.starts_with("..") => relative,
        _ => Path::new(""),
    };
    let group_folder = mount.mount_point.join(relative);
    let folders = group_folder.ancestors().take_while(|folder| folder.starts_with(&mount.mount_point));
    folders.map(Path::to_owned).collect()
}

/// This machine's host name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// This machine's host name and its aliases in `/etc/hosts`, which usually include the fully qualified name.
pub fn names() -> Vec<String> {
    names_in(&host_name(), &std::fs::read_to_string("/etc/hosts").unwrap_or_default())
}

/// PURE. Returns `hostname` and the names that share a line with it in `hosts`.
fn names_in(hostname: &str, hosts: &str) -> Vec<String> {
    let own = plain_name(hostname);
    let mut names = vec![own.clone()];
    for line in hosts.lines() {
        let entry = line.split('#').next().unwrap_or_default();
        let listed: Vec<String> = entry.split_whitespace().skip(1).map(plain_name).collect();
        if listed.contains(&own) {
            names.extend(listed);
        }
    }
    names
}

/// A host's name as it is compared: in lower case, without the dot at its end.
pub fn plain_name(name: &str) -> String {
    let name = name.trim();
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:       25165824 kB\nMemFree: 1 kB\n");
    const V2: &str = "26 22 0:23 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
    const V1: &str = "33 32 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
        36 32 0:33 / /sys/fs/cgroup/memory rw,relatime shared:9 - cgroup cgroup rw,memory\n";

    /// What a system with these files allows, MiB.
    fn allowed(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        memory_below(root.path()).map(|bytes| bytes / MIB)
    }

    #[test]
    fn a_machine_has_the_names_beside_its_own_in_the_list_of_hosts() {
        let hosts = "127.0.0.1 localhost\n0.0.0.0 ads.example # pod-1\n10.1.0.7\tPod-1.db.example. pod-1\n";
        assert_eq!(names_in("pod-1\n", hosts), ["pod-1", "pod-1.db.example", "pod-1"]);
        assert_eq!(names_in("alone", hosts), ["alone"]);
    }

    #[test]
    fn without_a_limit_the_machine_counts() {
        assert_eq!(allowed(&[]), None);
        assert_eq!(allowed(&[MEMINFO]), Some(24 * 1024));
        let unlimited = [
            MEMINFO,
            ("proc/self/cgroup", "0::/\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/memory.max", "max\n"),
        ];
        assert_eq!(allowed(&unlimited), Some(24 * 1024));
        let unlimited = [
            MEMINFO,
            ("proc/self/cgroup", "4:memory:/\n"),
            ("proc/self/mountinfo", V1),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(allowed(&unlimited), Some(24 * 1024));
    }

    #[test]
    fn the_lowest_limit_of_the_groups_around_a_process_counts() {
        let nested = [
            MEMINFO,
            ("proc/self/cgroup", "0::/app.slice/node.service\n"),
            ("proc/self/mountinfo", V2),
            ("sys/fs/cgroup/app.slice/memory.max", "419430400\n"),
            ("sys/fs/cgroup/app.slice/node.service/memory.max", "max\n"),
            ("sys/fs/cgroup/other.slice/memory.max", "1048576\n"),
        ];
        assert_eq!(allowed(&nested), Some(400));
        // More than the machine has is no limit.
        let generous =
            [MEMINFO, nested[1], nested[2], ("sys/fs/cgroup/app.slice/memory.max", "99999999999999")];
        assert_eq!(allowed(&generous), Some(24 * 1024));
    }

    #[test]
    fn version_1_counts_also_beside_version_2() {
        let both = format!("{V1}42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n");
        let files = [
            MEMINFO,
            ("proc/self/cgroup", "9:name=systemd:/\n5:cpu,memory:/a/b:c\n1:cpu:/\n0::/\n"),
            ("proc/self/mountinfo", &both),
            ("sys/fs/cgroup/memory/a/b:c/memory.limit_in_bytes", "536870912\n"),
            ("sys/fs/cgroup/memory/a/b:c/memory.stat", "cache 1\nhierarchical_memory_limit 268435456\n"),
        ];
        assert_eq!(allowed(&files[..4]), Some(512));
        assert_eq!(allowed(&files), Some(256), "a group that can't be seen has less");
    }

    #[test]
    fn a_mount_point_may_have_a_space() {
        let files = [
            MEMINFO,
            ("proc/self/cgroup", "0::/\n"),
            ("proc/self/mountinfo", "26 22 0:23 / /my\\040groups rw - cgroup2 cgroup2 rw\n"),
            ("my groups/memory.max", "419430400\n"),
        ];
        assert_eq!(allowed(&files), Some(400));
    }

    #[test]
    fn a_container_finds_its_own_group_whatever_path_it_is_told() {
        let mount = |root: &str| format!("36 32 0:33 {root} /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n");
        for (group, root) in
            [("/docker/abc", "/docker/abc"), ("/", "/"), ("/../other", "/"), ("/x", "/../..")]
        {
            let files = [
                MEMINFO,
                ("proc/self/cgroup", &format!("0::{group}\n")),
                ("proc/self/mountinfo", &mount(root)),
                ("sys/fs/cgroup/memory.max", "419430400\n"),
            ];
            assert_eq!(allowed(&files), Some(400), "{group} in {root}");
        }
    }
}
