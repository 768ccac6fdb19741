//! Incidents on real processes: how each is made, and how its cause is taken away.

use super::Incident;
use crate::chaos::observed_cluster::{LIMIT, ObservedCluster};
use crate::process::{self, ChildProcess, Lifetime, ProcessRef};
use crate::{Error, wait};
use client::{Client, Repeat};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// How long a stuttering node runs, and how long it is paused.
const RUNS: Duration = Duration::from_millis(10);
const STANDS: Duration = Duration::from_millis(2_490);
/// Between the death of a node and that of the monitor.
const MONITOR_LATER: Duration = Duration::from_secs(60);
/// Between two kills of a node that is started again.
const KILL_EVERY: Duration = Duration::from_secs(45);
/// Between two tasks of an ordinary day.
const TASK_EVERY: Duration = Duration::from_secs(1);
/// Tasks of a second that two workers of four slots can't end: each takes 20 seconds.
const TOO_SOON: Duration = Duration::from_millis(1_250);
/// The small disk, and what is put on it.
const DISK_MB: u64 = 512;
const FULL_PERCENT: u64 = 88;

/// A cluster in which something happens. What was started for it ends with it.
pub struct Scene {
    pub cluster: ObservedCluster,
    client: Client,
    started: RefCell<Vec<ChildProcess>>,
    /// Killed processes that must be started again: their names and command lines.
    killed: RefCell<Vec<(String, Vec<String>)>>,
    disk: RefCell<Option<std::path::PathBuf>>,
    /// The config of node-2 before it was broken.
    valid_config: RefCell<Option<String>>,
    daemon: RefCell<Option<ChildProcess>>,
}

impl Scene {
    /// Starts a cluster, and prepares what the incident needs to be there before.
    pub async fn prepare(incident: Incident) -> Result<Scene, Error> {
        let cluster = ObservedCluster::start().await?;
        let client = cluster.whole.client()?;
        let scene = Scene {
            cluster,
            client,
            started: RefCell::default(),
            killed: RefCell::default(),
            disk: RefCell::default(),
            valid_config: RefCell::default(),
            daemon: RefCell::default(),
        };
        if matches!(incident.name, "disk-filling" | "disk-full") {
            scene.give_small_disk().await?;
        }
        Ok(scene)
    }

    /// Causes the incident. An ongoing one lasts until this is dropped.
    pub async fn happen(&self, incident: Incident) -> Result<(), Error> {
        match incident.name {
            "leader-dead" => {
                self.cluster.brake(true).await?;
                self.kill_coordinator(&self.cluster.leader().await?)
            }
            "leader-repaired" => self.kill_coordinator(&self.cluster.leader().await?),
            "no-workers" => {
                self.cluster.whole.record()?.workers.iter().for_each(|worker| self.kill(worker));
                self.submit_many(20, "true", json!({})).await
            }
            "missing-label" => self.submit_many(8, "true", json!({"gpu": "a100"})).await,
            "disk-filling" => self.fill_disk(),
            "disk-full" => self.overfill_disk().await,
            "invalid-config" => {
                self.break_config()?;
                self.kill_coordinator("node-2")
            }
            "all-dead" => {
                self.cluster.brake(true).await?;
                self.cluster.whole.places().iter().try_for_each(|place| self.kill_coordinator(&place.id))
            }
            "stuttering" => self.stutter().await,
            "monitor-dead" => {
                self.cluster.brake(true).await?;
                self.kill_coordinator(&self.follower().await?)?;
                tokio::time::sleep(MONITOR_LATER).await;
                self.cluster.whole.record()?.monitor.iter().for_each(|monitor| self.kill(monitor));
                Ok(())
            }
            "backlog" => self.submit_for_ever("sleep 20", TOO_SOON).await,
            "failing-worker" => {
                self.start_broken_worker()?;
                self.submit_for_ever("test -z \"$BROKEN\" && sleep 2", TASK_EVERY).await
            }
            "quorum-lost" => {
                self.cluster.brake(true).await?;
                ["node-1", "node-2"].into_iter().try_for_each(|node| self.kill_coordinator(node))
            }
            "crash-loop" => {
                let node = self.follower().await?;
                loop {
                    // It may not be back yet.
                    let _ = self.kill_coordinator(&node);
                    tokio::time::sleep(KILL_EVERY).await;
                }
            }
            other => Err(Error::Setting(format!("nobody knows how to make {other:?} happen"))),
        }
    }

    /// Takes the cause away; what an operator would do is done.
    pub async fn end(&self) -> Result<(), Error> {
        self.started.borrow_mut().iter_mut().for_each(ChildProcess::kill9);
        for node in self.cluster.whole.record()?.running_coordinators() {
            node.signal(Signal::CONT);
        }
        self.empty_disk();
        if let Some(config) = self.valid_config.take() {
            let place = &self.cluster.whole.places()[1];
            std::fs::write(&place.config, config).map_err(Error::io("restore a config"))?;
            self.cluster.start_coordinator(place)?;
        }
        for (name, command) in self.killed.take() {
            let Some((program, arguments)) = command.split_first() else { continue };
            let log = self.cluster.whole.layout().log_file(&name);
            let started =
                ChildProcess::spawn(&name, Path::new(program), arguments, &log, Lifetime::WithParent)?;
            self.started.borrow_mut().push(started);
        }
        // Coordinators are started by the daemon.
        self.cluster.brake(false).await?;
        self.cancel_pending().await
    }

    /// Replaces the recovery daemon with one that only its interval and the webhook wake.
    pub async fn restart_daemon(&self, interval_seconds: u32) -> Result<(), Error> {
        let layout = self.cluster.whole.layout();
        let own = self.daemon.take().map(|daemon| daemon.process);
        process::end(own.or(self.cluster.whole.record()?.recovery).as_slice(), LIMIT)?;
        let program = crate::binaries::Binaries::find()?.path("recovery")?;
        let (config, interval) =
            (layout.recovery_config().display().to_string(), interval_seconds.to_string());
        let arguments =
            ["--config", &config, "--interval", &interval, "--no-probes", "--daemon"].map(str::to_owned);
        let log = layout.log_file("recovery");
        self.daemon.replace(Some(ChildProcess::spawn(
            "recovery",
            &program,
            &arguments,
            &log,
            Lifetime::WithParent,
        )?));
        let url = format!("http://127.0.0.1:{}/api/health", layout.recovery_port());
        wait::until("the daemon's first round", LIMIT, || async {
            let health: Value = wait::get(&self.cluster.http, &url).await?;
            if health["last_round_at"].is_null() { Err(health.to_string()) } else { Ok(()) }
        })
        .await
    }

    fn break_config(&self) -> Result<(), Error> {
        let path = &self.cluster.whole.places()[1].config;
        let valid = std::fs::read_to_string(path).map_err(Error::io("read a config"))?;
        let invalid = valid.replacen('{', r#"{"max_memory_mb": "plenty","#, 1);
        self.valid_config.replace(Some(valid));
        std::fs::write(path, invalid).map_err(Error::io("break a config"))
    }

    /// Fills the disk under load, and takes the space that the node frees as well.
    async fn overfill_disk(&self) -> Result<(), Error> {
        let Some(disk) = self.disk.borrow().clone() else { return Ok(()) };
        let mut filler =
            std::fs::File::create(disk.join("filler")).map_err(Error::io("fill the small disk"))?;
        for number in 0..20 {
            // It ends with the error that the disk is full.
            let _ = std::io::copy(&mut std::io::repeat(7), &mut filler);
            // A leader with a full disk refuses it.
            let _ = self.submit(&format!("incident-{number}"), "true", json!({})).await;
            tokio::time::sleep(TASK_EVERY).await;
        }
        Ok(())
    }

    fn kill(&self, process: &ProcessRef) {
        let command = process.command();
        if process.signal(Signal::KILL) {
            self.killed.borrow_mut().push((process.name.clone(), command));
        }
    }

    fn kill_coordinator(&self, node: &str) -> Result<(), Error> {
        self.cluster.whole.coordinator(node)?.signal(Signal::KILL);
        Ok(())
    }

    async fn follower(&self) -> Result<String, Error> {
        let leader = self.cluster.leader().await?;
        let places = self.cluster.whole.places();
        let follower = places.iter().map(|place| &place.id).find(|id| **id != leader);
        follower.cloned().ok_or_else(|| Error::Setting("there is no follower".into()))
    }

    async fn stutter(&self) -> Result<(), Error> {
        // The daemon would start it again, which helps if the process is to blame; here its host is.
        self.cluster.brake(true).await?;
        let node = self.cluster.whole.coordinator(&self.follower().await?)?;
        while node.signal(Signal::STOP) {
            tokio::time::sleep(STANDS).await;
            node.signal(Signal::CONT);
            tokio::time::sleep(RUNS).await;
        }
        Ok(())
    }

    async fn submit(&self, id: &str, command: &str, labels: Value) -> Result<(), Error> {
        let task = json!({"task_id": id, "type": "command", "config": {"command": command},
            "requirements": {"labels": labels}, "max_retries": 3, "retry_backoff_seconds": 0.1});
        let submitted = self.client.post::<_, Value>("/api/tasks", &task, Repeat::Idempotent).await;
        submitted.map(drop).map_err(Error::client("submit a task"))
    }

    async fn submit_many(&self, count: usize, command: &str, labels: Value) -> Result<(), Error> {
        for number in 0..count {
            self.submit(&format!("incident-{number}"), command, labels.clone()).await?;
        }
        Ok(())
    }

    async fn submit_for_ever(&self, command: &str, every: Duration) -> Result<(), Error> {
        let mut tick = tokio::time::interval(every);
        for number in 0_u64.. {
            tick.tick().await;
            self.submit(&format!("incident-{number}"), command, json!({})).await?;
        }
        Ok(())
    }

    async fn cancel_pending(&self) -> Result<(), Error> {
        wait::until("what waits to be cancelled", LIMIT, || async {
            let path = "/api/tasks?status=pending&limit=1000";
            let page: api::task::TaskPage = self.client.get(path).await.map_err(|e| e.to_string())?;
            for task in &page.tasks {
                let path = format!("/api/tasks/{}/cancel", task.task_id);
                // One that has just begun can't be.
                let _ = self.client.post::<_, Value>(&path, &json!({}), Repeat::Idempotent).await;
            }
            if page.tasks.is_empty() { Ok(()) } else { Err(format!("{} wait", page.tasks.len())) }
        })
        .await
    }

    /// One of whose variables makes each of its tasks fail.
    fn start_broken_worker(&self) -> Result<(), Error> {
        let program = crate::binaries::Binaries::find()?.path("coordinator")?;
        let addresses = self.cluster.addresses().join(",");
        let arguments = ["worker", "--id", "worker-broken", "--coordinators", &addresses, "--slots", "4"];
        let log = self.cluster.whole.layout().log_file("worker-broken");
        let environment = [("BROKEN".to_owned(), "yes".to_owned())];
        let arguments = arguments.map(str::to_owned);
        let started = ChildProcess::spawn_with(
            "worker-broken",
            &program,
            &arguments,
            &environment,
            &log,
            Lifetime::WithParent,
        )?;
        self.started.borrow_mut().push(started);
        Ok(())
    }

    /// Moves node-2's data to its own disk, which needs root.
    async fn give_small_disk(&self) -> Result<(), Error> {
        let place = self.cluster.whole.places()[1].clone();
        self.cluster.brake(true).await?;
        process::end(&[self.cluster.whole.coordinator(&place.id)?], LIMIT)?;
        let old = place.data_dir.with_extension("old");
        std::fs::rename(&place.data_dir, &old)
            .and_then(|()| std::fs::create_dir(&place.data_dir))
            .map_err(Error::io("move a data directory"))?;
        let size = format!("size={DISK_MB}m");
        let data_dir = place.data_dir.display().to_string();
        run("mount", &["-t", "tmpfs", "-o", &size, "none", &data_dir])?;
        *self.disk.borrow_mut() = Some(place.data_dir.clone());
        run("cp", &["-a", &old.join(".").display().to_string(), &data_dir])?;
        self.cluster.start_coordinator(&place)?;
        let url = place.url("/api/health/ready");
        wait::until("node-2 on its small disk", LIMIT, || wait::answers(&self.cluster.http, &url)).await?;
        self.cluster.brake(false).await
    }

    fn fill_disk(&self) -> Result<(), Error> {
        let disk = self.disk.borrow();
        let Some(disk) = disk.as_ref() else { return Ok(()) };
        let space = rustix::fs::statvfs(disk).map_err(|e| Error::io("look at the small disk")(e.into()))?;
        let used_mb = (space.f_blocks - space.f_bavail) * space.f_frsize / (1 << 20);
        let missing_mb = (DISK_MB * FULL_PERCENT / 100).saturating_sub(used_mb);
        let filler = vec![7; usize::try_from(missing_mb << 20).unwrap_or_default()];
        std::fs::write(disk.join("filler"), filler).map_err(Error::io("fill the small disk"))
    }

    fn empty_disk(&self) {
        if let Some(disk) = self.disk.borrow().as_ref() {
            // If it was never filled, there is nothing to delete.
            let _ = std::fs::remove_file(disk.join("filler"));
        }
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        self.daemon.borrow_mut().iter_mut().for_each(ChildProcess::kill9);
        self.started.borrow_mut().iter_mut().for_each(ChildProcess::kill9);
        if let Some(disk) = self.disk.borrow().as_ref() {
            // The node may still have it open: it goes when that ends.
            let _ = run("umount", &["-l", &disk.display().to_string()]);
        }
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<(), Error> {
    process::run(Command::new(program).args(arguments)).map(drop).map_err(Error::Setting)
}
