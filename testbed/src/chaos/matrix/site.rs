//! The cluster of one trial: three nodes and a recovery daemon with the operator guide's configs, and a monitor.
//! Only hosts, ports and paths differ from the guide.

use crate::binaries::Binaries;
use crate::chaos::faults::{Injector, SmallDisk, start_coordinator};
use crate::history::{self, Profile, Workload};
use crate::layout::{NodePlace, write_json};
use crate::ports::Ports;
use crate::process::{self, ChildProcess, Lifetime};
use crate::{Error, wait};
use api::cluster::{Role, StateChecksum, Status};
use client::Repeat;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

const NODE_CONFIG: &str = include_str!("../../../tests/guide/json/node1_config.json");
const RECOVERY_CONFIG: &str = include_str!("../../../tests/guide/json/recovery_config.json");
/// How long a start or an operator's command may take.
const LIMIT: Duration = Duration::from_secs(60);
/// Finished builds that fit in 1 MiB of a node's disk, with their log entries and a copy in quarantine.
const TASKS_PER_MB: u64 = 100;

/// Its processes and mounts end when it is dropped; its logs stay.
pub struct Site {
    pub injector: Injector,
    pub http: reqwest::Client,
    /// `host:port` of the monitor, and of the daemon if one runs.
    pub monitor: String,
    pub daemon: Option<String>,
    /// The finished tasks that the cluster was filled with.
    pub history: Option<Workload>,
    folder: PathBuf,
    programs: Vec<ChildProcess>,
    _disks: Vec<SmallDisk>,
    _storage: TempDir,
    ports: Ports,
}

impl Site {
    /// Starts the nodes, some of them on small disks, and fills them with finished builds. node-1 leads.
    pub async fn start(folder: &Path, small_disks: &[usize], history_tasks: u64) -> Result<Site, Error> {
        let ports = Ports::take(9)?;
        let port = ports.as_slice();
        let history_mb = history_tasks / TASKS_PER_MB;
        let storage = storage(folder, 3 * history_mb)?;
        let (mut places, mut disks) = (Vec::new(), Vec::new());
        for node in 0..3 {
            let disk = storage.path().join(format!("disk-{}", node + 1));
            let created =
                std::fs::create_dir_all(&disk).and_then(|()| std::fs::create_dir_all(folder.join("logs")));
            created.map_err(Error::io(format!("create folders in {}", folder.display())))?;
            if small_disks.contains(&node) {
                disks.push(SmallDisk::mount(&disk, history_mb)?);
            }
            let place = NodePlace {
                data_dir: disk.join("data"),
                ..NodePlace::new(folder, node, port[node], port[3 + node])
            };
            let mut config = parse(NODE_CONFIG)?;
            locate(&mut config, &place);
            config["node_id"] = json!(place.id);
            config["db_path"] = json!(place.data_dir.join("coordinator.duckdb"));
            config["prometheus_port"] = json!(place.prometheus_port);
            write_json(&place.config, &config)?;
            places.push(place);
        }
        let site = Site {
            injector: Injector::between(places).await?,
            http: wait::http(),
            monitor: format!("127.0.0.1:{}", port[6]),
            daemon: None,
            history: (history_tasks > 0)
                .then_some(Workload { profile: Profile::Builds, tasks: history_tasks }),
            folder: folder.to_owned(),
            programs: Vec::new(),
            _disks: disks,
            _storage: storage,
            ports,
        };
        site.start_dead_nodes()?;
        wait::until("the nodes to serve", LIMIT, || site.is_whole()).await?;
        if let Some(workload) = site.history {
            history::age(&site.injector.client, workload).await?;
        }
        site.elect_first_node().await?;
        Ok(site)
    }

    pub fn places(&self) -> &[NodePlace] {
        &self.injector.places
    }

    pub fn start_dead_nodes(&self) -> Result<(), Error> {
        let is_dead =
            |place: &&NodePlace| process::coordinators_with_config(&place.id, &place.config).is_empty();
        self.places().iter().filter(is_dead).try_for_each(start_coordinator)
    }

    /// Starts the daemon, and waits until it has learned how the nodes are started.
    pub async fn start_daemon(&mut self) -> Result<(), Error> {
        let mut config = parse(RECOVERY_CONFIG)?;
        for (node, place) in self.places().iter().enumerate() {
            locate(&mut config["nodes"][node], place);
        }
        config["recovery_dir"] = json!(self.folder.join("recovery"));
        let file = self.folder.join("recovery_config.json");
        write_json(&file, &config)?;
        let (file, address) = (file.display().to_string(), format!("127.0.0.1:{}", self.ports.as_slice()[7]));
        let arguments = ["--config", &file, "--interval", "30", "--daemon", "--listen", &address];
        self.spawn("recovery", &arguments.map(str::to_owned))?;
        self.daemon = Some(address);
        wait::until("the daemon to know how the nodes start", LIMIT, || async {
            let known = self.folder.join("recovery/starts").read_dir().map_or(0, Iterator::count);
            if known >= 3 { Ok(()) } else { Err(format!("{known} of 3")) }
        })
        .await
    }

    /// Starts a worker and keeps its only slot busy. The client's tasks then wait, which costs nothing and is no fault.
    pub async fn start_worker(&mut self) -> Result<(), Error> {
        let task = json!({"type": "command", "config": {"command": "sleep 600"}, "timeout_seconds": 600});
        let submitted = self.injector.client.post_keyed::<_, Value>("/api/tasks", &task, "long").await;
        submitted.map_err(Error::client("submit a task"))?;
        let arguments =
            ["worker", "--slots=1", "--labels=pool=busy", "--coordinators", &self.home_addresses().join(",")];
        self.spawn("holdfast", &arguments.map(str::to_owned))
    }

    /// The nodes that no variant puts into another cluster.
    pub fn home_addresses(&self) -> Vec<String> {
        [0, 2].map(|node| self.places()[node].address()).to_vec()
    }

    pub fn start_monitor(&mut self) -> Result<(), Error> {
        let mut arguments =
            ["--interval", "1", "--listen", &self.monitor, "--nodes"].map(str::to_owned).to_vec();
        arguments.extend(self.places().iter().map(NodePlace::address));
        arguments.extend(self.daemon.iter().map(|address| format!("--recovery=http://{address}")));
        self.spawn("monitor", &arguments)
    }

    fn spawn(&mut self, name: &'static str, arguments: &[String]) -> Result<(), Error> {
        let (program, log) = (Binaries::find()?.path(name)?, self.folder.join(format!("logs/{name}.log")));
        // Linux shares the CPU out by session: in ours, it would take time from the link proxies.
        self.programs.push(ChildProcess::spawn(name, &program, arguments, &log, Lifetime::OwnSession)?);
        Ok(())
    }

    pub async fn elect_first_node(&self) -> Result<(), Error> {
        wait::until("node-1 to lead", LIMIT, || async {
            let status: Status = wait::get(&self.http, &self.places()[0].url("/api/status")).await?;
            if status.role == Role::Leader {
                return Ok(());
            }
            let order = json!({"to": status.node_id});
            let moved = self.injector.client.post::<_, Value>("/api/cluster/transfer", &order, Repeat::Never);
            Err(format!("{:?}", moved.await))
        })
        .await
    }

    /// All nodes are ready voters of one cluster, and none is under containment.
    pub async fn is_whole(&self) -> Result<(), String> {
        let mut cluster_id = None;
        for place in self.places() {
            wait::answers(&self.http, &place.url("/api/health/ready")).await?;
            let status: Status = wait::get(&self.http, &place.url("/api/status")).await?;
            let is_member = *cluster_id.get_or_insert(status.cluster_id.clone()) == status.cluster_id;
            let votes = matches!(status.role, Role::Leader | Role::Follower);
            if !is_member || !votes || status.voters.len() != 3 || !status.learners.is_empty() {
                return Err(format!("{} is {} among {:?}", place.id, status.role, status.voters));
            }
        }
        for place in self.places() {
            let report: Value = wait::get(&self.http, &place.url("/api/report")).await?;
            if !report["service"]["containment"].is_null() {
                return Err(format!("{} is still under containment", place.id));
            }
            if !place.data_dir.join("raft").is_dir() {
                return Err(format!("{} has no log on its disk", place.id));
            }
        }
        Ok(())
    }

    /// All nodes are at one index, with one checksum and one log chain.
    pub async fn nodes_agree(&self) -> Result<(), String> {
        let mut all = Vec::new();
        for place in self.places() {
            let sums: StateChecksum = wait::get(&self.http, &place.url("/api/health/state_checksum")).await?;
            all.push((sums.applied_index, sums.checksum, sums.log_chain));
        }
        if all.windows(2).all(|pair| pair[0] == pair[1]) { Ok(()) } else { Err(format!("{all:?}")) }
    }

    /// The records of the daemon's audit.
    pub fn audit(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.folder.join("recovery/audit.jsonl")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Pastes a command into a shell. It must bring its addresses: the default ones lead to a closed port of ours.
    pub async fn paste(&self, command: &str) -> Result<(), Error> {
        if !command.starts_with("holdfast ") {
            return Err(Error::Setting(format!("`{command}` is not a holdfast command")));
        }
        let programs = Binaries::find()?.path("holdfast")?.with_file_name("");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let closed = format!("127.0.0.1:{}", self.ports.as_slice()[8]);
        let mut shell = tokio::process::Command::new("timeout");
        shell.arg(LIMIT.as_secs().to_string()).args(["sh", "-c", command]).env("PATH", path);
        shell.envs(
            ["HOLDFAST_COORDINATORS", "HOLDFAST_RECOVERY", "HOLDFAST_MONITOR"].map(|name| (name, &closed)),
        );
        let run =
            shell.stdin(std::process::Stdio::null()).output().await.map_err(Error::io("start a shell"))?;
        if run.status.success() {
            return Ok(());
        }
        let said = [run.stdout, run.stderr].concat();
        Err(Error::Setting(format!("`{command}`: {}: {}", run.status, String::from_utf8_lossy(&said).trim())))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // The daemon goes first, or it would start the nodes again.
        let programs: Vec<_> = self.programs.iter().map(|started| started.process.clone()).collect();
        let _ = process::end(&programs, Duration::ZERO);
        self.programs.iter_mut().for_each(ChildProcess::kill9);
        let nodes = self
            .places()
            .iter()
            .flat_map(|place| process::coordinators_with_config(&place.id, &place.config));
        if let Err(error) = process::end(&nodes.collect::<Vec<_>>(), Duration::ZERO) {
            eprintln!("{error}");
        }
    }
}

/// A folder for the data directories, in memory if there is room: the syncs of dozens of nodes on one disk
/// would be a fault in themselves.
fn storage(otherwise: &Path, history_mb: u64) -> Result<TempDir, Error> {
    let memory = Path::new("/dev/shm");
    let has_room = rustix::fs::statvfs(memory)
        .is_ok_and(|space| space.f_bavail * space.f_frsize > (2_048 + history_mb) << 20);
    TempDir::with_prefix_in("holdfast-", if has_room { memory } else { otherwise })
        .map_err(Error::io("create a temporary folder"))
}

fn parse(config: &str) -> Result<Value, Error> {
    serde_json::from_str(config).map_err(|e| Error::Setting(format!("a config of the guide is invalid: {e}")))
}

fn locate(node: &mut Value, place: &NodePlace) {
    node["host"] = json!("127.0.0.1");
    node["port"] = json!(place.port);
    node["data_dir"] = json!(place.data_dir);
}
