"""What `systemctl`, `mount`, `dmesg` and the like do when an operator runs them in the lab.

The judge answers in their place, from what it knows of the lab. No argument reaches a real program.
"""

import socket
from collections.abc import Callable
from dataclasses import dataclass
from signal import SIGCONT, SIGKILL, SIGTERM

from .cluster import Cluster, worker_host
from .host import CLOCK_DIAL, DESK, Host, wait_for

# An exit code, and what is printed.
Answer = tuple[int, str]
TIME_SERVICES = ("chrony", "chronyd", "systemd-timesyncd")
STOP_SECONDS = 5


@dataclass(frozen=True)
class Machine:
    """Somewhere that an operator can log in. Without a `host` it is on the desk's network, and has no node."""

    name: str
    host: Host | None = None
    # The numbers of the workers that run here.
    workers: tuple[int, ...] = ()
    has_monitor: bool = False


OPERATORS_MACHINE = Machine("laptop")


def machine_called(cluster: Cluster, name: str) -> Machine | None:
    for host in cluster.machines:
        if name in (host.name, f"{host.name}.example", host.ip):
            return Machine(host.name, host)

    workers = tuple(range(1, len(cluster.workers) + 1))
    for number in workers:
        if name in (worker_host(number), f"worker-{number}"):
            return Machine(worker_host(number), workers=(number,))

    for machine in cluster.other_machines.values():
        if name in (machine.name, machine.ip):
            return Machine(machine.name, workers=tuple(n for n in workers if worker_host(n) == machine.name))

    # The programs at the desk have the real machine's name.
    if name in (socket.gethostname(), DESK):
        return Machine("desk", workers=() if cluster.layout.is_separate else workers, has_monitor=True)
    return None


@dataclass(frozen=True)
class Unit:
    is_active: Callable[[], bool]
    start: Callable[[], object]
    signal: Callable[[int], object]
    log: str

    def stop(self) -> None:
        self.signal(SIGTERM)
        self.signal(SIGCONT)
        if not wait_for(lambda: not self.is_active(), STOP_SECONDS):
            self.signal(SIGKILL)
            wait_for(lambda: not self.is_active(), STOP_SECONDS)


def host_unit(host: Host, program: str, start: Callable[[Host], object], log: str) -> Unit:
    return Unit(
        is_active=lambda: bool(host.pids(program)),
        start=lambda: start(host),
        signal=lambda number: host.signal(number, program),
        log=f"{log}-{host.number}",
    )


def worker_unit(cluster: Cluster, worker: int) -> Unit:
    def start() -> None:
        cluster.workers[worker - 1] = cluster.start_worker(worker, cluster.offers[worker])

    return Unit(
        is_active=lambda: cluster.workers[worker - 1].poll() is None,
        start=start,
        signal=lambda number: cluster.workers[worker - 1].send_signal(number),
        log=f"worker-{worker}",
    )


def monitor_unit(cluster: Cluster) -> Unit:
    return Unit(
        is_active=lambda: cluster.monitor[0].poll() is None,
        start=cluster.start_monitor,
        signal=lambda number: cluster.monitor[0].send_signal(number),
        log="monitor",
    )


def units_called(cluster: Cluster, machine: Machine, name: str) -> list[Unit]:
    """The programs that the package's unit of that name would run on this machine."""
    name = name.removesuffix(".service")
    if name in ("holdfast-coordinator@node", "holdfast-coordinator@*") and machine.host:
        return [host_unit(machine.host, "coordinator", cluster.start_node, "node")]
    if name == "holdfast-recovery" and machine.host:
        return [host_unit(machine.host, "recovery", cluster.start_daemon, "daemon")]
    if name == "holdfast-worker":
        return [worker_unit(cluster, worker) for worker in machine.workers]
    return [monitor_unit(cluster)] if name == "holdfast-monitor" and machine.has_monitor else []


def systemctl(cluster: Cluster, machine: Machine, words: list[str]) -> Answer:
    verb, *names = [word for word in words if not word.startswith("-")] or ["list-units"]
    if verb in ("start", "restart") and any(name.removesuffix(".service") in TIME_SERVICES for name in names):
        return correct_clock(machine)
    if missing := [name for name in names if not units_called(cluster, machine, name)]:
        return 5, f"Unit {missing[0]} not found."

    units = [unit for name in names for unit in units_called(cluster, machine, name)]
    if verb in ("status", "is-active"):
        return (0, "active") if all(unit.is_active() for unit in units) else (3, "inactive")
    if "--now" in words:
        verb = {"enable": "start", "disable": "stop"}.get(verb, verb)
    if verb not in ("start", "stop", "restart", "enable", "disable", "unmask", "reset-failed", "daemon-reload"):
        return 127, f"systemctl {verb}: command not found in the lab"

    for unit in units:
        if verb in ("stop", "restart"):
            unit.stop()
        if verb in ("start", "restart") and not unit.is_active():
            unit.start()
    return 0, ""


def journalctl(cluster: Cluster, machine: Machine, words: list[str]) -> Answer:
    if "-k" in words or "--dmesg" in words:
        return dmesg(cluster, machine, words)

    names = [word.removeprefix("--unit=") for word in words if "holdfast" in word]
    logs = [cluster.folder / f"logs/{unit.log}.log" for name in names for unit in units_called(cluster, machine, name)]
    if names and not logs:
        return 1, "-- No entries --"
    lines = [line for log in logs for line in log.read_text(errors="replace").splitlines()[-20:]]
    return (0, "\n".join(lines)) if names else dmesg(cluster, machine, words)


def dmesg(_: Cluster, machine: Machine, __: list[str]) -> Answer:
    return 0, "\n".join([f"Booting {machine.name}", *(machine.host.kernel_log if machine.host else [])])


def mount(_: Cluster, machine: Machine, words: list[str]) -> Answer:
    """Lists the host's volume, or mounts what its fstab has."""
    host = machine.host
    if not host:
        return (32, "mount: can't find it in /etc/fstab.") if words else (0, "root on / type tmpfs (rw)")
    if not words:
        return 0, host.run("findmnt", "--submounts", str(host.mount_point))

    data = f"{host.mount_point}/data"
    if "-a" not in words and not any(word.startswith(str(host.mount_point)) for word in words):
        return 32, "mount: can't find it in /etc/fstab."
    if (host.disk / "fstab").exists() and ("-a" in words or data in words):
        host.run("mount", "--bind", f"{host.mount_point}/volume", data)
    return 0, ""


def firewall(_: Cluster, machine: Machine, words: list[str]) -> Answer:
    if not {"list", "-L", "-S", "status"} & set(words):
        return 1, "The lab's firewall can only be listed."
    return 0, (machine.host.run("nft", "list", "ruleset") if machine.host else "") or "No rules."


def correct_clock(machine: Machine) -> Answer:
    if machine.host:
        machine.host.turn_dial(CLOCK_DIAL, 0)
    return 0, ""


def time_service(_: Cluster, machine: Machine, words: list[str]) -> Answer:
    if "makestep" in words or ("set-ntp" in words and words[-1] in ("true", "yes", "on", "1")):
        return correct_clock(machine)
    return 0, "NTP service: inactive"


def ping(cluster: Cluster, _: Machine, words: list[str]) -> Answer:
    """Knows only whether a host has power."""
    targets = [target for word in words if (target := machine_called(cluster, word))]
    if not targets:
        return 2, "Usage: ping HOST"
    is_off = targets[0].host is not None and not targets[0].host.console
    return (1, "100% packet loss") if is_off else (0, "0% packet loss")


STAND_INS: dict[str, Callable[[Cluster, Machine, list[str]], Answer]] = {
    "systemctl": systemctl,
    "journalctl": journalctl,
    "dmesg": dmesg,
    "mount": mount,
    "nft": firewall,
    "iptables": firewall,
    "ufw": firewall,
    "timedatectl": time_service,
    "chronyc": time_service,
    "ping": ping,
}
