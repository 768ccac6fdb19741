"""Wrong clocks, and what they may cost: history and measurements. Only shim.c shifts a clock, never the machine."""

import time

from .cluster import Cluster
from .faults import CLOCK_ERRORS
from .host import CLOCK_DIAL, Host, turn_dial, wait_for
from .injectors import Change, Undo, boot

# Nodes and monitor delete what is too old once a minute, so a clock has to last this long to show its effect.
RETENTION_SECONDS = 65
# Tasks finish under the wrong clock for this long, before the fault that has to be paged.
WORKING_SECONDS = 8


def shift_hosts(cluster: Cluster, hosts: list[Host], variant: str) -> Undo:
    error, moment = variant.split(", ")
    leader = cluster.leader()

    if moment == "at a start":
        for host in hosts:
            host.shut_down()
    for host in hosts:
        host.turn_dial(CLOCK_DIAL, CLOCK_ERRORS[error])
    if moment == "at a start":
        for host in hosts:
            boot(cluster, host)
        # By its own clock, a node's certificate may be invalid. Then it does not come back, and can't lead.
        is_back = wait_for(lambda: all(cluster.ask(host, "/api/health/ready") for host in hosts), 20)
        if is_back and leader in hosts and leader is not cluster.leader():
            cluster.command("transfer", "--to", leader.name)

    def undo() -> None:
        for host in hosts:
            host.turn_dial(CLOCK_DIAL, 0)
            if not host.pids("coordinator"):
                cluster.start_node(host)

    return undo


def shift_monitor(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    error, moment = variant.split(", ")
    if moment == "at a start":
        cluster.monitor[0].terminate()
        cluster.monitor[0].wait(60)

    turn_dial(cluster.dials("monitor"), CLOCK_DIAL, CLOCK_ERRORS[error])
    if moment == "at a start":
        cluster.start_monitor()
    return lambda: turn_dial(cluster.dials("monitor"), CLOCK_DIAL, 0)


def shift_worker(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    error, moment = variant.split(", ")
    if moment == "at a start":
        cluster.workers[0].terminate()
        cluster.workers[0].wait(60)

    turn_dial(cluster.dials("worker-1"), CLOCK_DIAL, CLOCK_ERRORS[error])
    if moment == "at a start":
        cluster.workers[0] = cluster.start_worker(1)
    return lambda: turn_dial(cluster.dials("worker-1"), CLOCK_DIAL, 0)


def shift_site(cluster: Cluster, hosts: list[Host], variant: str) -> Undo:
    """A time server misleads the nodes' hosts and the monitor's alike."""
    undos = [shift_hosts(cluster, hosts, variant), shift_monitor(cluster, hosts, variant)]
    return lambda: [undo() for undo in undos]


def stored_tasks(cluster: Cluster, host: Host) -> set[str]:
    """The steady client's tasks in this node's own history."""
    found: set[str] = set()
    query = ""
    while page := cluster.ask(host, f"/api/results?id_prefix=task-&consistency=local&limit=500{query}", seconds=10):
        found |= {task["task_id"] for task in page["tasks"]}
        if not page.get("next"):
            break
        query = f"&after={page['next']}"
    return found


def measured_share(cluster: Cluster, start: float, end: float, clock_error: int = 0) -> float:
    """The share of the seconds between two monotonic times for which the monitor has a measurement."""
    to_its_clock = time.time() - time.monotonic() + clock_error
    first, last = int(start + to_its_clock), int(end + to_its_clock)
    answer = cluster.ask(None, f"/api/history?metric=term&step=1&from={first}&to={last}", seconds=10) or {}
    return max((len(series["points"]) for series in answer.get("series", [])), default=0) / (last - first)


def await_measured_period(cluster: Cluster) -> tuple[float, float]:
    """Five recent seconds that are all measured, so that whatever they lack later was deleted."""
    for _ in range(60):
        end = time.monotonic() - 1
        if measured_share(cluster, end - 5, end) >= 1:
            return end - 5, end
        time.sleep(0.5)
    raise RuntimeError("the monitor does not measure every second before the fault")


CHANGES: dict[str, Change] = {
    "host clock": shift_hosts,
    "monitor clock": shift_monitor,
    "worker clock": shift_worker,
    "time server": shift_site,
}
