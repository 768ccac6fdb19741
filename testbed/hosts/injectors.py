"""Faults of the infrastructure. An injector makes one on the given hosts, and returns what removes it."""

import secrets
import shutil
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from signal import SIGCONT, SIGKILL, SIGSTOP

from .cluster import NODE_PORT, Cluster
from .draws import Fault
from .faults import TEN_MINUTES
from .host import CLOCK_DIAL, DESK, SYNC_DIAL, Host, filter_switch, run
from .misses import Miss

Undo = Callable[[], object]
Injector = Callable[[Cluster, list[Host]], Undo]
# An injector that also takes the name of a variant.
Change = Callable[[Cluster, list[Host], str], Undo]
# An injector that reads the fault's strength and workers. It runs many times if the fault flickers.
Graded = Callable[[Cluster, list[Host], Fault], Undo]


@dataclass(frozen=True)
class FixThenStart:
    """An undo for a fault whose instruction may read "fix this, then run that"."""

    # Removes the cause, and starts no program. It may be called twice.
    fix: Undo
    start: Undo

    def __call__(self) -> None:
        self.fix()
        self.start()


@dataclass(frozen=True)
class Checked:
    """An undo for a fault with a rule of its own, which is checked at the fault's end."""

    misses: Callable[[], list[Miss]]
    undo: Undo

    def __call__(self) -> None:
        self.undo()


def on_each(make: Callable[[Cluster, Host], object], remove: Callable[[Cluster, Host], object]) -> Injector:
    def inject(cluster: Cluster, hosts: list[Host]) -> Undo:
        for host in hosts:
            make(cluster, host)
        return lambda: [remove(cluster, host) for host in hosts]

    return inject


def repeating(step: Callable[[], object], seconds: float) -> Undo:
    """Takes a step again and again, with that pause, until it is undone."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            step()
            is_over.wait(seconds)

    threading.Thread(target=repeat, daemon=True).start()
    return is_over.set


def later(seconds: float, step: Callable[[], object]) -> Undo:
    """Takes a step after that time. Returns what waits until it is taken, and raises its error."""

    def delayed() -> None:
        time.sleep(seconds)
        step()

    return ThreadPoolExecutor(1).submit(delayed).result


def boot(cluster: Cluster, host: Host) -> None:
    host.power_on()
    cluster.start_node(host)
    cluster.start_daemon(host)


def suspend(host: Host, suspended: bool) -> None:
    host.plug(not suspended)
    host.signal(SIGSTOP if suspended else SIGCONT, "coordinator", "recovery")


def start_if_dead(cluster: Cluster, host: Host) -> None:
    if not host.pids("coordinator"):
        cluster.start_node(host)


def start_daemon_if_dead(cluster: Cluster, host: Host) -> None:
    if not host.pids("recovery"):
        cluster.start_daemon(host)


def restart(cluster: Cluster, host: Host) -> None:
    host.stop("coordinator")
    cluster.start_node(host)


def fill_disks(_: Cluster, hosts: list[Host]) -> Undo:
    """Another program's log takes whatever becomes free. Shrinking the disks first saves writing all of them."""
    for host in hosts:
        run("mount", "-o", f"remount,size={shutil.disk_usage(host.disk).used + (8 << 20)}", host.disk)
        host.start("filler", "sh -c 'while :; do cat /dev/zero >>syslog 2>/dev/null; sleep 0.5; done'")

    def undo() -> None:
        for host in hosts:
            host.signal(SIGKILL, "sh", "cat")
            (host.disk / "syslog").unlink()
            run("mount", "-o", f"remount,size={host.disk_mb}m", host.disk)

    return undo


def change_secret(cluster: Cluster, hosts: list[Host]) -> Undo:
    (host,) = hosts
    (host.disk / "secret").write_text(secrets.token_hex(32))
    restart(cluster, host)
    return FixThenStart(lambda: (host.disk / "secret").write_text(cluster.secret), lambda: restart(cluster, host))


def freezing(program: str) -> Injector:
    return on_each(lambda _, host: host.signal(SIGSTOP, program), lambda _, host: host.signal(SIGCONT, program))


def dial(place: int, value: int) -> Injector:
    return on_each(lambda _, host: host.turn_dial(place, value), lambda _, host: host.turn_dial(place, 0))


def dropping(*rules: str) -> Injector:
    """The switch drops the packets that match a rule, in which HOST stands for each host's address."""

    def inject(_: Cluster, hosts: list[Host]) -> Undo:
        name = f"fault_{secrets.token_hex(4)}"
        filter_switch(name, [f"{rule.replace('HOST', host.ip)} drop" for host in hosts for rule in rules])
        return lambda: filter_switch(name, [])

    return inject


def reject_clients(_: Cluster, host: Host) -> None:
    rule = f"ip saddr {DESK} tcp dport {NODE_PORT} reject with tcp reset"
    host.run(
        "nft",
        "-f",
        "-",
        stdin=f"table inet clients {{\nchain c {{\ntype filter hook input priority 0\n{rule}\n}}\n}}\n",
    )


def saturate_links(_: Cluster, hosts: list[Host]) -> Undo:
    """A bulk transfer keeps the queue of a narrow uplink full, so every packet waits for most of a second."""
    sink = socket.socket(type=socket.SOCK_DGRAM)
    sink.bind((DESK, 0))
    for host in hosts:
        host.run(*"tc qdisc add dev eth0 root tbf rate 1200kbit burst 4k limit 2m".split())
        host.start("bulk", f"bash -c 'exec dd if=/dev/zero bs=1400 >/dev/udp/{DESK}/{sink.getsockname()[1]}'")

    def undo() -> None:
        for host in hosts:
            host.signal(SIGKILL, "dd")
            host.run(*"tc qdisc delete dev eth0 root".split())
        sink.close()

    return undo


def unpublish_names(cluster: Cluster, hosts: list[Host]) -> Undo:
    cluster.publish_names([host for host in cluster.hosts if host not in hosts])
    return lambda: cluster.publish_names(cluster.hosts)


def expiring(*roles: str) -> Injector:
    def inject(cluster: Cluster, _: list[Host]) -> Undo:
        for role in roles:
            cluster.issue_token(role, expired=True)

        def undo() -> None:
            for role in roles:
                cluster.issue_token(role)
            cluster.start_dead_workers()

        return undo

    return inject


def at_desk(program: str, number: int) -> Injector:
    def inject(cluster: Cluster, _: list[Host]) -> Undo:
        processes = cluster.monitor if program == "monitor" else cluster.workers
        for process in processes:
            process.send_signal(number)
        if number == SIGSTOP:
            return lambda: [process.send_signal(SIGCONT) for process in processes]  # type: ignore[func-returns-value]
        return cluster.start_monitor if program == "monitor" else cluster.start_dead_workers

    return inject


INJECTORS: dict[str, Injector] = {
    "host dead": on_each(lambda _, host: host.power_off(), boot),
    "host frozen": on_each(lambda _, host: suspend(host, True), lambda _, host: suspend(host, False)),
    "process dead": on_each(lambda _, host: host.signal(SIGKILL, "coordinator"), start_if_dead),
    "process frozen": freezing("coordinator"),
    "disk full": fill_disks,
    "disk slow": dial(SYNC_DIAL, 700),
    "link dead": dropping(f"ip saddr HOST ip daddr != {DESK}", f"ip daddr HOST ip saddr != {DESK}"),
    "link one-way": dropping(f"ip daddr HOST ip saddr != {DESK} tcp dport {NODE_PORT}"),
    "link lossy": dropping(*(f"ip {end} HOST numgen random mod 100 < 25" for end in ("saddr", "daddr"))),
    "link slow": saturate_links,
    "link by-size": dropping("ip saddr HOST ip length > 1280", "ip daddr HOST ip length > 1280"),
    "clients dead": dropping(f"ip saddr {DESK} ip daddr HOST tcp dport {NODE_PORT}"),
    "clients refused": on_each(reject_clients, lambda _, host: host.run(*"nft delete table inet clients".split())),
    "names dead": unpublish_names,
    "certificate expired": on_each(lambda cluster, host: cluster.issue_certificate(host, 2), Cluster.issue_certificate),
    "monitor-token expired": expiring("viewer"),
    "daemon-token expired": expiring("operator"),
    "watcher-tokens expired": expiring("viewer", "operator"),
    "worker-token expired": expiring("worker"),
    "secret wrong": change_secret,
    "clock wrong": dial(CLOCK_DIAL, TEN_MINUTES),
    "workers dead": at_desk("workers", SIGKILL),
    "workers frozen": at_desk("workers", SIGSTOP),
    "daemon dead": on_each(lambda _, host: host.signal(SIGKILL, "recovery"), start_daemon_if_dead),
    "daemon frozen": freezing("recovery"),
    "monitor dead": at_desk("monitor", SIGKILL),
    "monitor frozen": at_desk("monitor", SIGSTOP),
}
