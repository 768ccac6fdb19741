"""Faults that repeat, that hit a part of the workers, or that hit every host at once; and a start that is slow."""

import fcntl
import signal
import threading
import time
from collections.abc import Callable
from signal import SIGCONT, SIGKILL, SIGSTOP

from .cluster import Cluster
from .host import Host, wait_for
from .injectors import Change, FixThenStart, Undo, boot, later, start_if_dead

# How long a program that keeps crashing works in between.
NODE_LIFE_SECONDS, WORKER_LIFE_SECONDS = 6, 10
# With jobs of this length, the steady client needs four or five of the six slots.
HEAVY_JOB = "sleep 1.5"
# After a power cut, the first host is back after this time, and the last that long after the second.
DARK_SECONDS, STAGGER_SECONDS = 15, 8
# The kernel ends a lease after 45 s.
SLOW_START_SECONDS = 22


def in_background(work: Callable[[threading.Event], None]) -> Undo:
    """Runs work that watches the event. The undo sets it, and waits for the work to end."""
    is_over = threading.Event()
    thread = threading.Thread(target=work, args=[is_over], daemon=True)
    thread.start()

    def undo() -> None:
        is_over.set()
        thread.join()

    return undo


def keep_crashing(cluster: Cluster, host: Host, number: int, before_each: Undo = lambda: None) -> Undo:
    """Sends the node that signal whenever it has run for a while. Starting it is left to the daemon."""

    def crash(is_over: threading.Event) -> None:
        while not is_over.is_set():
            before_each()
            host.signal(number, "coordinator")
            is_over.wait(1)
            while not cluster.ask(host, "/api/health/ready") and not is_over.wait(0.3):
                pass
            is_over.wait(NODE_LIFE_SECONDS)

    return FixThenStart(in_background(crash), lambda: start_if_dead(cluster, host))


def keep_killing_worker(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """A supervisor starts the worker again each time."""

    def crash(is_over: threading.Event) -> None:
        while not is_over.is_set():
            cluster.workers[1].kill()
            cluster.workers[1].wait()
            cluster.start_dead_workers()
            is_over.wait(WORKER_LIFE_SECONDS)

    return in_background(crash)


def load_workers(cluster: Cluster) -> Undo:
    """Gives the workers more than one of them can do alone."""
    light = cluster.job
    over = cluster.folder / "load-is-over"
    cluster.job = f"[ -e {over} ] || {HEAVY_JOB}; {light}"
    time.sleep(4)
    return over.touch


def reclaim_workers(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """Two of the three workers vanish. A silent one leaves its connections open, like a host that is switched off."""
    unload = load_workers(cluster)
    vanished = cluster.workers[1:]
    for worker in vanished:
        worker.send_signal(SIGKILL if variant == "killed" else SIGSTOP)

    def undo() -> None:
        for worker in vanished:
            worker.kill()
            worker.wait()
        cluster.start_dead_workers()
        unload()

    return undo


def kill_monitor(cluster: Cluster) -> None:
    cluster.monitor[0].kill()
    cluster.monitor[0].wait()


def cut_power(cluster: Cluster, hosts: list[Host], variant: str) -> Undo:
    """All three hosts lose power. One comes back by itself, and the operator switches on the others in turn."""
    hits_monitor = variant == "the monitor too"
    if hits_monitor:
        kill_monitor(cluster)
    for host in hosts:
        host.power_off()

    def restore_power() -> None:
        if hits_monitor:
            cluster.start_monitor()
        boot(cluster, hosts[0])

    await_power = later(DARK_SECONDS, restore_power)

    def undo() -> None:
        await_power()
        boot(cluster, hosts[1])
        time.sleep(STAGGER_SECONDS)
        boot(cluster, hosts[2])

    return undo


def crash_everything(cluster: Cluster, hosts: list[Host], _: str) -> Undo:
    """Nodes, daemons and monitor are killed and come back together, so that nobody sees the outage."""
    kill_monitor(cluster)
    for host in hosts:
        host.signal(SIGKILL, "recovery", "coordinator")

    def start_everything() -> None:
        for host in hosts:
            cluster.start_node(host)
            cluster.start_daemon(host)
        cluster.start_monitor()

    return later(DARK_SECONDS, start_everything)


def slow_down_start(host: Host) -> Undo:
    """Whoever opens the database of the stopped node in the next seconds has to wait, as on a cold volume."""
    # The holder of a lease is signalled when somebody waits for it.
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    database = (host.disk / "data/coordinator.duckdb").open("r+b")

    def take_lease() -> bool:
        try:
            fcntl.fcntl(database, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except BlockingIOError:
            # The process that is ending still has the file open.
            return False
        return True

    if not wait_for(take_lease, 10, pause=0.02):
        raise RuntimeError(f"the database of {host.name} is still open")
    return later(SLOW_START_SECONDS, database.close)


def crash_and_start_slowly(_: Cluster, hosts: list[Host], __: str) -> Undo:
    (host,) = hosts

    # The daemon must not start the node before the lease is taken.
    host.signal(SIGSTOP, "recovery")
    host.signal(SIGKILL, "coordinator")
    undo = slow_down_start(host)
    host.signal(SIGCONT, "recovery")
    return undo


CHANGES: dict[str, Change] = {
    "node keeps crashing": lambda cluster, hosts, _: keep_crashing(cluster, hosts[0], SIGKILL),
    "worker keeps crashing": keep_killing_worker,
    "workers vanish": reclaim_workers,
    "power cut": cut_power,
    "everything crashes": crash_everything,
    "slow start": crash_and_start_slowly,
}
