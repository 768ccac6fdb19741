"""Pods, volumes and machines fail."""

import json
import time
from pathlib import Path

from . import lab
from .image import CTR
from .installations import HOLDFAST
from .lab import MACHINES, Pod
from .trial import Trial
from .waiting import Failure, run, wait_until

# The machine that events drain or power off.
VICTIM = MACHINES[-1]
# DuckDB's headers, which identify the file.
HEADER_BYTES = 3 * 4096


def await_replacement(pod: Pod, seconds: float = 120) -> None:
    wait_until(lambda: HOLDFAST.pod(pod.name).uid != pod.uid, f"{pod.name} to be replaced", seconds)


def freeze(trial: Trial, pod: Pod) -> None:
    def delete_if_left() -> None:
        if pod.uid in (present.uid for present in HOLDFAST.pods()):
            HOLDFAST.kubectl("delete", "pod", pod.name, "--now")

    trial.log(f"freezing {pod.name}")
    lab.on(pod.machine, *CTR, "tasks", "kill", "--signal", "SIGSTOP", pod.container)
    trial.undo.callback(delete_if_left)


def keep_template(trial: Trial) -> None:
    """Puts the nodes' pod template back when the event ends."""
    template = HOLDFAST.get("statefulsets/coordinator")["spec"]["template"]
    patch = json.dumps([{"op": "replace", "path": "/spec/template", "value": template}])
    trial.undo.callback(HOLDFAST.kubectl, "patch", "statefulset", "coordinator", "--type=json", "--patch", patch)


def move(pod: Pod, machine: str) -> None:
    others = [other for other in MACHINES if other != machine]
    run("kubectl", "cordon", *others)
    try:
        HOLDFAST.kubectl("delete", "pod", pod.name)
        wait_until(lambda: HOLDFAST.pod(pod.name).machine == machine, f"{pod.name} to move to {machine}")
    finally:
        run("kubectl", "uncordon", *others)


def spread_nodes(trial: Trial) -> None:
    """Gives each of the three nodes a machine of its own."""
    for machine in MACHINES:
        pods = HOLDFAST.pods("coordinator")
        used = [pod.machine for pod in pods]
        if machine not in used:
            move(next(pod for pod in pods if used.count(pod.machine) > 1), machine)
            trial.installation.await_calm()


def flip_bits(file: Path) -> None:
    """Damages every block that has been written, because any part of a database may hold only free ones."""
    written = len(file.read_bytes().rstrip(b"\0"))
    # Before its first checkpoint, a database has nothing but its headers.
    first = min(HEADER_BYTES, written // 4)
    with file.open("r+b", buffering=0) as content:
        for offset in range(first, written, 1009):
            content.seek(offset)
            (byte,) = content.read(1)
            content.seek(offset)
            content.write(bytes([byte ^ 0x11]))


def damage(trial: Trial, pattern: str) -> None:
    """Damages a follower's file. The node has to keep it in its quarantine, and be sound again."""
    pod = trial.installation.follower()
    volume = HOLDFAST.volume_of(pod.name)
    quarantined = set(volume.glob("quarantine/*"))

    def is_sound() -> bool:
        return bool(trial.installation.node(HOLDFAST.pod(pod.name)).ask("/api/admin/verify", {}, 30)["sound"])

    trial.log(f"damaging {pattern} of {pod.name}")
    flip_bits(max(volume.glob(pattern)))
    # The check spares the wait for the node's own scrub. A node that finds damage may break the connection.
    try:
        trial.expect(not is_sound(), f"{pod.name} does not notice the damage")
    except Failure as failure:
        trial.log(f"the check ends with: {failure}")

    wait_until(lambda: set(volume.glob("quarantine/*")) - quarantined, "the damaged file to be set aside")
    wait_until(is_sound, f"{pod.name} to be sound")


def leader_deleted(trial: Trial) -> None:
    """The leader's pod is deleted, and comes back."""
    leader = trial.installation.leader()
    HOLDFAST.kubectl("delete", "pod", leader.name)
    await_replacement(leader)


def leader_frozen(trial: Trial) -> None:
    """The leader freezes, and the daemon replaces its pod."""
    leader = trial.installation.leader()
    freeze(trial, leader)
    await_replacement(leader)


def volume_lost(trial: Trial) -> None:
    """A node gets an empty volume, and becomes a voter again."""
    pod = trial.installation.follower()
    old_volume = HOLDFAST.volume_of(pod.name)
    HOLDFAST.kubectl("delete", "persistentvolumeclaim", f"data-{pod.name}", "--wait=false")
    HOLDFAST.kubectl("delete", "pod", pod.name)

    wait_until(lambda: HOLDFAST.pod(pod.name).is_ready, f"{pod.name} to be ready", 180)
    trial.expect(HOLDFAST.volume_of(pod.name) != old_volume, f"{pod.name} still has its volume")


def log_damaged(trial: Trial) -> None:
    """Bits flip in a node's Raft log, which is replaced."""
    damage(trial, "raft/*.raftlog")


def database_damaged(trial: Trial) -> None:
    """Bits flip in a node's database, which is rebuilt."""
    damage(trial, "coordinator.duckdb")


def out_of_memory(trial: Trial) -> None:
    """A node's memory limit is too low. The incident quotes OOMKilled and the limit."""
    keep_template(trial)
    limits = "--limits=memory=12Mi", "--requests=memory=12Mi"
    HOLDFAST.kubectl("set", "resources", "statefulset/coordinator", "--containers=coordinator", *limits)

    incident = trial.await_incident("crash_loop", "coordinator-2", "OOMKilled", r"12 ?Mi")
    trial.follow_advice(incident)


def machine_dies(trial: Trial) -> None:
    """A machine loses power. The incident names it, and quotes Kubernetes."""
    spread_nodes(trial)
    for pod in HOLDFAST.pods():
        if pod.machine == VICTIM and pod.app in ("monitor", "recovery"):
            move(pod, MACHINES[0])
    trial.installation.await_calm()
    (node,) = (pod for pod in HOLDFAST.pods("coordinator") if pod.machine == VICTIM)

    def boot() -> None:
        lab.script("boot", VICTIM.removeprefix("node"))
        run("kubectl", "wait", "--for=condition=Ready", f"node/{VICTIM}", "--timeout=120s")

    lab.script("off", VICTIM.removeprefix("node"))
    trial.undo.callback(boot)
    # Kubernetes itself waits for 50 s before it gives a machine up.
    reason = "NotReady|not ready|NodeStatusUnknown|stopped posting"
    incident = trial.await_incident("unreachable", node.name, VICTIM, reason, seconds=120)
    trial.await_page()
    trial.follow_advice(incident)


def all_pods_deleted(trial: Trial) -> None:
    """Every pod is deleted at once. The replaced workers are not blamed for a later queue."""
    HOLDFAST.kubectl("delete", "pods", "--all", "--now")
    trial.installation.await_calm()

    # Lost capacity is reported once tasks have waited for 20 s, and this queue lasts for about 40 s.
    workers = trial.installation.client().ask("/api/workers")["workers"]
    slots = workers[0]["slots"] * len(HOLDFAST.pods("worker"))
    began = time.monotonic()
    queue = [wait_until(lambda: trial.client.submit("sleep 4"), "a task to be accepted") for _ in range(10 * slots)]
    wait_until(lambda: trial.client.state_of(queue[-1]) == "completed", "the queue to be worked off")

    trial.log(f"the queue lasted for {time.monotonic() - began:.0f} s")
    trial.forbid("capacity_lost")
