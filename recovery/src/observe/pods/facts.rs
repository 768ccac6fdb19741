//! PURE. Works out from Kubernetes' objects whether a pod runs its node, and if not, why.
//!
//! The pod alone shows most reasons. Its StatefulSet, its machine and the events add the rest, if the daemon may read them.

use super::objects::{ContainerStatus, Event, Machine, PodObject, SetObject, Terminated};
use api::last_words::Exit;
use api::pod::{ContainerExit, Pod, PodState, StatefulSet, quotation, set_and_ordinal};
use jiff::{SignedDuration, Timestamp};

/// A pod that outlives its grace period by this long is on a machine that is gone.
const OVERDUE: SignedDuration = SignedDuration::from_secs(60);
/// A container that ends within this time of its start has failed to start.
const SHORT_RUN: SignedDuration = SignedDuration::from_secs(30);
/// After this many restarts, a container that still fails to start counts as failing at every start.
const FAILING_RESTARTS: u32 = 2;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const REVISION_LABEL: &str = "controller-revision-hash";
const COUNT_ANNOTATION: &str = "holdfast/replicas";
const HELM_ANNOTATION: &str = "meta.helm.sh/release-name";

/// What the daemon has read about one pod.
#[derive(Debug, Clone, Copy, Default)]
pub struct Objects<'a> {
    /// `None` if there is no such pod.
    pub pod: Option<&'a PodObject>,
    pub set: Option<&'a SetObject>,
    pub machine: Option<&'a Machine>,
    /// The pod's events, or its StatefulSet's if there is no pod.
    pub events: &'a [Event],
}

/// A pod's state, with Kubernetes' words for it.
struct Status {
    state: PodState,
    reason: String,
    init_container: Option<String>,
}

impl Status {
    fn new(state: PodState, reason: &str, message: &str) -> Status {
        let parts = Vec::from_iter([reason, message].into_iter().filter(|part| !part.is_empty()));
        Status { state, reason: quotation(&parts.join(": ")), init_container: None }
    }

    fn unexplained(state: PodState) -> Status {
        Status::new(state, "", "")
    }

    fn of_end(state: PodState, end: &Terminated) -> Status {
        let reason = format!("{}, exit code {}", end.reason, end.exit_code);
        Status::new(state, &reason, &exit_of(end).last_error.unwrap_or_default())
    }
}

/// The facts about the pod `name`, apart from its node and the ages of its state.
pub fn of(name: &str, namespace: &str, objects: Objects<'_>, now: Timestamp) -> Pod {
    let status = status(name, objects, now);
    let pod_label = |key: &str| objects.pod?.metadata.labels.get(key).cloned();
    let machine_zone = objects.machine.and_then(|machine| machine.metadata.labels.get(ZONE_LABEL).cloned());

    let mut facts = Pod::default();
    name.clone_into(&mut facts.name);
    namespace.clone_into(&mut facts.namespace);
    facts.machine = objects.pod.and_then(|pod| pod.spec.node_name.clone());
    // Newer releases of Kubernetes copy the machine's zone to its pods.
    facts.zone = machine_zone.or_else(|| pod_label(ZONE_LABEL));
    facts.state = status.state;
    facts.reason = status.reason;
    facts.init_container = status.init_container;
    facts.revision = pod_label(REVISION_LABEL);
    facts.last_exit = objects.pod.and_then(last_exit);
    facts.stateful_set = objects.set.map(stateful_set);
    facts
}

fn status(name: &str, objects: Objects<'_>, now: Timestamp) -> Status {
    let is_scaled_away = set_and_ordinal(name)
        .zip(objects.set)
        .is_some_and(|((_, ordinal), set)| ordinal >= set.spec.replicas);
    if is_scaled_away && objects.pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()) {
        return Status::unexplained(PodState::ScaledDown);
    }

    let Some(pod) = objects.pod else {
        let is_attempt =
            |event: &&Event| matches!(event.reason.as_str(), "FailedCreate" | "SuccessfulCreate");
        return match latest(objects.events.iter().filter(is_attempt)) {
            Some(event) if event.reason == "FailedCreate" => {
                Status::new(PodState::Refused, &event.reason, &event.message)
            }
            _ => Status::unexplained(PodState::Missing),
        };
    };

    // The order matters. A machine that is down leaves its containers' last state in the pod, and so does an eviction.
    machine_down(pod, objects.machine, now)
        .or_else(|| leaving(pod))
        .or_else(|| unschedulable(pod))
        .or_else(|| container_not_created(pod))
        .or_else(|| in_init_container(pod))
        .or_else(|| started(pod, now))
        .unwrap_or_else(|| being_set_up(pod, objects.events))
}

fn machine_down(pod: &PodObject, machine: Option<&Machine>, now: Timestamp) -> Option<Status> {
    if let Some(ready) = machine.and_then(Machine::unreadiness) {
        return Some(Status::new(PodState::MachineDown, &ready.reason, &ready.message));
    }

    // The pod shows it too. A kubelet changes both of these conditions together, but when it falls silent, the control
    // plane changes only `Ready`. And a deleted pod stays until its kubelet confirms that it has ended.
    let is_marked_unready =
        pod.is("ContainersReady") && !pod.is("Ready") && pod.spec.readiness_gates.is_empty();
    let is_overdue = pod.metadata.deletion_timestamp.is_some_and(|due| now.duration_since(due) >= OVERDUE);
    let is_down = is_marked_unready || (is_overdue && machine.is_none() && pod.status.phase == "Running");
    is_down.then(|| Status::unexplained(PodState::MachineDown))
}

/// The status of a pod that is being deleted, or that its kubelet has given up.
fn leaving(pod: &PodObject) -> Option<Status> {
    if pod.status.phase == "Failed" && !pod.status.reason.is_empty() {
        return Some(Status::new(PodState::Evicted, &pod.status.reason, &pod.status.message));
    }
    if let Some(disruption) = pod.condition("DisruptionTarget").filter(|condition| condition.is_true()) {
        return Some(Status::new(PodState::Evicted, &disruption.reason, &disruption.message));
    }
    pod.metadata.deletion_timestamp.map(|_| Status::unexplained(PodState::Terminating))
}

fn unschedulable(pod: &PodObject) -> Option<Status> {
    let scheduled = pod.condition("PodScheduled").filter(|condition| !condition.is_true())?;
    Some(Status::new(PodState::Unschedulable, &scheduled.reason, &scheduled.message))
}

fn container_not_created(pod: &PodObject) -> Option<Status> {
    let mut containers = pod.status.init_container_statuses.iter().chain(&pod.status.container_statuses);
    containers.find_map(|container| {
        let waiting = container.state.waiting.as_ref()?;
        let state = match waiting.reason.as_str() {
            "ErrImagePull"
            | "ImagePullBackOff"
            | "ErrImageNeverPull"
            | "InvalidImageName"
            | "ImageInspectError"
            | "RegistryUnavailable"
            | "SignatureValidationFailed" => PodState::ImageUnavailable,
            "CreateContainerConfigError" | "CreateContainerError" => PodState::Misconfigured,
            _ => return None,
        };
        Some(Status::new(state, &waiting.reason, &waiting.message))
    })
}

fn in_init_container(pod: &PodObject) -> Option<Status> {
    if pod.is("Initialized") {
        return None;
    }

    // Init containers run in their order, but a sidecar among them keeps running. So the last one that has begun counts.
    pod.status.init_container_statuses.iter().rev().find_map(|container| {
        let status = match container.last_end() {
            Some(end) if end.exit_code != 0 => Status::of_end(PodState::InitFailed, end),
            _ if container.state.running.is_some() => Status::unexplained(PodState::Initializing),
            _ => return None,
        };
        Some(Status { init_container: Some(container.name.clone()), ..status })
    })
}

/// The status of a pod whose containers run, or have run.
fn started(pod: &PodObject, now: Timestamp) -> Option<Status> {
    let containers = &pod.status.container_statuses;
    if let Some(end) = containers.iter().find_map(|container| failed_start(container, now)) {
        return Some(Status::of_end(PodState::Failing, end));
    }
    if let Some(end) = containers.iter().find_map(ContainerStatus::end) {
        return Some(Status::of_end(PodState::Exited, end));
    }

    // All containers must be running, because a running sidecar alone says nothing about the node.
    let all_run =
        !containers.is_empty() && containers.iter().all(|container| container.state.running.is_some());
    all_run.then(|| Status::unexplained(PodState::Running))
}

/// The last end of a container that fails at every start. Its present run counts as a success once it is ready, or has
/// lasted.
fn failed_start(container: &ContainerStatus, now: Timestamp) -> Option<&Terminated> {
    let end = container.last_end()?;
    let run_time = end.finished_at?.duration_since(end.started_at?);
    // A container whose program could not be run has 1970 as its start.
    let was_short = run_time < SHORT_RUN || end.reason == "StartError";

    let running_since = container.state.running.as_ref().and_then(|running| running.started_at);
    let has_recovered =
        container.ready || running_since.is_some_and(|at| now.duration_since(at) >= SHORT_RUN);
    (container.restart_count >= FAILING_RESTARTS && was_short && !has_recovered).then_some(end)
}

/// The status of a pod in which nothing has run yet. Only its events say what takes so long.
fn being_set_up(pod: &PodObject, events: &[Event]) -> Status {
    if let Some(event) = latest(events.iter()) {
        let is_about_volume =
            matches!(event.reason.as_str(), "FailedMount" | "FailedAttachVolume" | "FailedMapVolume");
        let state = if is_about_volume { PodState::VolumeUnavailable } else { PodState::Starting };
        return Status::new(state, &event.reason, &event.message);
    }

    let waiting = pod.status.container_statuses.iter().find_map(|container| container.state.waiting.as_ref());
    Status::new(PodState::Starting, waiting.map_or(&pod.status.phase, |waiting| &waiting.reason), "")
}

/// The latest event. Most events are dated in whole seconds, and a warning wins a tie.
fn latest<'a>(events: impl Iterator<Item = &'a Event>) -> Option<&'a Event> {
    events.max_by_key(|event| {
        let at = event.last_timestamp.or(event.event_time);
        (at.map(Timestamp::as_second), event.kind == "Warning")
    })
}

fn last_exit(pod: &PodObject) -> Option<ContainerExit> {
    let ends = pod.status.container_statuses.iter().filter_map(|it| Some((&it.name, it.last_end()?)));
    let (name, end) = ends.max_by_key(|(_, end)| end.finished_at)?;
    let container = pod.spec.containers.iter().find(|container| container.name == *name);

    let mut last = ContainerExit::default();
    last.container.clone_from(name);
    last.at = end.finished_at.unwrap_or_default();
    last.exit = exit_of(end);
    last.memory_limit = container.and_then(|container| container.resources.limits.get("memory").cloned());
    Some(last)
}

fn exit_of(end: &Terminated) -> Exit {
    let mut exit = Exit::of_container(end.exit_code);
    exit.out_of_memory = end.reason == "OOMKilled";
    if exit.is_own_failure() {
        exit.quote(&quotation(end.message.trim_end().lines().last().unwrap_or_default()));
    }
    exit
}

fn stateful_set(set: &SetObject) -> StatefulSet {
    let annotations = &set.metadata.annotations;

    let mut facts = StatefulSet::default();
    facts.replicas = set.spec.replicas;
    facts.count = annotations.get(COUNT_ANNOTATION).and_then(|count| count.parse().ok());
    facts.revision.clone_from(&set.status.update_revision);
    facts.is_rolling_out = set.is_rolling_out();
    facts.undo_revision = set.current_revision_number;
    facts.helm_release = annotations.get(HELM_ANNOTATION).cloned();
    facts
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    const NOW: &str = "2026-01-01T10:00:00Z";

    fn parse<T: DeserializeOwned>(object: Value) -> T {
        serde_json::from_value(object).unwrap()
    }

    fn facts(objects: Objects<'_>) -> Pod {
        of("coordinator-2", "ci", objects, NOW.parse().unwrap())
    }

    fn facts_of_pod(pod: Value) -> Pod {
        let pod: PodObject = parse(pod);
        facts(Objects { pod: Some(&pod), ..Objects::default() })
    }

    fn with_container(container: Value) -> Value {
        json!({"status": {"containerStatuses": [container]}})
    }

    fn short_run(reason: &str, exit_code: i32) -> Value {
        json!({"terminated": {"reason": reason, "exitCode": exit_code, "message": "listening\nno `disk`\n",
            "startedAt": "2026-01-01T09:59:50Z", "finishedAt": "2026-01-01T09:59:51Z"}})
    }

    #[test]
    fn the_pod_alone_shows_most_reasons() {
        use PodState::*;
        let waits = |reason: &str| {
            with_container(json!({"state": {"waiting": {"reason": reason, "message": "why"}}}))
        };
        let restarted = |count: u32, state: Value, ready: bool| {
            let last = short_run("Error", 1);
            with_container(json!({"restartCount": count, "ready": ready, "state": state, "lastState": last}))
        };
        let has = |conditions: Value| json!({"status": {"conditions": conditions}});
        let init =
            |state: Value| json!({"status": {"initContainerStatuses": [{"name": "enter", "state": state}]}});
        let deleted =
            |due: &str| json!({"metadata": {"deletionTimestamp": due}, "status": {"phase": "Running"}});
        let running = json!({"running": {"startedAt": NOW}});
        let back_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let error = "Error, exit code 1: no 'disk'";

        let unplaced =
            json!([{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "why"}]);
        let drained =
            json!([{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}]);
        let abandoned =
            json!([{"type": "ContainersReady", "status": "True"}, {"type": "Ready", "status": "False"}]);
        let pressed = json!({"status": {"phase": "Failed", "reason": "Evicted", "message": "why"}});

        for (pod, state, reason) in [
            (waits("ImagePullBackOff"), ImageUnavailable, "ImagePullBackOff: why"),
            (waits("CreateContainerConfigError"), Misconfigured, "CreateContainerConfigError: why"),
            (waits("ContainerCreating"), Starting, "ContainerCreating"),
            (has(unplaced), Unschedulable, "Unschedulable: why"),
            (has(drained), Evicted, "EvictionByEvictionAPI"),
            (pressed, Evicted, "Evicted: why"),
            (has(abandoned), MachineDown, ""),
            (deleted(NOW), Terminating, ""),
            (deleted("2026-01-01T09:58:00Z"), MachineDown, ""),
            (init(running.clone()), Initializing, ""),
            (init(short_run("Error", 1)), InitFailed, error),
            (restarted(1, back_off.clone(), false), Exited, error),
            (restarted(2, back_off, false), Failing, error),
            (restarted(3, running.clone(), false), Failing, error),
            (restarted(3, running, true), Running, ""),
        ] {
            let facts = facts_of_pod(pod);
            assert_eq!((facts.state, facts.reason.as_str()), (state, reason));
        }
    }

    #[test]
    fn a_kill_for_memory_has_its_limit_and_quotes_no_log_line() {
        let mut pod = with_container(json!({"name": "coordinator", "state": short_run("OOMKilled", 137)}));
        pod["spec"] =
            json!({"containers": [{"name": "coordinator", "resources": {"limits": {"memory": "2Gi"}}}]});

        let last = facts_of_pod(pod).last_exit.unwrap();
        assert!(last.exit.out_of_memory && last.exit.last_error.is_none(), "{last:?}");
        assert_eq!(last.memory_limit.as_deref(), Some("2Gi"));
    }

    #[test]
    fn the_stateful_set_says_why_there_is_no_pod() {
        let events: Vec<Event> = parse(json!([{"reason": "FailedCreate", "message": "exceeded quota"}]));
        let state = |replicas: u32, events: &[Event]| {
            let set: SetObject = parse(json!({"spec": {"replicas": replicas}}));
            facts(Objects { set: Some(&set), events, ..Objects::default() }).state
        };

        assert_eq!(state(2, &events), PodState::ScaledDown);
        assert_eq!(state(3, &events), PodState::Refused);
        assert_eq!(state(3, &[]), PodState::Missing);
        assert_eq!(facts(Objects::default()).state, PodState::Missing);
    }

    #[test]
    fn a_failed_mount_counts_until_something_later_happens() {
        let pod = PodObject::default();
        let events: Vec<Event> = parse(json!([
            {"type": "Warning", "reason": "FailedMount", "lastTimestamp": NOW},
            {"type": "Normal", "reason": "Scheduled", "lastTimestamp": null, "eventTime": "2026-01-01T10:00:00.5Z"},
            {"type": "Normal", "reason": "Pulling", "lastTimestamp": "2026-01-01T10:00:09Z"},
        ]));
        let state = |events: &[Event]| facts(Objects { pod: Some(&pod), events, ..Objects::default() }).state;

        assert_eq!(state(&events[..2]), PodState::VolumeUnavailable);
        assert_eq!(state(&events), PodState::Starting);
    }

    #[test]
    fn the_machine_gives_its_zone_and_outranks_the_containers() {
        let pod: PodObject = parse(with_container(json!({"state": {"running": {}}})));
        let machine: Machine = parse(json!({
            "metadata": {"labels": {"topology.kubernetes.io/zone": "a"}},
            "status": {"conditions": [{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"}]},
        }));

        let facts = facts(Objects { pod: Some(&pod), machine: Some(&machine), ..Objects::default() });
        assert_eq!((facts.state, facts.reason.as_str()), (PodState::MachineDown, "NodeStatusUnknown"));
        assert_eq!(facts.zone.as_deref(), Some("a"));
    }
}
