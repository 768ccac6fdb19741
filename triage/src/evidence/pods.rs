//! PURE. What Kubernetes says about the nodes' pods, as a recovery daemon has passed it on.
//!
//! Over the network, a node without a running pod looks crashed, stopped or missing from DNS. Kubernetes knows better, so
//! its word replaces those findings ([`crate::detectors`]).
//!
//! A pod is *absent* if its node is silent and Kubernetes does not run it. Every rollout and eviction begins that way, so
//! an absence is a *fault* only once it has lasted. The daemon measures that time, so all observers agree on it.

use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::fault::cause::Cause;
use api::pod::{ContainerExit, Pod, PodState, quotation};
use jiff::SignedDuration;

/// How long Kubernetes may take to replace a pod. It may have to add a machine, move a volume and pull an image.
const REPLACEMENT_MS: u64 = 120_000;
/// How long an error may last that hardly ever passes by itself.
const ERROR_MS: u64 = 15_000;
/// How long a rollout's new pod may wait for a machine. Its predecessor has just made room for it.
const PLACEMENT_MS: u64 = 30_000;
/// How long a pod may be absent while the cluster has no majority.
const OUTAGE_MS: u64 = 3_000;
/// For how long a container's exit explains that its node is silent.
const RECENT_EXIT: SignedDuration = SignedDuration::from_secs(60);

impl ClusterView {
    /// The pod of the node with this name.
    pub fn pod(&self, name: &str) -> Option<&Pod> {
        // A node that has never answered is known only by its address, which begins with the name of its pod.
        let host = name.rsplit_once(':').and_then(|(host, _)| host.split('.').next());
        let mut pods = self.recent_daemon_facts().flat_map(|facts| &facts.pods);
        pods.find(|pod| pod.node == name || host == Some(pod.name.as_str()))
    }

    /// The node's pod, if it is absent. A container that has merely ended is an ordinary crash.
    pub fn absent_pod(&self, name: &str) -> Option<&Pod> {
        let pod = self.pod(name)?;
        let node = self.node(name)?;
        let is_silent = node.report.is_none() && !node.is_heard;
        let is_absent = !matches!(pod.state, PodState::Running | PodState::Exited | PodState::Other);
        (is_silent && is_absent).then_some(pod)
    }

    /// Whether the pods of all nodes are absent.
    pub(crate) fn runs_no_pod(&self) -> bool {
        !self.nodes.is_empty() && self.nodes.iter().all(|node| self.absent_pod(node.name()).is_some())
    }

    /// The node's pod, if its absence is a fault.
    pub fn faulty_pod(&self, node: &NodeView) -> Option<&Pod> {
        use PodState::*;
        let pod = self.absent_pod(node.name())?;
        if self.non_members.iter().any(|name| name == node.name()) {
            return None;
        }

        // At a new cluster's first start there is no majority to lose, and the pods may wait for their Secrets.
        let has_run =
            node.last_report_at.is_some() || !self.quorum.voters.is_empty() || pod.state == ScaledDown;
        let has_failed = match pod.state {
            // A machine that shuts down in good order stops its pods first, and they move or come back.
            MachineDown => node.stopped_at.is_none(),
            ImageUnavailable | Misconfigured | Refused | InitFailed | Failing => pod.state_ms >= ERROR_MS,
            Unschedulable => pod.is_in_rollout() && pod.state_ms >= PLACEMENT_MS,
            _ => false,
        };
        let costs_majority = !self.has_majority() && pod.down_ms >= OUTAGE_MS;
        let is_missed = pod.down_ms >= REPLACEMENT_MS || (has_run && costs_majority);

        let is_fault = (has_run && has_failed) || (is_missed && !self.is_planned_stop(node));
        is_fault.then_some(pod)
    }

    /// Whether a new pod for this node might not run, because another node's new pod does not. The node's present pod
    /// keeps the old revision when Kubernetes restarts its container, so it must not be deleted.
    pub fn is_pod_irreplaceable(&self, name: &str) -> bool {
        let Some(own) = self.pod(name) else { return false };
        let others = self.nodes.iter().filter(|node| node.name() != name);
        others.filter_map(|node| self.absent_pod(node.name())).any(|other| {
            let is_newer = other.revision.is_some() && other.revision != own.revision && !other.is_outdated();
            is_newer || other.state == PodState::Refused
        })
    }

    /// The kill for lack of memory that explains this cause on this node.
    pub(crate) fn memory_kill(&self, cause: Cause, name: &str) -> Option<&ContainerExit> {
        let pod = self.pod(name)?;
        let last = pod.last_exit.as_ref().filter(|last| last.exit.out_of_memory)?;
        let is_current = matches!(pod.state, PodState::Exited | PodState::Failing)
            || self.at.duration_since(last.at) < RECENT_EXIT;
        let explains = match cause {
            Cause::Crashed | Cause::CrashLoop => is_current,
            Cause::KeepsCrashing => true,
            _ => false,
        };
        explains.then_some(last)
    }
}

/// The pod, its machine and its state as a line of evidence, with Kubernetes' own reason.
pub fn describe(pod: &Pod) -> String {
    use PodState::*;
    let init_container = pod.init_container.as_deref().unwrap_or_default();
    let state = match pod.state {
        Running => "is running".to_owned(),
        Exited => "has a container that has ended".to_owned(),
        Failing => "has a container that ends at every start".to_owned(),
        Starting => "has not started yet".to_owned(),
        Initializing => format!("waits for its init container {init_container}"),
        InitFailed => format!("fails in its init container {init_container}"),
        Terminating => "is being deleted".to_owned(),
        Evicted => "was evicted".to_owned(),
        Missing => "does not exist".to_owned(),
        ScaledDown => {
            let replicas = pod.stateful_set.as_ref().map_or(0, |set| set.replicas);
            format!("is not wanted by its StatefulSet, which has `replicas: {replicas}`")
        }
        Refused => "can't be created".to_owned(),
        Unschedulable => "can't be scheduled".to_owned(),
        ImageUnavailable => "can't pull its image".to_owned(),
        Misconfigured => "can't create its container".to_owned(),
        VolumeUnavailable => "can't mount a volume".to_owned(),
        MachineDown => "is lost, because that machine is not ready".to_owned(),
        _ => "is in a state that this version does not know".to_owned(),
    };

    let mut line = format!("{} {state}", place(pod));
    if !pod.reason.is_empty() {
        line += &format!("; Kubernetes reports \"{}\"", quotation(&pod.reason));
    }
    if matches!(pod.state, Exited | Failing)
        && let Some(kill) = pod.last_exit.as_ref().filter(|last| last.exit.out_of_memory)
    {
        line += &limit_clause(kill);
    }
    line
}

/// Such as "the pod ci/coordinator-1 on the machine m-2".
pub(crate) fn place(pod: &Pod) -> String {
    let machine = pod.machine.as_ref().map(|name| format!(" on the machine {name}")).unwrap_or_default();
    format!("the pod {}/{}{machine}", pod.namespace, pod.name)
}

pub(crate) fn limit_clause(kill: &ContainerExit) -> String {
    kill.memory_limit.as_ref().map(|limit| format!(" at its memory limit of {limit}")).unwrap_or_default()
}
