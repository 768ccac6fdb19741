//! The account of nodes that Kubernetes does not run, or whose containers it kills, and the step that helps there.
//!
//! Invariants:
//! - The command that is offered for copying does no harm when it is pasted twice, or if the machine is alive after all.
//! - A change to the pod template makes Kubernetes replace running pods, even while another is down. A step says so.

use super::{Command, NextStep, Wording};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use crate::fault::detail::Detail;
use crate::fault::finding::Finding;
use api::pod::{ContainerExit, Pod, PodState, StatefulSet, set_and_ordinal};
use program::headline::fill;
use program::shell_word;

/// Returns `None` if the pods of the finding's nodes add nothing to the usual words for its cause.
pub(super) fn wording(finding: &Finding, view: &ClusterView) -> Option<Wording> {
    if finding.detail == Detail::Pod {
        return absent_pods(finding, view);
    }

    let node = finding.nodes.first()?;
    let pod = view.pod(node)?;
    match finding.cause {
        Cause::Unreachable if finding.nodes.len() == 1 => {
            let machine = pod.machine.as_ref()?;
            let purpose = format!("Check that the machine {machine} is running, and that its network works");
            Some(Wording {
                title: Some(format!("{node} can't be reached on the machine {machine}")),
                next_step: Some(NextStep::to(&purpose, describe_machine(machine))),
                ..Wording::default()
            })
        }
        Cause::Crashed | Cause::CrashLoop if view.is_pod_irreplaceable(node) => {
            let purpose = format!(
                "Leave it to Kubernetes to restart {node}. Do not delete its pod, because another node's new pod is \
                 not running. To see why it ended"
            );
            let title = memory_title(finding.cause, &finding.nodes, view);
            let next_step = Some(NextStep::to(&purpose, describe_pod(pod)));
            Some(Wording { title, next_step, ..Wording::default() })
        }
        cause => Some(Wording {
            title: Some(memory_title(cause, &finding.nodes, view)?),
            next_step: raise_memory_limit(pod, view.memory_kill(cause, node)?, view),
            ..Wording::default()
        }),
    }
}

/// Words an incident about absent pods. If their states differ, it is about those that have a definite obstacle.
fn absent_pods(finding: &Finding, view: &ClusterView) -> Option<Wording> {
    let absent = Vec::from_iter(finding.nodes.iter().filter_map(|node| Some((node, view.absent_pod(node)?))));
    let (node, pod) = *absent.iter().min_by_key(|(_, pod)| is_being_replaced(pod))?;
    let alike = absent.iter().filter(|(_, other)| other.state == pod.state);
    let nodes = Vec::from_iter(alike.map(|(node, _)| (*node).clone()));

    let no_repair = match pod.state {
        PodState::MachineDown => {
            "a second pod on the same data would be unsafe while the machine may still run"
        }
        PodState::Failing => {
            "Kubernetes keeps restarting the container, and a new pod would fail in the same way"
        }
        _ => "it takes a change in Kubernetes that only you can make",
    };
    Some(Wording {
        title: memory_title(finding.cause, &nodes, view).or_else(|| title(pod, &nodes)),
        no_repair: Some(no_repair.to_owned()),
        next_step: Some(next_step(node, pod, view)),
        ..Wording::default()
    })
}

/// Whether the pod is in a state that every replacement passes through.
fn is_being_replaced(pod: &Pod) -> bool {
    use PodState::*;
    matches!(pod.state, Terminating | Evicted | Missing | Starting | Initializing)
}

fn title(pod: &Pod, nodes: &[String]) -> Option<String> {
    use PodState::*;

    // These two titles name a value from the pod.
    if let (MachineDown, [node], Some(machine)) = (&pod.state, nodes, &pod.machine) {
        return Some(format!("The machine {machine}, which runs {node}, is not ready"));
    }
    if pod.state == ScaledDown {
        let replicas = pod.stateful_set.as_ref()?.replicas;
        let title = fill("NODE [has|have] no pod, because the StatefulSet was scaled to", "NODE", nodes, "");
        return Some(format!("{title} {replicas}"));
    }

    let template = match pod.state {
        MachineDown => "Kubernetes has lost contact with the [machine|machines] of NODE",
        ImageUnavailable => "NODE can't start, because Kubernetes can't pull [its|their] image",
        Unschedulable => "NODE can't start, because Kubernetes finds no machine for [its pod|their pods]",
        Misconfigured => "NODE can't start, because Kubernetes can't create [its container|their containers]",
        VolumeUnavailable => "NODE can't start, because Kubernetes can't mount one of [its|their] volumes",
        Refused => "NODE can't start, because Kubernetes refuses to create [its pod|their pods]",
        InitFailed => "NODE can't start, because an init container fails",
        Initializing => "NODE [is|are] waiting for an init container",
        Starting => "Kubernetes has not finished starting NODE",
        Evicted => "NODE [was|were] evicted, and [has|have] no new pod yet",
        Terminating => "Kubernetes is deleting the [pod|pods] of NODE",
        Missing => "Kubernetes has no pod for NODE",
        _ => return None,
    };

    Some(fill(template, "NODE", nodes, "a node"))
}

/// The title for nodes that were all killed at a memory limit.
fn memory_title(cause: Cause, nodes: &[String], view: &ClusterView) -> Option<String> {
    let kills: Option<Vec<_>> = nodes.iter().map(|node| view.memory_kill(cause, node)).collect();
    let limit = kills?.first().copied()?.memory_limit.as_ref()?;
    let template = match cause {
        Cause::Crashed => "NODE [was|were] killed at [its|their] memory limit of",
        _ => "NODE [keeps|keep] being killed at [its|their] memory limit of",
    };
    Some(format!("{} {limit} (OOMKilled)", fill(template, "NODE", nodes, "a node")))
}

fn next_step(node: &str, pod: &Pod, view: &ClusterView) -> NextStep {
    use PodState::*;
    let is_template_blameless = matches!(pod.state, MachineDown | ScaledDown | Terminating | Evicted);
    if is_template_blameless {
        return for_state(node, pod, view);
    }
    let Some(set) = &pod.stateful_set else {
        return for_state(node, pod, view);
    };

    // A StatefulSet may wait for ever for a broken pod to become ready, instead of replacing it.
    if pod.is_outdated() && !view.is_pod_irreplaceable(node) {
        let purpose = "The StatefulSet has changed since this pod was made. Have Kubernetes replace the pod";
        return NextStep::to(purpose, delete_pod(pod));
    }
    if !pod.is_in_rollout() {
        return for_state(node, pod, view);
    }

    // An undo restarts the nodes that already run the new revision, without waiting for this one.
    let has_working_pod =
        view.reporting().any(|(other, _)| view.pod(other.name()).is_some_and(Pod::is_in_rollout));
    if has_working_pod && view.has_majority() && view.quorum.can_lose == 0 {
        return for_state(node, pod, view).then(
            "Undo the unfinished rollout only if that fails. Unless the controller holds it, the undo restarts \
             another node, and so briefly stops the cluster.",
        );
    }
    undo_rollout(pod, set)
}

fn undo_rollout(pod: &Pod, set: &StatefulSet) -> NextStep {
    // Without the number, a second undo would bring the broken revision back.
    let resource = set_resource(pod);
    let step = match set.undo_revision {
        Some(number) => NextStep::to(
            "Fix what Kubernetes reports, or undo it",
            kubectl(pod, &format!("rollout undo {resource} --to-revision={number}")),
        ),
        None => NextStep::to(
            "Fix what Kubernetes reports, or go back to an earlier revision. To list those",
            kubectl(pod, &format!("rollout history {resource}")),
        ),
    };
    let mut step = step.after("A rollout has stopped at this pod.");

    if let Some(release) = &set.helm_release {
        let rollback = format!("helm -n {} rollback {}", shell_word(&pod.namespace), shell_word(release));
        step = step
            .then(&format!("If the change came from Helm, use `{rollback}` instead, or correct the value."));
    }
    if pod.revision.is_some() {
        step = step.then(&format!("If the broken pod stays, run {}.", delete_pod(pod)));
    }
    step
}

/// The step that the pod's state alone suggests.
fn for_state(node: &str, pod: &Pod, view: &ClusterView) -> NextStep {
    use PodState::*;
    let particular = match pod.state {
        MachineDown => pod.machine.as_deref().map(bring_machine_back),
        ScaledDown => pod.stateful_set.as_ref().map(|set| scale_back(pod, set, view)),
        Failing => {
            view.memory_kill(Cause::CrashLoop, node).and_then(|kill| raise_memory_limit(pod, kill, view))
        }
        _ => None,
    };
    if let Some(step) = particular {
        return step;
    }

    let advice = match pod.state {
        ImageUnavailable => "Correct the image's name or its pull secret, or push the image.",
        Unschedulable => {
            "Add or uncordon a machine that has what the scheduler names, or lower the pod's requests."
        }
        Misconfigured => {
            "Create the Secret, ConfigMap or key that Kubernetes names, or correct the pod's settings."
        }
        VolumeUnavailable => "Provide the volume, Secret or ConfigMap that Kubernetes names.",
        Refused => "Raise the quota, or satisfy the admission rule, that Kubernetes names.",
        Missing => "Check that the StatefulSet was not scaled down, and that it may create pods.",
        Failing | InitFailed => "Fix the error with which the container ends.",
        _ => "Find out what Kubernetes is waiting for.",
    };
    let (purpose, command) = match (pod.state, &pod.init_container) {
        (Refused | Missing, _) => {
            ("To see the StatefulSet's events", kubectl(pod, &format!("describe {}", set_resource(pod))))
        }
        (_, Some(container)) => {
            let logs = format!("logs {} -c {}", shell_word(&pod.name), shell_word(container));
            ("To read the init container's log", kubectl(pod, &logs))
        }
        _ => ("To see the pod's events", describe_pod(pod)),
    };

    let step = NextStep::to(purpose, command).after(advice);
    if matches!(pod.state, Failing | InitFailed) && !view.is_pod_irreplaceable(node) {
        return step.then(&format!("Once it is fixed, {} saves the wait for the next try.", delete_pod(pod)));
    }
    step
}

/// Moving a pod while its old process may still run could put two processes on one data directory. So the command that
/// does it comes with its condition, and is not offered for copying.
fn bring_machine_back(machine: &str) -> NextStep {
    let taint = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
    let move_pods = Command::anywhere(format!("kubectl taint node {} {taint}", shell_word(machine)));
    NextStep::to(&format!("Bring the machine {machine} back. To see its state"), describe_machine(machine)).then(
        &format!(
            "Only if it is certainly powered off, have Kubernetes move its pods with {move_pods}, and remove that \
             taint when the machine is back."
        ),
    )
}

fn scale_back(pod: &Pod, set: &StatefulSet, view: &ClusterView) -> NextStep {
    if set.count == Some(set.replicas) && view.has_majority() {
        let purpose = "The count was lowered, but the controller has not removed this member. To see why";
        return NextStep::to(purpose, kubectl(pod, "logs controller-0"));
    }

    let members = view.nodes.iter().filter(|node| !view.non_members.iter().any(|name| name == node.name()));
    let ordinals = members.filter_map(|node| Some(set_and_ordinal(&view.pod(node.name())?.name)?.1));
    let replicas = ordinals.map(|ordinal| ordinal.saturating_add(1)).chain(set.count).max().unwrap_or(1);
    let scale = kubectl(pod, &format!("scale {} --replicas={replicas}", set_resource(pod)));

    let step = NextStep::to("Scaling removes no member, so give every member its pod again", scale);
    match set.helm_release {
        Some(_) => step.then("To run fewer nodes, lower the Helm value `replicas`."),
        None => step,
    }
}

fn raise_memory_limit(pod: &Pod, kill: &ContainerExit, view: &ClusterView) -> Option<NextStep> {
    let limit = doubled(kill.memory_limit.as_ref()?)?;
    let container = shell_word(&kill.container);
    let arguments = format!("set resources {} -c {container} --limits=memory={limit}", set_resource(pod));

    let raise = kubectl(pod, &arguments);

    // A rollout begins with the highest ordinal, and does not wait for a lower one that is down.
    let position = set_and_ordinal(&pod.name).map(|(_, ordinal)| ordinal.saturating_add(1));
    let is_replaced_first = pod.stateful_set.as_ref().is_some_and(|set| Some(set.replicas) == position);
    let would_cost_quorum = view.has_majority() && view.quorum.can_lose == 0 && !is_replaced_first;
    let mut step = if would_cost_quorum {
        NextStep::to("To see the pod's limit and its restarts", describe_pod(pod)).then(&format!(
            "Unless the controller holds the rollout, raising the limit restarts a healthy node first, which briefly \
             stops the cluster. When you can afford that, run {raise}."
        ))
    } else {
        NextStep::to("Raise the memory limit", raise).then("That restarts the nodes in turn.")
    };
    if pod.stateful_set.as_ref().is_some_and(|set| set.helm_release.is_some()) {
        step =
            step.then("To keep the limit, set it in the Helm value `coordinator.resources.limits.memory`.");
    }
    Some(step)
}

/// Twice a quantity such as `512Mi`. Kubernetes stores each as a whole number with a unit.
fn doubled(quantity: &str) -> Option<String> {
    let number = quantity.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &quantity[number.len()..];
    Some(format!("{}{unit}", number.parse::<u64>().ok()?.checked_mul(2)?))
}

fn kubectl(pod: &Pod, arguments: &str) -> Command {
    Command::anywhere(format!("kubectl -n {} {arguments}", shell_word(&pod.namespace)))
}

fn describe_pod(pod: &Pod) -> Command {
    kubectl(pod, &format!("describe pod {}", shell_word(&pod.name)))
}

fn delete_pod(pod: &Pod) -> Command {
    kubectl(pod, &format!("delete pod {}", shell_word(&pod.name)))
}

fn describe_machine(machine: &str) -> Command {
    Command::anywhere(format!("kubectl describe node {}", shell_word(machine)))
}

/// The pod's StatefulSet, as kubectl names it.
fn set_resource(pod: &Pod) -> String {
    let name = set_and_ordinal(&pod.name).map_or(pod.name.as_str(), |(set, _)| set);
    shell_word(&format!("statefulset/{name}"))
}

#[cfg(test)]
mod tests;
