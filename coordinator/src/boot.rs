//! Waits for what a booting machine may provide late: host names, mounted file systems and certificates.
//!
//! A node that starts too early neither exits nor begins without its data. It waits, and raises a condition (a lasting
//! problem that a program reports about itself) that says what it is waiting for.
//!
//! This module also finds host names that resolve only to loopback addresses, for `--check-config` and `--check-peers`.

use api::condition::Program;
use api::name::is_loopback;
use coordinator_config::{Config, Grade, Remark};
use coordinator_node::raft::data_dir::{VOLUMES, own_files};
use futures_util::future::join_all;
use program::condition::{self, Reason};
use program::proc_files::{read_table, unescaped_path};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a waiting node sleeps before it checks again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `--check-config` waits for a name to be resolved.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);

/// Runs `start`, and meanwhile publishes the node's conditions on its host.
///
/// This is for the part of a start in which the node has no port yet, so that nobody can ask it.
pub async fn showing_conditions<T>(node_id: &str, start: impl Future<Output = T>) -> T {
    let mut start = std::pin::pin!(start);
    let mut notice = condition::notice::Notice::default();

    loop {
        if let Ok(outcome) = tokio::time::timeout(POLL_INTERVAL, &mut start).await {
            return outcome;
        }
        if let Err(error) = notice.show(condition::statement(Program::Node, node_id)) {
            tracing::debug!(%error, "can't show this node's conditions to its host");
        }
    }
}

/// Waits for the files that the config names, and for the file systems of the data directory.
pub async fn wait_for_files(config: &Config) {
    client::files::wait_for(config.needed_files()).await;

    let unmounted = Reason::WaitingForVolume.about("");
    while let Some(point) =
        awaited_mount(&config.data_dir, &read_table("/etc/fstab"), &read_table("/proc/self/mounts"))
    {
        let mount = format!("sudo mount {}", program::shell_word(&point.to_string_lossy()));
        let point = point.display();
        let folder = config.data_dir.display();
        let message = format!(
            "waiting for {point} to be mounted: /etc/fstab lists it, and `data_dir` {folder} is there, or a part of it"
        );
        let remedy =
            format!("Mount the volume with `{mount}` on the node's host. The node then starts by itself.");
        unmounted.raise(message, remedy);

        tokio::time::sleep(POLL_INTERVAL).await;
    }
    unmounted.clear();
}

/// Returns the mount point that the node has to wait for, if there is one.
///
/// `fstab` and `mounts` are the texts of `/etc/fstab` and `/proc/self/mounts`. A node waits only where its data is
/// missing. If it has data below an unmounted mount point, it runs without that file system on purpose.
fn awaited_mount(data_dir: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let data_dir = std::path::absolute(data_dir).ok()?;
    let data_dir_mount = not_mounted(&data_dir, fstab, mounts);
    if data_dir_mount.is_some() && matches!(data_dir.join("identity.json").try_exists(), Ok(false)) {
        return data_dir_mount;
    }

    // The log and the snapshots may each have a volume of their own, which is mounted or linked into the directory.
    for name in VOLUMES {
        let folder = data_dir.join(name);
        let is_empty = own_files(&folder).is_ok_and(|files| files.is_empty());
        if !is_empty {
            continue;
        }

        let resolved = match folder.read_link() {
            Ok(target) => data_dir.join(target),
            Err(_) => folder,
        };
        let volume_mount = not_mounted(&resolved, fstab, mounts);
        if volume_mount.is_some() && volume_mount != data_dir_mount {
            return volume_mount;
        }
    }
    None
}

/// Returns the mount point in `fstab` that contains `folder`, if nothing is mounted there.
fn not_mounted(folder: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    // All of these are ancestors of `folder`, so the greatest is the nearest.
    let nearest = mount_points(fstab).into_iter().filter(|point| folder.starts_with(point)).max()?;
    if nearest == Path::new("/") || mount_points(mounts).contains(&nearest) {
        return None;
    }
    Some(nearest)
}

/// Returns the mount points in a table that has the format of `/etc/fstab`.
fn mount_points(table: &str) -> Vec<PathBuf> {
    table
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(unescaped_path)
        .collect()
}

/// Raises a condition until the host name that this node advertises can be resolved.
pub async fn watch_own_name(config: &Config) {
    let unresolved = Reason::NameUnresolved.about(&config.node_id);
    while let Err(why) = lookup(&config.host).await {
        unresolved.raise(
            format!("can't resolve `host` {} yet: {why}", config.host),
            "Check DNS or /etc/hosts. The other nodes must be able to resolve this name.",
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    unresolved.clear();
}

/// Returns a remark for each host name in the config that resolves only to loopback addresses.
pub async fn loopback_answers(config: &Config) -> Vec<Remark> {
    if !config.enable_redundancy {
        return Vec::new();
    }

    // Each name is paired with the config key that it comes from.
    let mut names = vec![("host", config.host.as_str())];
    if let Some(listen) = &config.listen {
        names.push(("listen", listen.as_str()));
    }
    let own_address = config.address();
    for peer in &config.peers {
        let is_this_node = peer.id.as_ref() == Some(&config.node_id) || peer.address() == own_address;
        // A peer's loopback address is a mistake only if it leads back to this node, which is so if this node listens
        // on all addresses at the peer's port. Otherwise it may lead to another node on the same machine.
        let listens_there = config.bind_host().is_none() && peer.port == config.port;
        if !is_this_node && listens_there {
            names.push(("peers", peer.host.as_str()));
        }
    }

    // A name such as `localhost` is evidently meant to be a loopback address.
    names.retain(|(_, name)| !is_loopback(name));
    let lookups = names.into_iter().map(|(key, name)| loopback_remark(key, name));
    join_all(lookups).await.into_iter().flatten().collect()
}

/// Resolves `name`, which stands under `key` in the config, and returns a remark if it has only loopback addresses.
async fn loopback_remark(key: &str, name: &str) -> Option<Remark> {
    let addresses = tokio::time::timeout(LOOKUP_LIMIT, lookup(name)).await.ok()?.ok()?;
    let answer = loopback_answer(&addresses)?;

    let (grade, text) = match key {
        "host" => (Grade::Note, format!("{name} {answer}: {OWN_NAME}")),
        "listen" => (Grade::Warning, format!("{name} {answer}: no other node can connect to this one")),
        _ => (Grade::Warning, format!("{name} {answer}: {PEERS_NAME}")),
    };
    Some(Remark { grade, key: key.to_owned(), text })
}

/// The explanation that is shown when this node's own name resolves to a loopback address.
pub const OWN_NAME: &str = "usual, and harmless as long as the other nodes get another address for this name";
/// The explanation that is shown when a peer's name resolves to a loopback address.
pub const PEERS_NAME: &str = "this node would connect to itself; correct /etc/hosts or DNS on this machine";

/// Describes the addresses that a name resolves to, if all of them are loopback addresses.
pub fn loopback_answer(addresses: &[String]) -> Option<String> {
    if addresses.is_empty() || !addresses.iter().all(|address| is_loopback(address)) {
        return None;
    }
    Some(format!("resolves to {} on this machine, a loopback address", addresses.join(", ")))
}

/// Resolves a host name to its IP addresses. Consecutive duplicates are removed.
pub async fn lookup(host: &str) -> Result<Vec<String>, String> {
    let found = tokio::net::lookup_host((host, 0)).await.map_err(|e| e.to_string())?;
    let mut addresses: Vec<String> = found.map(|address| address.ip().to_string()).collect();
    addresses.dedup();
    if addresses.is_empty() { Err("the name has no address".into()) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_file_system_that_is_listed_and_not_mounted_is_waited_for() {
        let fstab = "# /data/off\n/dev/sda1 / ext4\nUUID=1 /data ext4 nofail\n/dev/b /data/my\\040disk xfs\nnone none swap\n";
        let of = |folder: &str, mounts: &str| not_mounted(Path::new(folder), fstab, mounts);
        let root = "/dev/sda1 / ext4 rw\n";
        assert_eq!(of("/data/node1", root), Some("/data".into()));
        assert_eq!(of("/data/node1", "/dev/sda1 / ext4 rw\n/dev/sdb /data ext4 rw\n"), None);
        assert_eq!(of("/data/my disk/node1", "/dev/sdb /data ext4 rw\n"), Some("/data/my disk".into()));
        assert_eq!(of("/database/node1", root), None);
        assert_eq!(not_mounted(Path::new("/data"), "", ""), None);
    }

    #[test]
    fn the_volume_of_the_log_is_waited_for() {
        let data = tempfile::tempdir().unwrap();
        let raft = data.path().join("raft");
        std::fs::write(data.path().join("identity.json"), "{}").unwrap();
        let line = format!("/dev/b {} xfs\n", raft.display().to_string().replace(' ', "\\040"));
        assert_eq!(awaited_mount(data.path(), &line, ""), Some(raft.clone()));
        assert_eq!(awaited_mount(data.path(), &line, &line), None);
        std::os::unix::fs::symlink("/absent-disk/raft", &raft).unwrap();
        assert_eq!(awaited_mount(data.path(), "/dev/b /absent-disk xfs\n", ""), Some("/absent-disk".into()));
    }

    #[tokio::test]
    async fn names_that_lead_to_this_machine_are_named() {
        // The machine's own list of hosts has this one; how it is written does not give it away.
        let config = |host: &str| -> Config {
            serde_json::from_value(json!({"node_id": "n1", "host": "127.0.0.1", "data_dir": "/d",
                "peers": [{"id": "n2", "host": host}]}))
            .unwrap()
        };
        assert_eq!(loopback_answers(&config("localhost")).await, [], "it is written as what it is");
        assert_eq!(loopback_answers(&config("no-such-host.invalid")).await, []);
        let answer = |addresses: &[&str]| {
            loopback_answer(&addresses.iter().map(|address| (*address).to_owned()).collect::<Vec<_>>())
        };
        assert!(answer(&["127.0.1.1"]).unwrap().contains("127.0.1.1"));
        assert_eq!((answer(&["127.0.1.1", "10.0.0.1"]), answer(&[])), (None, None));
    }
}
