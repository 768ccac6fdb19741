"""Faults of nodes and receivers that are easy to notice, but hard to report steadily and truly."""

import random
import threading
import time
from pathlib import Path
from signal import SIGKILL

from .cluster import Cluster
from .draws import Fault
from .fleet import in_background, keep_crashing
from .host import DESK, SYNC_DIAL, Host, wait_for
from .injectors import INJECTORS, Change, Checked, Graded, Undo, boot, dropping, start_if_dead
from .misses import Failure, Miss
from .receivers import ALERTMANAGER, WEBHOOK

RETRY_AFTER_SECONDS = 20
LINK_DOWN_SECONDS = 8


def throttle_disks(_: Cluster, hosts: list[Host], fault: Fault) -> Undo:
    """The time of a sync changes each second, as it does in the queue of a throttled volume."""
    dice = random.Random(fault.amount)

    def throttle(is_over: threading.Event) -> None:
        while not is_over.is_set():
            for host in hosts:
                host.turn_dial(SYNC_DIAL, dice.randint(fault.amount // 2, fault.amount))
            is_over.wait(1)

        for host in hosts:
            host.turn_dial(SYNC_DIAL, 0)

    return in_background(throttle)


def lose_packets(cluster: Cluster, hosts: list[Host], fault: Fault) -> Undo:
    rules = [f"ip {end} HOST numgen random mod 100 < {fault.amount}" for end in ("saddr", "daddr")]
    return dropping(*rules)(cluster, hosts)


def lose_packets_everywhere(cluster: Cluster, hosts: list[Host], fault: Fault) -> Undo:
    """The switch between the hosts is faulty. Their links to the monitor and the clients are sound."""
    return dropping(f"ip saddr HOST ip daddr != {DESK} numgen random mod 100 < {fault.amount}")(cluster, hosts)


def flap_link(cluster: Cluster, hosts: list[Host], fault: Fault) -> Undo:
    def flap(is_over: threading.Event) -> None:
        while not is_over.is_set():
            mend = INJECTORS["link dead"](cluster, hosts)
            is_over.wait(LINK_DOWN_SECONDS)
            mend()
            is_over.wait(fault.amount)

    return in_background(flap)


def oom_counters() -> list[Path]:
    """The files in which the kernel counts the lab's processes that it has killed for memory."""
    files = [Path("/proc/vmstat")]
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, group = line.split(":", 2)
        folder = Path(f"/sys/fs/cgroup/{controller}{group}")
        files += [folder / "memory.events", folder / "memory.oom_control"]
    return [file for file in files if file.exists()]


def kill_for_memory(cluster: Cluster, hosts: list[Host], _: str) -> Undo:
    """No memory is used up. In its own mounts, the host sees a counter of ours in place of the kernel's."""
    (host,) = hosts
    counter = cluster.folder / "oom-kills"
    counter.write_text("oom_kill 0\n")
    for file in oom_counters():
        host.run("mount", "--bind", str(counter), str(file))
    # The daemon has to read the counter once before it rises.
    time.sleep(3)

    def count_kill() -> None:
        host.kernel_log.append("Out of memory: Killed process (coordinator)")
        counter.write_text(f"oom_kill {len(host.kernel_log)}\n")

    return keep_crashing(cluster, host, SIGKILL, count_kill)


def lose_hosts_in_turn(cluster: Cluster, hosts: list[Host], _: str) -> Undo:
    first, second = hosts
    first.power_off()
    if not wait_for(lambda: cluster.receivers[ALERTMANAGER].told, 120):
        raise RuntimeError(f"no alert came about {first.name}")
    second.power_off()

    def undo() -> None:
        for host in hosts:
            boot(cluster, host)

    return undo


def crash_while_paused(cluster: Cluster, hosts: list[Host], _: str) -> Undo:
    cluster.order("repair", "pause", "for the audit", on=hosts[0])
    for host in hosts:
        host.signal(SIGKILL, "coordinator")

    def undo() -> None:
        for host in hosts:
            start_if_dead(cluster, host)
        cluster.await_leader(30)
        cluster.command("repair", "resume", on=hosts[0])

    def misses() -> list[Miss]:
        advice = cluster.receivers[WEBHOOK].next_step
        if "repair resume" in advice:
            return []
        return [Miss(Failure.FALSE_STATEMENT, f"the message's next step ignores the pause: {advice!r}")]

    return Checked(misses, undo)


def limit_rate(cluster: Cluster, _: list[Host], __: str) -> Undo:
    webhook = cluster.receivers[WEBHOOK]
    webhook.pause_seconds = RETRY_AFTER_SECONDS

    def misses() -> list[Miss]:
        early = sum(count - 1 for count in webhook.turned_away.values())
        return [Miss(Failure.REPEATED, f"{early} messages ignore Retry-After")] if early else []

    return Checked(misses, lambda: None)


GRADED: dict[str, Graded] = {
    "disks throttled": throttle_disks,
    "link degraded": lose_packets,
    "link flaps": flap_link,
    "network lossy": lose_packets_everywhere,
}
CHANGES: dict[str, Change] = {
    "node out of memory": kill_for_memory,
    "second host dies": lose_hosts_in_turn,
    "crashes while paused": crash_while_paused,
    "webhook limits its rate": limit_rate,
}
