//! What Kubernetes says about the pod that runs a node.
//!
//! A recovery daemon reads these facts from the API server, and sends them with its check-ins. It may lack the right to
//! read anything but the pod itself, so whatever comes from another object is optional.
//!
//! A *machine* is what Kubernetes calls a Node. A *revision* is one version of a StatefulSet's pod template.

use crate::last_words::{Exit, MAX_ERROR_CHARS};
use crate::name::one_line;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The pod that runs a node, or should run it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Pod {
    /// The node's id.
    pub node: String,
    /// The pod's name.
    pub name: String,
    /// The pod's namespace.
    pub namespace: String,
    /// The Kubernetes Node on which the pod is scheduled.
    pub machine: Option<String>,
    /// That machine's zone.
    pub zone: Option<String>,
    /// Whether the pod runs, and if not, why.
    pub state: PodState,
    /// For how long the daemon has seen this state.
    pub state_ms: u64,
    /// For how long the daemon has seen any state but `running`.
    pub down_ms: u64,
    /// Kubernetes' own reason for the state, with its message. Empty if it gives none.
    pub reason: String,
    /// The init container that holds the pod up.
    pub init_container: Option<String>,
    /// The revision from which the pod was made. Null if there is no pod.
    pub revision: Option<String>,
    /// The last exit of a container, in this pod or in one that it has replaced.
    pub last_exit: Option<ContainerExit>,
    /// The pod's StatefulSet. Null if the daemon may not read it.
    pub stateful_set: Option<StatefulSet>,
}

impl Pod {
    /// Whether the pod comes from the StatefulSet's newest revision, which not all pods run yet.
    pub fn is_in_rollout(&self) -> bool {
        self.stateful_set.as_ref().is_some_and(|set| set.is_rolling_out) && !self.is_outdated()
    }

    /// Whether the StatefulSet's template is known to have changed since the pod was made.
    pub fn is_outdated(&self) -> bool {
        let revisions = self.revision.as_ref().zip(self.stateful_set.as_ref());
        revisions.is_some_and(|(own, set)| *own != set.revision)
    }
}

/// Splits the name of a StatefulSet's pod into the StatefulSet's name and the pod's ordinal.
pub fn set_and_ordinal(pod_name: &str) -> Option<(&str, u32)> {
    let (set, ordinal) = pod_name.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?))
}

/// Cuts a text from Kubernetes to one short line. The line has no backticks, so no part of it is taken for a command.
pub fn quotation(text: &str) -> String {
    one_line(text, MAX_ERROR_CHARS).replace('`', "'")
}

/// Whether a pod runs its node, and if not, why.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PodState {
    /// All containers run.
    Running,
    /// A container has ended, and Kubernetes will start it again.
    Exited,
    /// A container ends soon after each start.
    Failing,
    /// Kubernetes is setting the pod up.
    Starting,
    /// An init container is running.
    Initializing,
    /// An init container has failed.
    InitFailed,
    /// The pod is being deleted.
    Terminating,
    /// Kubernetes has evicted the pod.
    Evicted,
    /// There is no such pod, and the reason is not known.
    Missing,
    /// The StatefulSet has too few replicas to include the pod.
    ScaledDown,
    /// The API server refuses to create the pod, for example because of a quota.
    Refused,
    /// The scheduler finds no machine for the pod.
    Unschedulable,
    /// The machine can't pull a container's image.
    ImageUnavailable,
    /// A container can't be created, for example because a Secret is missing.
    Misconfigured,
    /// A volume can't be attached or mounted.
    VolumeUnavailable,
    /// The pod's machine is not ready.
    MachineDown,
    /// A state that a later release has added.
    #[default]
    #[serde(other)]
    Other,
}

/// How a container ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ContainerExit {
    /// The container's name.
    pub container: String,
    /// When the container ended, by its machine's clock.
    #[schema(value_type = String, format = DateTime)]
    pub at: Timestamp,
    /// How its process ended.
    pub exit: Exit,
    /// The container's memory limit, such as `2Gi`. Null if it had none.
    pub memory_limit: Option<String>,
}

/// The StatefulSet that makes a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct StatefulSet {
    /// How many pods the StatefulSet runs.
    pub replicas: u32,
    /// How many members the cluster should have, from the annotation `holdfast/replicas`.
    pub count: Option<u32>,
    /// The revision from which new pods are made.
    pub revision: String,
    /// Whether a rollout of that revision is unfinished.
    pub is_rolling_out: bool,
    /// The number of the revision that the pods ran before that rollout, as `kubectl rollout undo` takes it.
    pub undo_revision: Option<u64>,
    /// The Helm release that the StatefulSet belongs to.
    pub helm_release: Option<String>,
}
