//! Holds the nodes' rollouts while the cluster can't spare a node.
//!
//! Kubernetes rolls a StatefulSet from its highest ordinal down. With `podManagementPolicy: Parallel` it does not look at
//! the pods that it has yet to reach, and a rollout ignores the disruption budget. So it would stop a ready pod while a
//! lower one is down. The controller prevents that through the StatefulSet's `updateStrategy`, which the chart leaves
//! unset. It does so as soon as a pod is down, because Kubernetes acts on a new template at once.
//!
//! A pod that is down with an old template is replaced by the controller. With the feature gate
//! `MaxUnavailableStatefulSet`, Kubernetes may replace no pod at all while one is down, not even that one.
//!
//! Invariant: the controller changes only the default strategy, or one that it has set itself.

#[cfg(test)]
mod tests;

use crate::Error;
use crate::events::announce;
use crate::objects::{MAX_COUNT, Pod, StatefulSet, node_name};
use jiff::{SignedDuration, Timestamp};
use kubernetes::Api;
use serde_json::{Value, json};

/// Marks a strategy as the controller's.
const HELD_ANNOTATION: &str = "holdfast/rollout-held";
/// An operator turns holds off by setting this annotation to `false`.
const SWITCH_ANNOTATION: &str = "holdfast/hold-rollouts";
/// A rollout is stuck if its new pod takes this long to get ready, or the old one stays this long past its end.
const PATIENCE: SignedDuration = SignedDuration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// Kubernetes' default.
    Rolling,
    /// A partition above every ordinal. Unlike `OnDelete`, it lets `helm --wait` wait for the pod that is down.
    Held,
    /// For a pod that is down with the old template, which may be the cause. Below a partition it would get that again.
    OnDelete,
}

impl Strategy {
    /// Returns `None` for a strategy that an operator has set.
    fn of(set: &StatefulSet) -> Option<Strategy> {
        let is_ours = set.metadata.annotations.contains_key(HELD_ANNOTATION);
        let strategy = &set.spec.update_strategy;
        let partition = strategy["rollingUpdate"]["partition"].as_u64().unwrap_or(0);

        match (strategy["type"] == "OnDelete", partition) {
            (false, 0) => Some(Strategy::Rolling),
            (false, _) if is_ours && partition == u64::from(MAX_COUNT) => Some(Strategy::Held),
            (true, _) if is_ours => Some(Strategy::OnDelete),
            _ => None,
        }
    }

    /// Sets this strategy, unless it is the `present` one.
    async fn replace(self, present: Strategy, api: &Api, set: &StatefulSet) -> Result<(), Error> {
        let has_stale_mark =
            self == Strategy::Rolling && set.metadata.annotations.contains_key(HELD_ANNOTATION);
        if self != present || has_stale_mark {
            api.patch::<Value>(&StatefulSet::path(api)?, &self.patch(set)).await?;
            tracing::info!(strategy = ?self, "the nodes' update strategy has changed");
        }
        Ok(())
    }

    /// The patch that sets this strategy. It fails if the StatefulSet has changed since it was read.
    fn patch(self, set: &StatefulSet) -> Value {
        let rolling =
            |partition: u32| json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}});
        let (mark, strategy) = match self {
            Strategy::Rolling => (None, rolling(0)),
            Strategy::Held => (Some("true"), rolling(MAX_COUNT)),
            Strategy::OnDelete => (Some("true"), json!({"type": "OnDelete", "rollingUpdate": null})),
        };
        json!({
            "metadata": {"resourceVersion": set.metadata.resource_version, "annotations": {HELD_ANNOTATION: mark}},
            "spec": {"updateStrategy": strategy},
        })
    }
}

/// The StatefulSet with its pods, at one moment.
struct Rollout {
    set: StatefulSet,
    /// The pod of each ordinal below `replicas`, if it exists.
    pods: Vec<Option<Pod>>,
    /// How many members there should be. After `kubectl scale`, some may have no pod.
    count: usize,
    now: Timestamp,
}

impl Rollout {
    async fn read(api: &Api, set: StatefulSet, count: u32) -> Result<Rollout, Error> {
        let mut pods = Vec::new();
        for ordinal in 0..set.spec.replicas.min(MAX_COUNT) {
            pods.push(api.get::<Pod>(&Pod::path(api, ordinal)?).await?);
        }
        Ok(Rollout { set, pods, count: count as usize, now: Timestamp::now() })
    }

    /// The strategy that should follow the `present` one.
    fn strategy(&self, present: Strategy) -> Strategy {
        // Without a quorum no pod is ready, and a rollout may be the cure. But one that was held may have a broken
        // template, which must not spread to the nodes that the quorum needs.
        let Some(highest_ready) = (0..self.pods.len()).rfind(|ordinal| self.is_ready(*ordinal)) else {
            let was_held = present != Strategy::Rolling && self.is_under_way();
            return if was_held { Strategy::OnDelete } else { Strategy::Rolling };
        };

        // Kubernetes itself waits for the pods above the highest ready one.
        let is_in_the_way = |ordinal: usize| !self.is_ready(ordinal) && !self.is_being_rolled(ordinal);
        let lacks_pods = self.pods.len() < self.count;
        if !lacks_pods && !(0..highest_ready).any(is_in_the_way) {
            return Strategy::Rolling;
        }

        let needs_new_template = |ordinal: usize| !self.is_ready(ordinal) && !self.is_updated(ordinal);
        if self.is_under_way() && (0..self.pods.len()).any(needs_new_template) {
            Strategy::OnDelete
        } else {
            Strategy::Held
        }
    }

    fn pod(&self, ordinal: usize) -> Option<&Pod> {
        self.pods.get(ordinal)?.as_ref()
    }

    fn is_ready(&self, ordinal: usize) -> bool {
        self.pod(ordinal).is_some_and(|pod| pod.is_ready() && !pod.is_stopping())
    }

    /// Whether the ordinal has a pod with the newest template that is not stopping.
    fn is_updated(&self, ordinal: usize) -> bool {
        self.pod(ordinal).is_some_and(|pod| !self.is_outdated(pod) && !pod.is_stopping())
    }

    fn is_outdated(&self, pod: &Pod) -> bool {
        pod.revision() != Some(&self.set.status.update_revision)
    }

    /// Whether a rollout has yet to finish. A rollback shows only in the pods, and the last pod's turn only in the status.
    fn is_under_way(&self) -> bool {
        let status = &self.set.status;
        status.current_revision != status.update_revision
            || self.pods.iter().flatten().any(|pod| self.is_outdated(pod))
    }

    /// Whether a rollout has reached this ordinal, and is not stuck there. Kubernetes then waits for its pod.
    fn is_being_rolled(&self, ordinal: usize) -> bool {
        let is_reached = (ordinal + 1..self.pods.len()).all(|higher| self.is_updated(higher));
        let is_overdue = |since: Timestamp| self.now.duration_since(since) > PATIENCE;
        let is_stuck = self.pod(ordinal).is_some_and(|pod| match pod.metadata.deletion_timestamp {
            Some(must_end_at) => is_overdue(must_end_at),
            None => !self.is_outdated(pod) && is_overdue(pod.metadata.creation_timestamp),
        });
        self.is_under_way() && is_reached && !is_stuck
    }

    /// A pod that is down with an old template, if it is safe to delete it now.
    fn pod_to_replace(&self) -> Option<(usize, &Pod)> {
        // An unready node may still vote, so the quorum must not depend on it.
        let ready = (0..self.pods.len()).filter(|ordinal| self.is_ready(*ordinal)).count();
        let is_one_on_its_way = self.pods.iter().any(|pod| pod.as_ref().is_none_or(Pod::is_stopping));
        if 2 * ready <= self.count.max(self.pods.len()) || is_one_on_its_way {
            return None;
        }

        // If a pod is down with the new template, that template may be broken. A rollback's has worked before.
        let is_rollback = self.set.status.current_revision == self.set.status.update_revision;
        let is_down_when_updated = |ordinal: usize| self.is_updated(ordinal) && !self.is_ready(ordinal);
        if !is_rollback && (0..self.pods.len()).any(is_down_when_updated) {
            return None;
        }

        let ordinal =
            (0..self.pods.len()).find(|ordinal| !self.is_ready(*ordinal) && !self.is_updated(*ordinal))?;
        Some((ordinal, self.pod(ordinal)?))
    }

    /// The nodes without a ready pod, as a list for people.
    fn down_nodes(&self) -> String {
        let down = (0..self.count.max(self.pods.len())).filter(|ordinal| !self.is_ready(*ordinal));
        Vec::from_iter(down.map(|ordinal| node_name(ordinal as u32))).join(", ")
    }
}

/// Sets the strategy that the pods call for. Fails while it holds a rollout, so that an Event says why.
pub async fn round(api: &Api) -> Result<(), Error> {
    let set = StatefulSet::read(api).await?;
    let Some(present) = Strategy::of(&set) else { return Ok(()) };

    // The manifests of 0.3.0 have no count. Going back to them must not be held by a controller that is left over.
    let is_switched_off =
        set.metadata.annotations.get(SWITCH_ANNOTATION).is_some_and(|value| value == "false");
    let (Ok(count), false) = (set.count(), is_switched_off) else {
        return Strategy::Rolling.replace(present, api, &set).await;
    };
    // Until Kubernetes has seen the newest template, the status names the wrong revision.
    if set.status.observed_generation < set.metadata.generation {
        return Ok(());
    }

    let rollout = Rollout::read(api, set, count).await?;
    let wanted = rollout.strategy(present);
    wanted.replace(present, api, &rollout.set).await?;
    if !rollout.is_under_way() {
        return Ok(());
    }

    // The next pod gets the new template only if Kubernetes has seen a strategy without a partition, which takes a round.
    if present == wanted
        && wanted != Strategy::Held
        && let Some((ordinal, pod)) = rollout.pod_to_replace()
    {
        Pod::delete(api, ordinal as u32, Some(&pod.metadata.uid)).await?;
        let message = format!("{} is down, so it gets the new template first", node_name(ordinal as u32));
        announce(api, "ReplacingPod", &message).await;
    }

    if wanted == Strategy::Rolling {
        return Ok(());
    }
    Err(Error::RolloutHeld { nodes: rollout.down_nodes() })
}
