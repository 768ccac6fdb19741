"""An operator changes a running installation, rightly or by mistake."""

import json
import re
import time

from . import lab
from .failures import VICTIM, keep_template, spread_nodes
from .image import CTR, NAME
from .installations import CHART, CI, HOLDFAST, describe
from .lab import REPOSITORY
from .trial import SHORT_DNS_TTL, USUAL_DNS_TTL, Trial
from .waiting import attempt, ending_of, run, wait_until

# Long enough for several rounds of the controller, which must do nothing.
HOLD_SECONDS = 20
# Long enough for one round of the controller.
REACTION_SECONDS = 4


def node_uids() -> dict[str, str]:
    return {pod.name: pod.uid for pod in HOLDFAST.pods("coordinator")}


def scale(kind_and_name: str, replicas: int) -> None:
    HOLDFAST.kubectl("scale", kind_and_name, f"--replicas={replicas}")


def rollout(trial: Trial) -> None:
    """The nodes are restarted one by one while names are cached for 30 s. That is no incident."""
    earlier = {record["id"] for record in trial.installation.records()}
    lab.script("dns-ttl", str(USUAL_DNS_TTL))
    trial.undo.callback(lab.script, "dns-ttl", str(SHORT_DNS_TTL))
    # The answers with the short life have to expire first.
    time.sleep(SHORT_DNS_TTL + 3)

    HOLDFAST.kubectl("rollout", "restart", "statefulset/coordinator")
    # This fails if the controller takes an ordinary rollout for one that it must hold.
    HOLDFAST.kubectl("rollout", "status", "statefulset/coordinator", "--timeout=240s")
    trial.installation.await_calm()
    for record in trial.installation.records():
        trial.expect(record["id"] in earlier, f"the rollout is on record as {describe(record)}")


def rollout_while_down(trial: Trial) -> None:
    """A rollout begins while the first node can't start. It stops no other node until that one is back."""
    run("kubectl", "cordon", *lab.MACHINES)
    trial.undo.callback(run, "kubectl", "uncordon", *lab.MACHINES)
    HOLDFAST.kubectl("delete", "pod", "coordinator-0")
    time.sleep(REACTION_SECONDS)
    before = node_uids()

    HOLDFAST.kubectl("rollout", "restart", "statefulset/coordinator")
    time.sleep(HOLD_SECONDS)
    replaced = {name for name, uid in node_uids().items() if uid != before[name]}
    trial.expect(replaced == {"coordinator-0"}, f"the rollout has replaced {sorted(replaced)}")

    run("kubectl", "uncordon", *lab.MACHINES)
    wait_until(lambda: not node_uids().items() & before.items(), "the rollout to replace every pod", 180)


def fewer_workers(trial: Trial) -> None:
    """One of two workers is taken away in mid-run. It finishes its task first."""

    def are_all_working() -> bool:
        return all(trial.client.state_of(task) in ("running", "assigned") for task in tasks)

    # Three tasks don't fit on one worker.
    tasks = [wait_until(lambda: trial.client.submit("sleep 12"), "a task to be accepted", 30) for _ in range(3)]
    wait_until(are_all_working, "both workers to be busy", 30)
    scale("deployment/worker", 1)
    trial.undo.callback(scale, "deployment/worker", 2)

    wait_until(lambda: len(HOLDFAST.pods("worker")) == 1, "a worker to end")
    wait_until(lambda: all(trial.client.state_of(task) == "completed" for task in tasks), "the tasks to complete", 60)
    attempts = [trial.installation.client().ask(f"/api/tasks/{task}")["attempt"] for task in tasks]
    trial.expect(max(attempts) == 1, "a task of the drained worker had to run again")


def resize(trial: Trial) -> None:
    """Three nodes become five, three, five and three. The first three never restart, and old data is set aside."""
    chart = trial.chart
    first_three = node_uids()
    trial.undo.callback(chart.resize, 3)
    chart.resize(5)
    chart.resize(3)

    volumes = [HOLDFAST.volume_of(f"coordinator-{ordinal}") for ordinal in (3, 4)]
    old_logs = {volume: {log.stat().st_ino for log in volume.glob("raft/*.raftlog")} for volume in volumes}
    chart.resize(5)

    for volume, inodes in old_logs.items():
        set_aside = {log.stat().st_ino for log in volume.rglob("*.raftlog") if log.parent != volume / "raft"}
        trial.expect(inodes and inodes <= set_aside, "a removed node's old log is not set aside")
    trial.expect(first_three.items() <= node_uids().items(), "one of the first three nodes was restarted")


def kubectl_scale(trial: Trial) -> None:
    """`kubectl scale` removes no member, and brings no removed one back."""
    chart = trial.chart

    def scale_and_hold(pods: int) -> None:
        scale("statefulset/coordinator", pods)
        wait_until(lambda: len(node_uids()) == pods, f"{pods} pods")
        time.sleep(HOLD_SECONDS)
        count = len(wait_until(chart.members, "the members"))
        trial.expect(count == chart.replicas, f"with {pods} pods, {chart.replicas} members become {count}")
        scale("statefulset/coordinator", chart.replicas)
        chart.await_calm()

    trial.undo.callback(chart.resize, 3)
    chart.resize(5)
    scale_and_hold(4)
    chart.resize(3)
    scale_and_hold(4)


def scaled_to_zero(trial: Trial) -> None:
    """The StatefulSet is scaled to zero. The incident says so, and its command brings the nodes back."""
    scale("statefulset/coordinator", 0)
    trial.undo.callback(scale, "statefulset/coordinator", 3)

    incident = trial.await_incident("cannot_start", "scaled to 0|replicas: 0")
    trial.await_page()
    trial.follow_advice(incident)
    trial.installation.await_calm()
    trial.forbid("crashed stopped name_resolution")


def machine_drained(trial: Trial) -> None:
    """A machine is drained, so that two voters share another. `holdfast doctor` names it."""
    installation = trial.installation
    spread_nodes(trial)
    trial.undo.callback(spread_nodes, trial)
    trial.undo.callback(run, "kubectl", "uncordon", VICTIM)
    run("kubectl", "drain", VICTIM, "--delete-emptydir-data", "--force", "--timeout=240s")
    installation.await_calm()

    machines = [pod.machine for pod in HOLDFAST.pods("coordinator")]
    shared = max(machines, key=machines.count)

    def is_named() -> bool:
        doctor = "holdfast", "doctor", "--no-archive", "--json"
        report = json.loads(attempt(*HOLDFAST.command("exec", installation.operators_pod, "--", *doctor)).stdout)
        checks = [check for question in report["verdict"]["protection"]["questions"] for check in question["checks"]]
        spread = [check for check in checks if check["safeguard"] == "spread"]
        trial.log(f"doctor says: {spread}")
        return any(check["answer"] != "yes" and shared in check.get("evidence", "") for check in spread)

    wait_until(is_named, f"doctor to say that two voters share {shared}", 30)


def follow_stuck_rollout(trial: Trial, *quotes: str) -> None:
    """The incident has to show the rollout as the change, and its command has to end it."""
    incident = trial.await_incident("cannot_start", "coordinator-2", *quotes)
    trial.forbid("crashed name_resolution partition")
    trial.expect(incident["account"]["changes"], "the incident shows no change")
    trial.follow_advice(incident)
    trial.installation.await_calm(90)


def image_mistyped(trial: Trial) -> None:
    """The image's tag is mistyped. The incident quotes the kubelet, and its command ends the trouble."""
    keep_template(trial)
    HOLDFAST.kubectl("set", "image", "statefulset/coordinator", f"*={NAME}:typo")
    follow_stuck_rollout(trial, "ErrImagePull|ImagePullBackOff|pull image", "typo", r"node\d")


def image_mistyped_gated(trial: Trial) -> None:
    """With the gate MaxUnavailableStatefulSet, the incident's command and the manual's undo a mistyped image too."""
    chart = trial.chart
    lab.script("gates", "MaxUnavailableStatefulSet=true")
    trial.undo.callback(lab.script, "gates")
    image_mistyped(trial)

    def is_stuck(name: str) -> bool:
        return str(HOLDFAST.get(f"pods/{name}")["spec"]["containers"][0]["image"]).endswith(":typo")

    # Without its hooks, Helm applies the image as Argo CD would.
    chart.upgrade("--set", "image.tag=typo", "--no-hooks")
    wait_until(lambda: all(map(is_stuck, ("coordinator-2", "controller-0", "monitor-0", "recovery-0"))), "new pods")
    chart.upgrade("--set", "image.tag=lab", "--no-hooks")

    manual = (REPOSITORY / "docs/kubernetes.md").read_text()
    (remedy,) = re.findall(r"`(kubectl [^`]*delete pod [^`]*monitor-0[^`]*)`", manual)
    trial.paste(remedy)
    CI.kubectl("delete", "pod", "holdfast-client-0")


def new_image(trial: Trial) -> None:
    """`helm upgrade` refuses a mistyped `image.tag` before it stops a pod, and then rolls the right one out."""
    chart = trial.chart
    before = {pod.uid for pod in HOLDFAST.pods()}

    mistake = "upgrade", "holdfast", CHART, "--reuse-values", "--set", "image.tag=typo", "--timeout", "20s"
    refused = attempt("helm", "--namespace", HOLDFAST.name, *mistake)
    trial.log(ending_of(refused))
    trial.expect("pre-upgrade hooks failed" in refused.stderr, "Helm does not end with the error in the manual")
    warnings = HOLDFAST.kubectl("events", "--types=Warning")
    trial.expect(f"{NAME}:typo" in warnings, "the namespace's events do not name the image")
    chart.await_calm()
    trial.expect({pod.uid for pod in HOLDFAST.pods()} == before, "the refused upgrade replaces or leaves a pod")

    for machine in lab.MACHINES:
        lab.on(machine, *CTR, "images", "tag", "--force", f"{NAME}:lab", f"{NAME}:next")
        trial.undo.callback(lab.on, machine, *CTR, "images", "remove", f"{NAME}:next")
    trial.undo.callback(chart.upgrade, "--set", "image.tag=lab", "--wait")
    chart.upgrade("--set", "image.tag=next")
    chart.await_calm(300)
    trial.expect(not before & {pod.uid for pod in HOLDFAST.pods()}, "a pod keeps the old image")


def unschedulable(trial: Trial) -> None:
    """A node requests 64 cores. The incident quotes the scheduler, and its command ends the trouble."""
    keep_template(trial)
    HOLDFAST.kubectl("set", "resources", "statefulset/coordinator", "--requests=cpu=64")
    follow_stuck_rollout(trial, "Insufficient cpu")
