//! IO. A fresh observation of the cluster: nothing in it is remembered from an earlier one, except what
//! the detectors need to say for how long something has lasted.
//!
//! A node is *silent* if it gave no report. Its *last words* are what its host knows about how its process ended.
//! An *engine* is an external program that runs a node, such as Docker.

pub mod changes;
pub mod check_ins;
mod clock_skew;
pub mod cluster_identity;
pub mod conditions;
pub(crate) mod crashes;
mod host;
pub mod incidents;
pub mod members;
pub mod monitor;
pub mod observation;
pub mod other_daemons;
pub mod pods;
pub mod recorded_look;
pub mod relay;

use crate::act::Actuators;
use crate::act::processes::is_starved;
use crate::config::Config;
use crate::decide::timing::MAX_ANSWER;
use crate::error::RecoveryError;
use crate::observe::monitor::Monitor;
use crate::observe::observation::{HostView, NodeView, Observation, ProcessState, Route};
use api::cluster::Report;
use api::last_words::LastWords;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use triage::evidence::cluster_view::HeardDaemon;
use triage::observer::{Detector, Input};
use triage::verdict::released;
use triage::{ScrapeFailure, Scraper};

/// The least time that a node gets to answer: a busy machine is not a stuck node.
const MIN_ANSWER: Duration = Duration::from_secs(1);

/// A clock that starts from the wall clock and then only goes forward at its own pace, so that a
/// step of the wall clock neither shortens a cooldown nor makes evidence fresh.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started_at: Timestamp,
    started_instant: Instant,
}

impl Clock {
    /// A clock that starts now.
    pub fn start() -> Self {
        Clock { started_at: Timestamp::now(), started_instant: Instant::now() }
    }

    pub fn now(&self) -> Timestamp {
        self.started_at.checked_add(self.started_instant.elapsed()).unwrap_or(self.started_at)
    }

    /// The current time in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.now().as_millisecond()).unwrap_or(0)
    }
}

/// Collects the nodes' reports, inspects the processes of silent nodes, and runs the detectors.
#[derive(Debug)]
pub struct Observer {
    scraper: Scraper,
    pub members: members::Members,
    pub(crate) detector: Detector,
    actuators: Actuators,
    hosts: host::Hosts,
    pub conditions: conditions::HostConditions,
    pub(crate) clock_skew: clock_skew::ClockSkew,
    pub monitor: Option<Monitor>,
    /// Whether the nodes are asked over TLS.
    secure: bool,
    /// How long a node may take to answer, unless some node is already known to be silent.
    answer_limit: Duration,
}

impl Observer {
    /// An observer of the cluster that the configured nodes belong to.
    pub fn new(config: &Config, actuators: Actuators, interval: Duration) -> Result<Self, RecoveryError> {
        let setup_error = |what, why: String| RecoveryError::Setup { what, why };
        let access =
            client::http::Access::from_flags(config.token_file.as_deref(), config.ca_path.as_deref())
                .map_err(|e| setup_error("access to the nodes", e.to_string()))?;
        let answer_limit = interval.clamp(MIN_ANSWER, MAX_ANSWER);
        let scraper = Scraper::with_access(Vec::new(), MIN_ANSWER, access, config.enable_tls)
            .and_then(Scraper::listening_for_goodbyes)
            .map_err(|e| setup_error("scraper", e.to_string()))?;
        Ok(Observer {
            scraper,
            members: members::Members::load(config),
            detector: incidents::detector(config.limits.clone()),
            actuators,
            hosts: host::Hosts::default(),
            conditions: Default::default(),
            clock_skew: Default::default(),
            monitor: Monitor::new(config)?,
            secure: config.enable_tls,
            answer_limit,
        })
    }

    /// Observes the cluster once: every node's report, the process of each node that gave no report, and the findings.
    ///
    /// `this_daemon` is what this daemon says about itself, for the detectors. `known_silent` says that some node is
    /// already known not to answer, which shortens the wait for answers.
    pub async fn look(&mut self, clock: &Clock, this_daemon: HeardDaemon, known_silent: bool) -> Observation {
        self.scraper.set_timeout(if known_silent { MIN_ANSWER } else { self.answer_limit });
        self.scraper.watch(self.members.targets());
        let ask_monitor = async { self.monitor.as_ref()?.ask().await };
        let (mut reports, monitor_answer) = tokio::join!(self.scraper.round(), ask_monitor);
        self.members.follow_moves(&mut reports);

        let input = Input {
            at: clock.now(),
            reports,
            secure: self.secure,
            is_in_pod: program::installation::own() == api::installation::Installation::Kubernetes,
            own_statements: self.conditions.statements(),
            daemons: vec![this_daemon],
            ..Input::default()
        };
        let (mut view, findings) = self.detector.detect(&input);
        let (findings, notices) = incidents::split_off_notices(findings);

        // Each report has its node's time, which shows how far this daemon's clock is from the nodes' clocks.
        let times = input.reports.iter().filter_map(|answer| Some(answer.outcome.as_ref().ok()?.now));
        let skews = times.map(|time| time.duration_since(clock.now())).collect();
        let clock_skew = self.clock_skew.update(skews, input.reports.len());

        // Probing a silent node's process may wait for a name server. One after another, the probes of five nodes would
        // take so long that no fault is ever confirmed.
        let answers = Vec::from_iter(self.members.answers(&view));
        let probes = answers.iter().map(|(id, answer)| self.process_of(id, answer, view.node(id)));
        let processes = futures_util::future::join_all(probes).await;

        // Add what this host knows about each node's process.
        let mut nodes = BTreeMap::new();
        let mut hosts = BTreeMap::new();
        for ((id, answer), process) in answers.into_iter().zip(processes) {
            let (node, host) = self.inspect(&id, answer, process, view.node(&id)).await;
            if let Some(host) = host {
                hosts.insert(id.clone(), host);
            }
            let last_words = self.last_words(&id, &node).await;
            if !self.actuators.has_engine(&id) {
                self.conditions.inspect(&id, &node.process, last_words.as_ref(), &self.actuators).await;
            }
            view.own_last_words.extend(last_words);
            nodes.insert(id, node);
        }

        // Use the monitor's verdict only if it is fresh and about this cluster. `released::verdict` fills in the fields
        // that a monitor of an earlier release leaves out.
        let monitor = monitor_answer
            .and_then(|answer| answer.verdict_on(&view.cluster_ids, &self.scraper.nodes()).ok())
            .map(|verdict| released::verdict(verdict, &view.statements(), view.at));

        let at_ms = clock.now_ms();
        let observation = Observation {
            at_ms,
            nodes,
            hosts,
            clock_skew,
            findings,
            notices,
            limits: self.detector.limits.clone(),
            cluster: view.into(),
            monitor,
        };

        // If rounds are being recorded for a later replay, add this one.
        triage::evidence::recording::record(|| recorded_look::RecordedLook::new(input, &observation));
        observation
    }

    /// Adds to a node's answer what this host, or the node's engine, knows about its process. `in_view` is the same node
    /// in this round's cluster view.
    ///
    /// The `HostView` says whether the daemon's requests reach a process that exists but does not answer.
    async fn inspect(
        &mut self,
        id: &str,
        answer: Result<Report, ScrapeFailure>,
        process: ProcessState,
        in_view: Option<&triage::NodeView>,
    ) -> (NodeView, Option<HostView>) {
        incidents::note_shutdown(&mut self.detector, &process);

        // A refused connection shows that nothing listens, so there is no route to examine.
        let is_refused = matches!(answer, Err(ScrapeFailure::Refused));
        let host = match in_view {
            Some(node) if !is_refused => self.examine_route(id, &process, node).await,
            _ => None,
        };

        (NodeView { report: answer.map(Box::new), process, startable: self.actuators.can_start(id) }, host)
    }

    /// Whether the node's pid can be looked up in this host's `/proc`. A pid that an engine reports may belong to an
    /// unrelated process here.
    fn has_local_pid(&self, id: &str) -> bool {
        !self.actuators.has_engine(id)
    }

    async fn process_of(
        &self,
        id: &str,
        answer: &Result<Report, ScrapeFailure>,
        in_view: Option<&triage::NodeView>,
    ) -> ProcessState {
        match answer {
            Ok(report) => {
                self.actuators.inspect_new_process(id, report.status.pid).await;
                ProcessState::NotAsked
            }
            Err(failure) => self.process_of_silent_node(id, failure, in_view).await,
        }
    }

    /// Finds out the state of the process of a node that gave no report.
    async fn process_of_silent_node(
        &self,
        id: &str,
        failure: &ScrapeFailure,
        in_view: Option<&triage::NodeView>,
    ) -> ProcessState {
        let announced_stop_at = in_view.and_then(|node| node.stopped_at);

        // If the node has moved to another host, the files on this host say nothing about its process. The daemon then
        // knows only whether the node announced that it would stop.
        if let Some(node) = in_view
            && self.has_local_pid(id)
            && self.members.has_moved_away(id, &node.address).await
        {
            return announced_stop_at.map_or(ProcessState::NoActuator, crate::act::process::announced_stop);
        }

        let process = self.actuators.probe(id, announced_stop_at).await;
        // A running process may be late with its answer because it gets no CPU.
        if let ProcessState::Running { pid: Some(pid) } = process
            && self.has_local_pid(id)
            && matches!(failure, ScrapeFailure::TimedOut { .. })
            && is_starved(pid).await
        {
            return ProcessState::Starved { pid };
        }
        process
    }

    /// Finds out whether the daemon's requests reach a process that exists but does not answer. Returns `None` for any
    /// other process, and if this host can't tell.
    async fn examine_route(
        &mut self,
        id: &str,
        process: &ProcessState,
        node: &triage::NodeView,
    ) -> Option<HostView> {
        match process {
            ProcessState::Running { pid: Some(pid) } | ProcessState::Paused { pid }
                if self.has_local_pid(id) =>
            {
                Some(self.hosts.inspect(id, *pid, &node.address).await)
            }
            // The peers hear the node, but a health check inside its container gets no answer either. So the network
            // does not explain the silence.
            ProcessState::Running { .. } if node.is_heard && self.actuators.is_silent_inside(id).await => {
                Some(HostView { route: Route::Direct, watchdog: None })
            }
            _ => None,
        }
    }

    /// What this host knows about how a silent node's process ended. For a node that answers, it returns `None` and
    /// starts to watch the process, so that a later exit can be explained.
    async fn last_words(&self, id: &str, node: &NodeView) -> Option<LastWords> {
        if let Some(report) = node.reported() {
            self.actuators.watch(id, &report.status).await;
            return None;
        }
        self.actuators.last_words(id, &node.process).await
    }

    /// When the daemon's token expires.
    pub fn token_expires_at(&self) -> Option<Timestamp> {
        self.scraper.token_expires_at()
    }
}
