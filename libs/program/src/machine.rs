//! What this process may use of its machine, and what the machine is called.
//!
//! A container or a systemd unit is a control group, which may allow less than the machine has, and so may
//! every group around it. The lowest limit counts: a process that exceeds it is killed.

use std::path::{Path, PathBuf};

/// Bytes of memory that this process may use; none if the system does not say.
pub fn memory_bytes() -> Option<u64> {
    memory_below(Path::new("/"))
}

/// The memory of a system whose files are under `root`.
fn memory_below(root: &Path) -> Option<u64> {
    let read = |path: &Path| {
        let below = path.strip_prefix("/").unwrap_or(path);
        std::fs::read_to_string(root.join(below)).unwrap_or_default()
    };
    let text = |path: &str| read(Path::new(path));
    let machine = number_after(&text("/proc/meminfo"), "MemTotal:").map(|kib| kib * 1024);
    let groups = memory_groups(&text("/proc/self/cgroup"), &text("/proc/self/mountinfo"));

    let limits = groups.iter().flat_map(|folder| {
        // Without a limit, cgroup v2 has `max`, which does not parse, and cgroup v1 has a number larger than any
        // memory.
        let own =
            ["memory.max", "memory.limit_in_bytes"].map(|file| read(&folder.join(file)).trim().parse().ok());
        // Only this value reveals the limits of enclosing groups that this process can't see.
        let around = number_after(&read(&folder.join("memory.stat")), "hierarchical_memory_limit");
        own.into_iter().chain([around]).flatten()
    });
    machine.into_iter().chain(limits).min()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// PURE. The folders of all control groups that bound the memory of a process: its own and those around it, in
/// both versions, since a system may have both.
fn memory_groups(cgroup: &str, mountinfo: &str) -> Vec<PathBuf> {
    let lists_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let mut folders = Vec::new();
    for line in cgroup.lines() {
        // A line is `ID:CONTROLLERS:GROUP`. In cgroup v2 the list of controllers is empty.
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else { continue };
        let wanted_type = match controllers {
            "" => "cgroup2",
            list if lists_memory(list) => "cgroup",
            _ => continue,
        };

        for mount in mountinfo.lines() {
            // A line is `ID PARENT DEVICE ROOT MOUNT_POINT ... - TYPE SOURCE OPTIONS`.
            let Some((mount_fields, file_system)) = mount.split_once(" - ") else { continue };
            let mount_fields: Vec<_> = mount_fields.split(' ').collect();
            let file_system: Vec<_> = file_system.split(' ').collect();
            let (&[_, _, _, mount_root, mount_point, ..], &[mounted_type, _, options]) =
                (&mount_fields[..], &file_system[..])
            else {
                continue;
            };
            if mounted_type != wanted_type || (wanted_type == "cgroup" && !lists_memory(options)) {
                continue;
            }
            // In a container, the group's path may lie outside of the mounted hierarchy. The mount point itself is then
            // the process's group.
            let relative =
                Path::new(group).strip_prefix(mount_root).ok().filter(|path| !path.starts_with(".."));
            let group_folder = Path::new(mount_point).join(relative.unwrap_or(Path::new("")));
            let enclosing = group_folder.ancestors().take_while(|folder| folder.starts_with(mount_point));
            folders.extend(enclosing.map(Path::to_owned));
        }
    }
    folders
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
