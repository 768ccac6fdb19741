//! Actuators: the only code that does something to a node.
//!
//! Whatever a node can do itself, the daemon requests through the node's API ([`admin`]), from any host. Only the
//! node's process is started and ended from outside, by [`process`] on the same host or by an [`engine`].
//!
//! An *engine* is an external program that runs nodes: Docker or Podman, Kubernetes, or the operator's own commands. A
//! node's config key `actuator` selects either an engine or a [`ProcessActuator`], which handles the process directly.
//!
//! A process actuator can't start its node in two cases:
//!
//! - The node is on another host. `is_on_other_host` checks that, and `was_on_this_host` reports the last check.
//! - The node is on this host, but something else runs it, such as a container. `ProcessSpec::run_by_other` says so.
//!
//! A *launch record* describes how a node's process was started. The daemon reads it from the running process, and
//! saves it in `recovery_dir`, from where the next daemon loads it.
//!
//! The daemon never changes a node's files. It only reads the node's lock, stop mark and holds. To test the disk of a
//! node that has ended, it writes an unnamed temporary file there. (A *stop mark* is the file that a node leaves when it
//! is stopped on purpose.)

pub mod admin;
pub mod alert_messages;
pub mod alert_path;
pub mod alertmanager;
pub mod alerts;
pub mod backup;
pub mod download;
pub mod engine;
pub mod executor;
pub mod halt;
pub mod identity;
pub mod launch;
pub mod launch_record;
pub mod lease;
pub mod outbox;
pub mod process;
pub mod processes;
mod routing;
pub mod sender;
pub mod service;
pub mod shared_pages;
mod start_check;
pub mod stop;
pub mod test_alert;

use crate::config::ProcessSpec;
use crate::decide::holds::Relayed;
use crate::decide::preconditions::StartProof;
use crate::error::RecoveryError;
use crate::observe::observation::ProcessState;
use crate::observe::pods::Pods;
use api::last_words::LastWords;
use engine::{Engine, Pod};
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use process::{ProcessActuator, StartOutcome};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The actuators by node id.
type ByNode = BTreeMap<String, Arc<ProcessActuator>>;

/// Whether a running node could be restarted from here.
#[derive(Debug)]
pub(crate) enum Readiness {
    Ready,
    /// This daemon is not responsible for restarting the node.
    NotResponsible,
    /// Something else runs the node on this host. The text says what.
    NeedsActuator(String),
    /// Only an attempt would show whether systemd obeys this daemon's user.
    NeedsPrivilege,
    /// A restart would fail, for this reason.
    Broken(String),
}

/// The actuator of each node that has one.
#[derive(Debug, Clone)]
pub struct Actuators {
    /// The actuators of the nodes whose process the daemon handles directly.
    by_node: Arc<RwLock<ByNode>>,
    /// The nodes that an external engine runs.
    engines: Arc<RwLock<BTreeMap<String, Engine>>>,
    /// What Kubernetes last said about the nodes that it runs.
    pods: Pods,
    /// For each node, the pid of the last process that was inspected to learn how it was started.
    inspected_pids: Arc<Mutex<BTreeMap<String, u32>>>,
    recovery_dir: PathBuf,
    /// Whether launch records are written to `recovery_dir`.
    saves_records: bool,
}

impl Actuators {
    /// Creates the actuators that the config names, and loads the launch records that an earlier daemon saved.
    pub fn new(
        specs: &BTreeMap<String, Option<ProcessSpec>>,
        recovery_dir: &Path,
        saves_records: bool,
    ) -> Self {
        let by_node = specs.iter().filter_map(|(node, spec)| {
            let actuator = ProcessActuator::new(spec.clone()?, recovery_dir);
            Some((node.clone(), Arc::new(actuator.with_saved_record().unwrap_or(actuator))))
        });
        Actuators {
            by_node: Arc::new(RwLock::new(by_node.collect())),
            engines: Arc::default(),
            pods: Pods::default(),
            inspected_pids: Arc::default(),
            recovery_dir: recovery_dir.to_owned(),
            saves_records,
        }
    }

    /// Adds the nodes that an external engine runs.
    pub fn with_engines(self, engines: BTreeMap<String, Engine>) -> Self {
        Actuators { engines: Arc::new(RwLock::new(engines)), ..self }
    }

    fn engine(&self, node: &str) -> Option<Engine> {
        self.engines.read().get(node).cloned()
    }

    pub(crate) fn pods(&self) -> &Pods {
        &self.pods
    }

    /// The pod of each node that Kubernetes runs, by node id.
    pub(crate) fn pod_engines(&self) -> BTreeMap<String, Pod> {
        let engines = self.engines.read();
        let pods = engines.iter().filter_map(|(node, engine)| match engine {
            Engine::Kubernetes(pod) => Some((node.clone(), pod.clone())),
            _ => None,
        });
        pods.collect()
    }

    /// Replaces the list of nodes that Kubernetes runs.
    pub(crate) fn set_pod_engines(&self, pods: BTreeMap<String, Pod>) {
        let mut engines = self.engines.write();
        engines.retain(|_, engine| !matches!(engine, Engine::Kubernetes(_)));
        engines.extend(pods.into_iter().map(|(node, pod)| (node, Engine::Kubernetes(pod))));
    }

    /// Refreshes the node's launch record, unless the process with this pid has been inspected already.
    pub async fn inspect_new_process(&self, node: &str, pid: u32) {
        let Some(actuator) = self.process_actuator(node) else { return };
        if self.inspected_pids.lock().insert(node.to_owned(), pid) == Some(pid) {
            return;
        }

        let actuators = self.clone();
        let node = node.to_owned();
        // If this fails, the daemon tries again with the node's next process.
        let _ = tokio::task::spawn_blocking(move || actuators.refresh_launch_record(&node, &actuator)).await;
    }

    /// Reads the launch record from the node's running process. If it has changed, saves it and replaces the node's actuator.
    fn refresh_launch_record(&self, node: &str, actuator: &ProcessActuator) {
        if actuator.is_on_other_host() {
            return;
        }
        let Some(record) = actuator.read_launch_record() else { return };
        let Some(updated) = actuator.with_launch_record(&record) else { return };

        if self.saves_records
            && let Err(error) = launch_record::save(&self.recovery_dir, node, &record)
        {
            program::passing!(warn, %error, "how {node} was started can't be kept: it is known until this daemon ends");
        }
        self.by_node.write().insert(node.to_owned(), Arc::new(updated));
    }

    /// Describes how the node's process would be started, or what is missing for that.
    ///
    /// If the config leaves that open, this first refreshes the launch record, which may save it and replace the actuator.
    pub async fn find_start_method(&self, node: &str) -> Result<String, String> {
        if let Some(engine) = self.engine(node) {
            return Ok(engine.to_string());
        }

        // The daemon only observes a node that has no actuator or is on another host.
        let only_observed =
            "it is looked at, and never started from here: a daemon on its host can, or name an `actuator`";
        let actuator = self
            .process_actuator(node)
            .filter(|actuator| !actuator.is_on_other_host())
            .ok_or(only_observed)?;
        if actuator.spec().learns_start_method {
            let actuators = self.clone();
            let name = node.to_owned();
            let _ =
                tokio::task::spawn_blocking(move || actuators.refresh_launch_record(&name, &actuator)).await;
        }

        let spec = self.process_actuator(node).ok_or(only_observed)?.spec().clone();
        describe_start(&spec)
    }

    /// Whether the node that reports this pid at this address could be restarted. Changes nothing.
    pub(crate) async fn readiness(&self, node: &str, pid: u32, address: &str) -> Readiness {
        // A node still answers while its pod is being deleted, so the pod only has to exist.
        if let Some(Engine::Kubernetes(pod)) = self.engine(node) {
            return pod.find().await.map_or_else(Readiness::Broken, |_| Readiness::Ready);
        }
        if let Some(engine) = self.engine(node) {
            return match engine.probe(None).await {
                ProcessState::Unclear { why } => Readiness::Broken(why),
                ProcessState::Running { .. } | ProcessState::Paused { .. } => Readiness::Ready,
                _ => {
                    Readiness::Broken("the node answers, but what its `actuator` names is not running".into())
                }
            };
        }

        let Some(actuator) = self.process_actuator(node) else { return Readiness::NotResponsible };
        let address = address.to_owned();
        let checked = tokio::task::spawn_blocking(move || actuator.readiness(pid, &address));
        checked.await.unwrap_or_else(|error| Readiness::Broken(error.to_string()))
    }

    fn process_actuator(&self, node: &str) -> Option<Arc<ProcessActuator>> {
        self.by_node.read().get(node).cloned()
    }

    /// The nodes that this daemon would start: those of an engine, and those that it has found on its host.
    pub fn startable_nodes(&self) -> Vec<String> {
        let local =
            self.by_node.read().clone().into_iter().filter(|(_, actuator)| actuator.was_on_this_host());
        let startable = local.map(|(node, _)| node).filter(|node| self.can_start(node));
        let mut nodes = Vec::from_iter(self.engines.read().keys().cloned());
        nodes.extend(startable);
        nodes
    }

    /// Every node that has an actuator for its process, on this host or not.
    pub(crate) fn nodes(&self) -> Vec<String> {
        self.by_node.read().keys().cloned().collect()
    }

    /// The start settings of the nodes that were last found on this host, and that nothing else runs.
    pub(crate) fn local_specs(&self) -> Vec<ProcessSpec> {
        let by_node = self.by_node.read();
        let local = by_node
            .values()
            .filter(|actuator| actuator.was_on_this_host() && actuator.spec().run_by_other.is_none());
        local.map(|actuator| actuator.spec().clone()).collect()
    }

    /// Whether the node's data directory is known to be on the file system that holds `recovery_dir`.
    pub(crate) fn shares_disk_with(&self, node: &str) -> bool {
        let spec = self.local_specs().into_iter().find(|spec| spec.node == node);
        spec.is_some_and(|spec| are_on_one_disk(&spec.data_dir, &self.recovery_dir))
    }

    /// Whether an engine runs the node, possibly on another host.
    pub fn has_engine(&self, node: &str) -> bool {
        self.engines.read().contains_key(node)
    }

    /// The commands with which an operator starts the nodes that run in a container, a pod or a unit.
    pub fn start_commands(&self) -> BTreeMap<String, String> {
        let local = self.by_node.read();
        let units =
            local.iter().filter(|(_, actuator)| actuator.spec().by_unit && actuator.was_on_this_host());
        let units = units.map(|(node, actuator)| (node.clone(), format!("sudo {}", actuator.spec().shown())));
        let engines = self.engines.read().clone().into_iter();
        units.chain(engines.filter_map(|(node, engine)| Some((node, engine.start_command()?)))).collect()
    }

    /// Whether the health checks that run inside the node's container get no answer.
    pub async fn is_silent_inside(&self, node: &str) -> bool {
        match self.engine(node) {
            Some(Engine::Docker(docker)) => docker.is_silent_inside().await,
            _ => false,
        }
    }

    /// Whether something can start the node.
    pub fn can_start(&self, node: &str) -> bool {
        self.has_engine(node)
            || self.process_actuator(node).is_some_and(|actuator| actuator.spec().is_startable())
    }

    /// What the host knows of the node's process. `goodbye` is when the node told its peers that it was stopping. If
    /// this daemon can't inspect the process, a goodbye alone makes the node count as stopped on purpose.
    pub async fn probe(&self, node: &str, goodbye: Option<Timestamp>) -> ProcessState {
        if let Some(engine) = self.engine(node) {
            self.pods.survey_soon();
            return engine.probe(goodbye).await;
        }
        let Some(actuator) = self.process_actuator(node) else {
            return goodbye.map_or(ProcessState::NoActuator, process::announced_stop);
        };
        match tokio::task::spawn_blocking(move || actuator.probe_with_goodbye(goodbye)).await {
            // The node is on another host, or its host is not known yet.
            Ok(ProcessState::NoActuator) => goodbye.map_or(ProcessState::NoActuator, process::announced_stop),
            Ok(state) => state,
            Err(e) => ProcessState::Unclear { why: format!("the look at the process failed: {e}") },
        }
    }

    /// Probes the node's process again, and starts it only if it is still dead.
    pub async fn start(&self, node: &str) -> Result<StartOutcome, RecoveryError> {
        if let Some(engine) = self.engine(node) {
            return engine.start(node).await;
        }
        self.with_actuator(node, |actuator| actuator.start()).await
    }

    /// Ends the node's stuck process and starts it again. `proof` says what must be checked before the process is
    /// killed.
    pub async fn restart(
        &self,
        node: &str,
        proof: StartProof,
        called_off: CancellationToken,
    ) -> Result<StartOutcome, RecoveryError> {
        match (self.engine(node), proof) {
            (Some(_), StartProof::Files) => {
                let why = "this daemon can't see its files".to_owned();
                Err(RecoveryError::WouldNotStart { node: node.to_owned(), why })
            }
            // An engine's node can't be checked from here. The other voters hold its data.
            (Some(engine), _) => engine.restart(node).await,
            (None, _) => self.with_actuator(node, move |actuator| actuator.restart(proof, &called_off)).await,
        }
    }

    /// If a node of this host was stopped on purpose and a later start has failed, the reason for that failure.
    pub async fn start_refusal(&self, node: &str) -> Option<api::condition::Condition> {
        let actuator = self.process_actuator(node).filter(|actuator| actuator.was_on_this_host())?;
        tokio::task::spawn_blocking(move || actuator.start_refusal()).await.ok()?
    }

    /// Watches the process of a node on this host that has just answered, so that its end can be explained.
    pub async fn watch(&self, node: &str, status: &api::cluster::Status) {
        let Some(actuator) = self.process_actuator(node).filter(|actuator| actuator.was_on_this_host())
        else {
            return;
        };
        let pid = status.pid;
        let boot_nonce = status.boot_nonce.clone();
        let _ = tokio::task::spawn_blocking(move || actuator.watch(pid, &boot_nonce)).await;
    }

    /// What the host or the engine knows about how a silent node has ended. `None` if this daemon can ask neither.
    pub async fn last_words(&self, node: &str, state: &ProcessState) -> Option<LastWords> {
        if let Some(engine) = self.engine(node) {
            let has_crashed = matches!(state, ProcessState::Dead { .. });
            return if has_crashed { Some(LastWords::new(node, engine.last_exit().await?)) } else { None };
        }
        if *state == ProcessState::NoActuator {
            return None;
        }

        let actuator = self.process_actuator(node).filter(|actuator| actuator.was_on_this_host())?;
        let state = state.clone();
        tokio::task::spawn_blocking(move || actuator.last_words(&state)).await.ok()
    }

    /// The holds (pauses and take-overs of incidents) that a node on this host has stored on its disk.
    pub async fn stored_holds(&self, node: &str) -> Option<Relayed> {
        let actuator = self.process_actuator(node)?;
        tokio::task::spawn_blocking(move || actuator.stored_holds()).await.ok()?
    }

    /// Runs a start or a restart with the node's actuator, on a thread that may block.
    async fn with_actuator(
        &self,
        node: &str,
        work: impl FnOnce(&ProcessActuator) -> Result<StartOutcome, RecoveryError> + Send + 'static,
    ) -> Result<StartOutcome, RecoveryError> {
        let not_started = |why: String| RecoveryError::NotStarted { node: node.to_owned(), why };
        let actuator = self
            .process_actuator(node)
            .ok_or_else(|| not_started("this daemon has no way to start it".into()))?;
        let work = otlp::context::carried(move || work(&actuator));
        tokio::task::spawn_blocking(work).await.map_err(|e| not_started(e.to_string()))?
    }
}

/// Describes how `spec` starts its node, or why it can't.
fn describe_start(spec: &ProcessSpec) -> Result<String, String> {
    if let Some(why) = &spec.run_by_other {
        return Err(format!("can't be started from here: {why}; or name an `actuator`"));
    }
    if !spec.is_startable() {
        return Err(
            "not known yet, and no process of it runs: start it while this daemon runs, or set its `config`, `unit` or `actuator`"
                .into(),
        );
    }

    // Check the launch only if the daemon would run the command itself, and the data directory exists.
    if !spec.by_unit && spec.data_dir.exists() {
        launch::Launch::of(spec)?;
    }
    Ok(spec.shown())
}

/// False if either path can't be examined.
fn are_on_one_disk(one: &Path, other: &Path) -> bool {
    let disk_of = |path: &Path| launch_record::file_system(path).ok();
    disk_of(one).is_some_and(|disk| disk_of(other) == Some(disk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_share_a_disk_only_if_both_are_found_on_it() {
        let one = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let missing = one.path().join("missing");

        assert!(are_on_one_disk(one.path(), other.path()));
        assert!(!are_on_one_disk(one.path(), Path::new("/proc")));
        assert!(!are_on_one_disk(&missing, &missing));
    }
}
