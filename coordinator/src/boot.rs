//! What a machine that boots provides late: names, mounted file systems, certificates.
//!
//! A node that starts early waits for them and says for what, instead of ending or of beginning without its data.

use api::condition::Program;
use api::name::is_loopback;
use coordinator_config::{Config, Grade, Remark};
use coordinator_node::raft::data_dir::{VOLUMES, own_files};
use futures_util::future::join_all;
use program::condition::{self, Reason};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Between two looks.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the check of a config waits for a resolver.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);

/// Runs the part of a start that comes before the port, and shows the node's conditions to its host meanwhile.
pub async fn showing_conditions<T>(node_id: &str, start: impl Future<Output = T>) -> T {
    let (mut start, mut notice) = (std::pin::pin!(start), condition::notice::Notice::default());
    loop {
        if let Ok(outcome) = tokio::time::timeout(PAUSE, &mut start).await {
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
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    while let Some(point) = awaited_mount(&config.data_dir, &read("/etc/fstab"), &read("/proc/self/mounts")) {
        let mount = format!("sudo mount {}", program::shell_word(&point.to_string_lossy()));
        let (point, folder) = (point.display(), config.data_dir.display());
        let message = format!(
            "waiting for {point} to be mounted: /etc/fstab lists it, and `data_dir` {folder} is there, or a part of it"
        );
        let remedy =
            format!("Mount the volume with `{mount}` on the node's host. The node then starts by itself.");
        unmounted.raise(message, remedy);
        tokio::time::sleep(PAUSE).await;
    }
    unmounted.clear();
}

/// The file system that a node without data waits for. One that has data there runs without it on purpose.
fn awaited_mount(data_dir: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let data_dir = std::path::absolute(data_dir).ok()?;
    let own = not_mounted(&data_dir, fstab, mounts);
    if own.is_some() && matches!(data_dir.join("identity.json").try_exists(), Ok(false)) {
        return own;
    }
    let empty = VOLUMES
        .iter()
        .map(|name| data_dir.join(name))
        .filter(|folder| own_files(folder).is_ok_and(|files| files.is_empty()));
    empty
        .map(|folder| folder.read_link().map_or(folder, |target| data_dir.join(target)))
        .filter_map(|folder| not_mounted(&folder, fstab, mounts))
        .find(|point| Some(point) != own.as_ref())
}

/// The mount point in fstab that `folder` is on, if nothing is mounted there.
fn not_mounted(folder: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let points = |table: &str| -> Vec<PathBuf> {
        let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
        lines.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ").into())).collect()
    };
    let nearest = points(fstab).into_iter().filter(|point| folder.starts_with(point)).max()?;
    (nearest != Path::new("/") && !points(mounts).contains(&nearest)).then_some(nearest)
}

/// Reports while the name that this node advertises can't be resolved.
pub async fn watch_own_name(config: &Config) {
    let unresolved = Reason::NameUnresolved.about(&config.node_id);
    while let Err(why) = lookup(&config.host).await {
        unresolved.raise(
            format!("can't resolve `host` {} yet: {why}", config.host),
            "Check DNS or /etc/hosts. The other nodes must be able to resolve this name.",
        );
        tokio::time::sleep(PAUSE).await;
    }
    unresolved.clear();
}

/// What the names in the config resolve to, if that is this machine alone.
pub async fn loopback_answers(config: &Config) -> Vec<Remark> {
    if !config.enable_redundancy {
        return Vec::new();
    }
    let own = config.address();
    // At another port, a loopback address may be a neighbour's.
    let is_same_port = |port: u16| config.bind_host().is_none() && port == config.port;
    let peers = config.peers.iter().filter(|peer| {
        peer.id.as_ref().is_none_or(|id| *id != config.node_id)
            && peer.address() != own
            && is_same_port(peer.port)
    });
    let names = [("host", Some(&config.host)), ("listen", config.listen.as_ref())];
    let names = names.into_iter().filter_map(|(key, name)| Some((key, name?)));
    let names = names.chain(peers.map(|peer| ("peers", &peer.host))).filter(|(_, name)| !is_loopback(name));
    let looked = names.map(|(key, name)| async move {
        let found = tokio::time::timeout(LOOKUP_LIMIT, lookup(name)).await.ok()?.ok()?;
        let answer = loopback_answer(&found)?;
        let (grade, text) = match key {
            "host" => (Grade::Note, format!("{name} {answer}: {OWN_NAME}")),
            "listen" => (Grade::Warning, format!("{name} {answer}: no other node can connect to this one")),
            _ => (Grade::Warning, format!("{name} {answer}: {PEERS_NAME}")),
        };
        Some(Remark { grade, key: key.to_owned(), text })
    });
    join_all(looked).await.into_iter().flatten().collect()
}

/// Why a loopback address for the own name does no harm here.
pub const OWN_NAME: &str = "usual, and harmless as long as the other nodes get another address for this name";
/// What a loopback address for a peer's name means.
pub const PEERS_NAME: &str = "this node would connect to itself; correct /etc/hosts or DNS on this machine";

/// Says so if a name leads to nothing but loopback addresses.
pub fn loopback_answer(addresses: &[String]) -> Option<String> {
    let all = !addresses.is_empty() && addresses.iter().all(|address| is_loopback(address));
    all.then(|| format!("resolves to {} on this machine, a loopback address", addresses.join(", ")))
}

/// The addresses of a name, each once.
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
