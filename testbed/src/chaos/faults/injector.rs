//! Injects faults into three running coordinators, and lifts them.

use super::damage::{Damage, newest_log};
use super::limits::{self, CpuQuota};
use crate::binaries::Binaries;
use crate::chaos::memory;
use crate::chaos::threads::HeldThread;
use crate::layout::NodePlace;
use crate::links::{Links, State};
use crate::process::{self, ChildProcess, Lifetime, ProcessRef};
use crate::{Error, wait};
use api::cluster::{PartHealth, Role, Status};
use api::history::HistoryStatus;
use client::{Client, Repeat};
use rand::RngExt;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

/// How long one step of an injection may take.
const LIMIT: Duration = Duration::from_secs(60);
/// Elections in a minute that are one too many.
const ELECTIONS: usize = 4;
/// A disturber is away for two election timeouts, then back for a while.
const AWAY: Duration = Duration::from_millis(600);
const BACK: Duration = Duration::from_millis(1_100);
/// The lowest `max_memory_mb` that a config may have.
const MEMORY_LIMIT_MB: u64 = 64;
const CONNECTION_LIMIT: usize = 100;
const TASK_LIMIT: usize = 500;
/// The key that makes a config invalid.
pub const INVALID_KEY: &str = "max_batch_size";

/// What is done to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Injection {
    Kill,
    /// The same while it writes a snapshot.
    KillInSnapshot,
    /// The same after its config has become invalid.
    KillWithInvalidConfig,
    /// The next write of its log fails, because its files may not grow.
    FailWrite,
    Pause,
    /// SIGSTOP and SIGCONT in turn.
    Stutter,
    /// One of its threads is held.
    HoldThread(&'static str),
    /// Each sync of its log takes this many milliseconds longer.
    SlowSyncs(u64),
    /// It and the next node don't hear each other.
    CutOneLink,
    /// It hears no node, and no node hears it.
    CutOff,
    /// What it sends to the next node does not arrive.
    CutOneWay,
    /// Its links are cut and restored in turn.
    Flap,
    /// Its links take this many milliseconds longer in each direction.
    SlowLinks(u64),
    /// Its soft limit of descriptors is close.
    FewDescriptors,
    /// Its hard limit is, too.
    FewDescriptorsForGood,
    /// Its `max_memory_mb` is below what it uses.
    LittleMemory,
    /// It gets half of the CPU time that it used.
    LittleCpu,
    /// Idle clients hold all of its connections.
    Crowd,
    /// Another program keeps its disk full.
    FullDisk,
    /// Another program takes every inode of its disk.
    NoInodes,
    /// No file can be created in its data directory.
    ReadOnlyDisk,
    /// The cluster holds as many tasks as the setting of this name allows.
    TaskLimit(&'static str),
    /// The cluster is in maintenance mode.
    Maintenance,
    /// Whichever node leads is paused until another is elected, several times.
    PauseLeaders,
    /// Whichever node leads is cut off until another is elected, several times.
    CutLeaders,
    /// Its database's file is damaged, twice.
    Database(Damage),
    /// A record in its memory changes.
    ChangedRecord,
    /// Its log's newest file is damaged.
    Log(Damage),
    /// Its data directory is deleted.
    RemoveData,
    /// Its data directory is renamed.
    MoveData,
    /// It loses its disk and founds its own cluster.
    FoundAnother,
    /// The same, and that cluster accepts a task.
    FoundAnotherAndWrite,
    /// A backup is restored on it.
    RestoreOne,
}

impl Injection {
    /// True if the node's data directory must be on a [`super::SmallDisk`].
    pub fn needs_small_disk(self) -> bool {
        matches!(self, Injection::FullDisk | Injection::NoInodes | Injection::ReadOnlyDisk)
    }

    /// True if it mounts a file system or creates a control group.
    pub fn needs_root(self) -> bool {
        self.needs_small_disk() || self == Injection::LittleCpu
    }

    /// True if the node ends up in another cluster.
    pub fn splits(self) -> bool {
        matches!(self, Injection::FoundAnother | Injection::FoundAnotherAndWrite | Injection::RestoreOne)
    }
}

/// Three coordinators with a proxy on each link between them.
pub struct Injector {
    pub places: Vec<NodePlace>,
    /// A client that follows their leader.
    pub client: Client,
    http: reqwest::Client,
    links: Arc<Links>,
    /// By node: whatever keeps a fault up until it is dropped.
    guards: Mutex<Vec<(usize, Box<dyn Send>)>>,
}

impl Injector {
    /// Starts the proxies and names them in the nodes' configs, for their next start.
    pub async fn between(places: Vec<NodePlace>) -> Result<Injector, Error> {
        let ports: Vec<u16> = places.iter().map(|place| place.port).collect();
        let links = Arc::new(Links::to(&ports).await?);
        for (from, place) in places.iter().enumerate() {
            let others = (0..places.len()).filter(|to| *to != from);
            let peer =
                |to: usize| json!({"id": places[to].id, "host": "127.0.0.1", "port": links.port(from, to)});
            edit(&place.config, |config| config["peers"] = others.map(peer).collect())?;
        }
        let client =
            Client::new(places.iter().map(NodePlace::address)).map_err(Error::client("make a client"))?;
        Ok(Injector { places, client, http: wait::http(), links, guards: Mutex::default() })
    }

    /// Submits the tasks without which a new cluster would stay below the limit that `way` sets.
    pub async fn preload(&self, way: Injection, node: usize) -> Result<(), Error> {
        if let Injection::TaskLimit(_) = way {
            for number in 0..TASK_LIMIT {
                let (task, key) = (json!({"type": "noop"}), format!("preload-{number}"));
                self.client
                    .post_keyed::<_, Value>("/api/tasks", &task, &key)
                    .await
                    .map_err(Error::client("submit a task"))?;
            }
        } else if way == Injection::LittleMemory {
            let process = process_of(&self.places[node])?;
            while limits::resident_mb(&process)? < MEMORY_LIMIT_MB * 3 / 2 {
                let config = json!({"command": format!("echo {}", "x".repeat(50_000))});
                self.post("/api/tasks", json!({"type": "command", "config": config})).await?;
            }
        }
        Ok(())
    }

    /// Injects a fault into the node of this index, and returns when it began.
    pub async fn inject(&self, way: Injection, node: usize) -> Result<Instant, Error> {
        let (place, next) = (&self.places[node], (node + 1) % self.places.len());
        let process = process_of(place)?;
        match way {
            Injection::Kill => _ = process.signal(Signal::KILL),
            Injection::KillInSnapshot => {
                tokio::spawn(self.http.post(place.url("/api/admin/snapshot")).json(&json!({})).send());
                sleep(Duration::from_millis(rand::rng().random_range(0..30))).await;
                process.signal(Signal::KILL);
            }
            Injection::KillWithInvalidConfig => {
                set_key(place, INVALID_KEY, Some(json!("many")))?;
                process.signal(Signal::KILL);
            }
            Injection::FailWrite => limits::forbid_writes(&process)?,
            Injection::Pause => _ = process.signal(Signal::STOP),
            Injection::Stutter => {
                self.alternate(node, [Signal::STOP, Signal::CONT], move |s| _ = process.signal(s))
            }
            Injection::HoldThread(name) => self.keep(node, HeldThread::of(&process, name)?),
            Injection::SlowSyncs(ms) => {
                self.keep(node, HeldThread::in_syncs(&process, "log-writer", Duration::from_millis(ms))?);
            }
            Injection::CutOneLink => self.links.set(node, next, State::Cut),
            Injection::CutOff => self.links.set_node(node, State::Cut),
            Injection::CutOneWay => self.links.set_way(node, next, State::Cut),
            Injection::Flap => {
                let links = self.links.clone();
                self.alternate(node, [State::Cut, State::Open], move |state| links.set_node(node, state));
            }
            Injection::SlowLinks(ms) => self.links.set_node(node, State::Long(Duration::from_millis(ms))),
            Injection::FewDescriptors => limits::limit_descriptors(&process, false).await?,
            Injection::FewDescriptorsForGood => limits::limit_descriptors(&process, true).await?,
            Injection::LittleMemory => reload(place, "max_memory_mb", Some(json!(MEMORY_LIMIT_MB)))?,
            Injection::LittleCpu => self.keep(node, CpuQuota::halve(&process).await?),
            Injection::Crowd => {
                self.keep(node, limits::crowd(place, CONNECTION_LIMIT).await?);
                reload(place, "max_concurrent_connections", Some(json!(CONNECTION_LIMIT)))?;
            }
            Injection::FullDisk => self.keep(node, limits::keep_full(&place.data_dir, 1 << 20)?),
            Injection::NoInodes => self.keep(node, limits::keep_full(&place.data_dir, 0)?),
            Injection::ReadOnlyDisk => limits::set_immutable(&place.data_dir, true)?,
            Injection::TaskLimit(setting) => self.post("/api/settings", json!({setting: TASK_LIMIT})).await?,
            Injection::Maintenance => self.post("/api/maintenance/enable", json!({})).await?,
            Injection::PauseLeaders => self.depose_leaders(Injection::Pause).await?,
            Injection::CutLeaders => self.depose_leaders(Injection::CutOff).await?,
            Injection::Database(how) => {
                let rebuilds = self.damage_database(place, how, None).await?;
                self.damage_database(place, how, Some(rebuilds)).await?;
            }
            Injection::Log(how) => {
                how.does(&newest_log(&place.data_dir.join("raft"))?)?;
                self.verify(place);
            }
            Injection::ChangedRecord => {
                self.change_a_record(place).await?;
                self.verify(place);
            }
            Injection::RemoveData => remove(&place.data_dir).await?,
            Injection::MoveData => move_aside(&place.data_dir)?,
            Injection::FoundAnother => self.found_another(node, false).await?,
            Injection::FoundAnotherAndWrite => self.found_another(node, true).await?,
            Injection::RestoreOne => self.restore_one(place).await?,
        }
        Ok(Instant::now())
    }

    /// Ends a cause outside Holdfast. It repairs nothing.
    pub async fn lift(&self, way: Injection, node: usize) -> Result<(), Error> {
        let place = &self.places[node];
        self.guards.lock().unwrap_or_else(PoisonError::into_inner).retain(|(of, _)| *of != node);
        match way {
            Injection::KillWithInvalidConfig => set_key(place, INVALID_KEY, None)?,
            Injection::Pause | Injection::Stutter => {
                _ = process_of(place).map(|process| process.signal(Signal::CONT))
            }
            Injection::CutOneLink
            | Injection::CutOff
            | Injection::CutOneWay
            | Injection::Flap
            | Injection::SlowLinks(_) => {
                self.links.set_node(node, State::Open);
            }
            Injection::FewDescriptors => limits::restore_descriptors(&process_of(place)?)?,
            Injection::LittleMemory => reload(place, "max_memory_mb", None)?,
            Injection::FullDisk | Injection::NoInodes => limits::free_space(&place.data_dir)?,
            Injection::ReadOnlyDisk => limits::set_immutable(&place.data_dir, false)?,
            Injection::Maintenance => self.post("/api/maintenance/disable", json!({})).await?,
            _ => {}
        }
        Ok(())
    }

    async fn post(&self, path: &str, body: Value) -> Result<(), Error> {
        let answer = self.client.post::<_, Value>(path, &body, Repeat::Idempotent).await;
        answer.map(drop).map_err(Error::client(format!("POST {path}")))
    }

    fn keep(&self, node: usize, guard: impl Send + 'static) {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner).push((node, Box::new(guard)));
    }

    fn alternate<T: Copy + Send + 'static>(
        &self,
        node: usize,
        [away, back]: [T; 2],
        set: impl Fn(T) + Send + 'static,
    ) {
        let task = tokio::spawn(async move {
            loop {
                set(away);
                sleep(AWAY).await;
                set(back);
                sleep(BACK).await;
            }
        });
        self.keep(node, AbortOnDropHandle::new(task));
    }

    /// Hurts one leader after another, each until its successor is elected.
    async fn depose_leaders(&self, way: Injection) -> Result<(), Error> {
        for _ in 0..ELECTIONS {
            let (old, term) = self.leads_after(0, "").await?;
            let node = self.places.iter().position(|place| place.id == old).unwrap_or_default();
            Box::pin(self.inject(way, node)).await?;
            let elected = self.leads_after(term, &old).await;
            self.lift(way, node).await?;
            elected?;
        }
        Ok(())
    }

    /// A node loses its data and is told that it is alone. Its links are cut meanwhile, or its peers would tell it better.
    async fn found_another(&self, node: usize, write: bool) -> Result<(), Error> {
        let place = &self.places[node];
        self.put_aside(place)?;
        set_key(place, "enable_redundancy", Some(json!(false)))?;
        set_key(place, "peers", Some(json!([])))?;
        self.links.set_node(node, State::Cut);
        start_coordinator(place)?;
        let founded = wait::until("the node to found a cluster", LIMIT, || async {
            let status: Status = wait::get(&self.http, &place.url("/api/status")).await?;
            if status.role != Role::Leader || status.voters.len() != 1 {
                return Err(format!("it is {} among {:?}", status.role, status.voters));
            }
            if write {
                let sent =
                    self.http.post(place.url("/api/tasks")).json(&json!({"type": "noop"})).send().await;
                sent.and_then(reqwest::Response::error_for_status).map_err(|e| e.to_string())?;
            }
            Ok(())
        });
        let founded = founded.await;
        self.links.set_node(node, State::Open);
        founded
    }

    /// What an operator would check first. Its answer is not awaited: a node that finds damage reports it
    /// elsewhere, and may break the connection.
    fn verify(&self, place: &NodePlace) {
        tokio::spawn(self.verify_order(place).send());
    }

    fn verify_order(&self, place: &NodePlace) -> reqwest::RequestBuilder {
        self.http.post(place.url("/api/admin/verify")).timeout(LIMIT).json(&json!({}))
    }

    /// Damages the database under the process, once the node has rebuilt it more than `earlier` times, and returns
    /// that count. The first repair may end before it is observed twice; before the next, the node pauses.
    async fn damage_database(
        &self,
        place: &NodePlace,
        how: Damage,
        earlier: Option<usize>,
    ) -> Result<usize, Error> {
        let file = place.data_dir.join("coordinator.duckdb");
        let url = place.url("/api/health/db");
        let found = wait::until("the database to be there and sound", LIMIT, || async {
            // A new file proves no repair: the check that finds a deletion creates an empty one.
            let log = std::fs::read_to_string(&place.log_file).map_err(|e| e.to_string())?;
            let rebuilds = log.matches("the database was rebuilt from memory").count();
            let health: PartHealth = wait::get(&self.http, &url).await?;

            // While a rebuilt database is being filled, a check waits, and the trial could end before it has run.
            let is_sound = health.healthy && HistoryStatus::of(&health).is_whole();
            match is_sound && Some(rebuilds) > earlier {
                true => Ok(rebuilds),
                false => Err(format!("{:?}", health.details)),
            }
        });
        let rebuilds = found.await?;
        how.does(&file)?;

        // The check begins with a checkpoint, which may write all damaged blocks of so small a file anew. There is no
        // fault then, so the file is damaged once more. The trial's times count from the first attempt.
        let [check, second_check] = [self.verify_order(place), self.verify_order(place)];
        tokio::spawn(async move {
            let answer: Value = check.send().await.ok()?.json().await.ok()?;
            if answer["sound"] == true {
                how.does(&file).ok()?;
                second_check.send().await.ok()?;
            }
            Some(())
        });
        Ok(rebuilds)
    }

    /// A waiting task's command becomes another in this node's memory.
    async fn change_a_record(&self, place: &NodePlace) -> Result<(), Error> {
        let client = &self.client;
        let word = format!("{:016x}", rand::random::<u64>());
        let id = format!("diverges-{word}");
        let task = json!({
            "task_id": id,
            "type": "command",
            "config": {"command": format!("echo {word}")},
            // No worker with a free slot has this label.
            "requirements": {"labels": {"pool": "busy"}},
        });
        let submitted = client.post::<_, Value>("/api/tasks", &task, Repeat::Never).await;
        submitted.map_err(Error::client("submit a task"))?;
        let url = place.url(&format!("/api/tasks/{id}?consistency=local"));
        wait::until("the node to have the task", LIMIT, || wait::answers(&self.http, &url)).await?;
        let process = process_of(place)?;
        let (from, to) = (format!("echo {word}"), format!("ECHO {word}"));
        match memory::replace(&process, from.as_bytes(), to.as_bytes())? {
            0 => Err(Error::Setting(format!("{} does not hold the task in its memory", place.id))),
            _ => Ok(()),
        }
    }

    /// Stops a node and puts what it has aside.
    fn put_aside(&self, place: &NodePlace) -> Result<(), Error> {
        process::end(&[process_of(place)?], LIMIT)?;
        move_aside(&place.data_dir)
    }

    /// A backup of the cluster takes the place of what a node has.
    async fn restore_one(&self, place: &NodePlace) -> Result<(), Error> {
        let (program, backup) =
            (Binaries::find()?.path("coordinator")?, place.data_dir.with_extension("tar"));
        let _ = std::fs::remove_file(&backup);
        let mut back_up = Command::new(&program);
        back_up.args(["backup", "--coordinators", &self.client.addresses().join(","), "--out"]).arg(&backup);
        process::run(&mut back_up).map_err(Error::Setting)?;
        self.put_aside(place)?;
        let mut restore = Command::new(&program);
        restore.args(["restore", "--backup"]).arg(&backup).arg("--config").arg(&place.config);
        process::run(&mut restore).map_err(Error::Setting)?;
        start_coordinator(place)?;
        let url = place.url("/api/status");
        // A node answers before it has read its data, and names no cluster until then.
        wait::until("the restored node to name its cluster", LIMIT, || async {
            let status: Status = wait::get(&self.http, &url).await?;
            status.cluster_id.map(drop).ok_or_else(|| format!("it is {}", status.role))
        })
        .await
    }

    /// Who leads the newest term that is after this one, and which that is. One that was overtaken may still think that
    /// it leads. `but` is not asked.
    async fn leads_after(&self, term: u64, but: &str) -> Result<(String, u64), Error> {
        let places = &self.places;
        wait::until("a leader to be elected", LIMIT, || async {
            let mut newest = None;
            for place in places.iter().filter(|place| place.id != but) {
                let status: Status = wait::get(&self.http, &place.url("/api/status")).await?;
                if status.role == Role::Leader
                    && status.term > newest.as_ref().map_or(term, |(_, term)| *term)
                {
                    newest = Some((place.id.clone(), status.term));
                }
            }
            newest.ok_or_else(|| format!("nobody leads a term after {term}"))
        })
        .await
    }
}

/// Starts a coordinator that is not running. Cleanup finds it by its config.
pub fn start_coordinator(place: &NodePlace) -> Result<(), Error> {
    let program = Binaries::find()?.path("coordinator")?;
    let arguments = ["--config".to_owned(), place.config.display().to_string()];
    ChildProcess::spawn(&place.id, &program, &arguments, &place.log_file, Lifetime::OwnSession)
        .map(ChildProcess::detach)
}

fn move_aside(data_dir: &Path) -> Result<(), Error> {
    std::fs::rename(data_dir, data_dir.with_extension("aside"))
        .map_err(Error::io("move a data directory aside"))
}

/// Deletes a data directory, in which the node may create files meanwhile.
async fn remove(data_dir: &Path) -> Result<(), Error> {
    let remove = || async { std::fs::remove_dir_all(data_dir).map_err(|e| e.to_string()) };
    wait::until("the data directory to be deleted", LIMIT, remove).await
}

fn process_of(place: &NodePlace) -> Result<ProcessRef, Error> {
    let running = process::coordinators_with_config(&place.id, &place.config).pop();
    running.ok_or_else(|| Error::Setting(format!("{} does not run", place.id)))
}

/// Sets or removes a key of a node's config.
fn set_key(place: &NodePlace, key: &str, value: Option<Value>) -> Result<(), Error> {
    edit(&place.config, |config| match value {
        Some(value) => config[key] = value,
        None => _ = config.as_object_mut().map(|keys| keys.remove(key)),
    })
}

/// The same, followed by SIGHUP. A node that is being restarted reads the file anyway.
fn reload(place: &NodePlace, key: &str, value: Option<Value>) -> Result<(), Error> {
    set_key(place, key, value)?;
    if let Ok(process) = process_of(place) {
        process.signal(Signal::HUP);
    }
    Ok(())
}

fn edit(path: &Path, change: impl FnOnce(&mut Value)) -> Result<(), Error> {
    let edited = std::fs::read(path).and_then(|text| {
        let mut config: Value = serde_json::from_slice(&text)?;
        change(&mut config);
        std::fs::write(path, format!("{config:#}\n"))
    });
    edited.map_err(Error::io(format!("change {}", path.display())))
}
