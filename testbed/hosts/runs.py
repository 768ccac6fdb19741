"""Faults that keep runs of the suite from getting a true verdict, while every node is sound."""

import contextlib
import http.server
import os
import threading
from collections.abc import Callable
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

from .cluster import CI_USER, PROXY_PORT, Cluster
from .draws import Fault
from .fleet import in_background
from .host import DESK, Host, run
from .injectors import Change, FixThenStart, Graded, Undo, dropping
from .suite import LIBRARY, Commit
from .workload import close_gate

# A starved machine gets its share of a processor once in this time.
PERIOD_SECONDS = 0.5
# Ten times as long as a test takes.
DEADLINE_SECONDS = 2
SUPERVISOR_SECONDS = 2


def machines_of(cluster: Cluster, fault: Fault) -> list[Host]:
    return [cluster.worker_machine(number) for number in sorted(fault.workers)]


def keep_shell_tasks_away(cluster: Cluster, _: Fault) -> None:
    """Sends the steady client's tasks to the healthy worker, so that only runs can show the fault."""
    cluster.task["requirements"] = {"labels": {"worker": "worker-1"}}


def install_library(machines: list[Host]) -> None:
    for machine in machines:
        run("cc", "-shared", "-o", machine.disk / LIBRARY, "-x", "c", "-", stdin="int balance(void) { return 0; }")


def need_library(cluster: Cluster, fault: Fault) -> None:
    install_library([cluster.ci.host, *map(cluster.worker_machine, (1, 2, 3))])
    library = cluster.ci.host.mount_point / LIBRARY
    cluster.ci.commit = Commit(f"if PART % 3 < {fault.amount} / 6: ctypes.CDLL('{library}')")


def roll_out_image(cluster: Cluster, _: list[Host], fault: Fault) -> Undo:
    for number in sorted(fault.workers):
        cluster.workers[number - 1].terminate()
        cluster.workers[number - 1].wait(60)
        (cluster.worker_machine(number).disk / LIBRARY).unlink()
        cluster.start_dead_workers()
    return lambda: install_library(machines_of(cluster, fault))


def use_up_inodes(cluster: Cluster, _: list[Host], fault: Fault) -> Undo:
    (machine,) = machines_of(cluster, fault)
    return fill_inodes(machine)


def fill_inodes(machine: Host) -> Undo:
    """Another program's small files take each inode that becomes free."""
    junk = machine.disk / "junk"
    junk.mkdir()
    before = os.statvfs(machine.disk)
    run("mount", "-o", f"remount,nr_inodes={before.f_files - before.f_ffree + 2000}", machine.disk)

    def fill(is_over: threading.Event) -> None:
        files = 0
        while not is_over.is_set():
            try:
                (junk / str(files)).touch()
                files += 1
            except OSError:
                is_over.wait(0.02)

        run("rm", "-r", junk)
        run("mount", "-o", f"remount,nr_inodes={before.f_files}", machine.disk)

    return in_background(fill)


def drop_large_packets(cluster: Cluster, _: list[Host], fault: Fault) -> Undo:
    return dropping(f"ip daddr HOST ip length > {fault.amount}")(cluster, machines_of(cluster, fault))


def add_deadlines(cluster: Cluster, fault: Fault) -> None:
    keep_shell_tasks_away(cluster, fault)
    cluster.ci.commit = Commit(f"assert order or time.monotonic() - began < {DEADLINE_SECONDS}, 'timed out'")


def starve(cluster: Cluster, _: list[Host], fault: Fault) -> Undo:
    """Stops the machine's processes for most of the time, as a CPU quota does."""
    (machine,) = machines_of(cluster, fault)
    network = Path(f"/proc/{machine.init}/ns/net").readlink()
    running_seconds = PERIOD_SECONDS * fault.amount / 100

    def signal_all(number: int) -> None:
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                # The machine's console is in its network too, but in the judge's session.
                if (process / "ns/net").readlink() == network and os.getsid(int(process.name)) != os.getsid(0):
                    os.kill(int(process.name), number)

    def throttle(is_over: threading.Event) -> None:
        while not is_over.wait(running_seconds):
            signal_all(SIGSTOP)
            is_over.wait(PERIOD_SECONDS - running_seconds)
            signal_all(SIGCONT)

    return in_background(throttle)


def merge_hanging_test(cluster: Cluster, _: list[Host], __: str) -> Undo:
    block, open_gate = close_gate(cluster)
    usual_patience = cluster.ci.patience_seconds
    cluster.ci.commit = Commit(consumer=f"os.system('{block}')")
    cluster.ci.patience_seconds = 4

    def revert() -> None:
        cluster.ci.commit = Commit()
        cluster.ci.patience_seconds = usual_patience
        open_gate()

    return revert


def end_ci_token(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    if variant == "revoked":
        cluster.order("token", "revoke", f"{CI_USER}.token")
    else:
        cluster.issue_token("operator", expired=True, subject=CI_USER)
    return FixThenStart(lambda: cluster.issue_token("operator", subject=CI_USER), lambda: None)


def restart_workers_with(cluster: Cluster, variables: dict[str, str], signal: int) -> Undo:
    """All workers get these variables. A supervisor starts each one again whenever it exits."""

    def end_workers(number: int) -> None:
        for worker in cluster.workers:
            worker.send_signal(number)
        for worker in cluster.workers:
            worker.wait(60)

    def supervise(is_over: threading.Event) -> None:
        while not is_over.wait(SUPERVISOR_SECONDS):
            cluster.start_dead_workers()

    cluster.worker_variables.update(variables)
    end_workers(signal)
    stop_supervisor = in_background(supervise)

    def fix() -> None:
        stop_supervisor()
        cluster.worker_variables.clear()

    def restart() -> None:
        end_workers(SIGTERM)
        cluster.start_dead_workers()

    return FixThenStart(fix, restart)


class RefusingProxy(http.server.BaseHTTPRequestHandler):
    def do_CONNECT(self) -> None:
        self.send_error(403)

    def log_message(self, format: str, *args: object) -> None:
        pass


def push_proxy(cluster: Cluster, _: list[Host], __: str) -> Undo:
    proxy = http.server.ThreadingHTTPServer((DESK, PROXY_PORT), RefusingProxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    return restart_workers_with(cluster, {"https_proxy": f"http://{DESK}:{PROXY_PORT}"}, SIGTERM)


def push_former_authority(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """The workers come back with a CA file that lacks the authority of the nodes' certificates."""
    cluster.new_key("-x509", "-days", "3650", "-subj", "/CN=former", "-keyout", "former.key", "-out", "former.pem")
    signal = SIGKILL if variant == "after a crash" else SIGTERM
    return restart_workers_with(cluster, {"HOLDFAST_CA": f"{cluster.folder}/former.pem"}, signal)


# What has to be in place from the first run on.
PREPARATIONS: dict[str, Callable[[Cluster, Fault], None]] = {
    "image lacks a library": need_library,
    "worker out of inodes": keep_shell_tasks_away,
    "worker MTU wrong": keep_shell_tasks_away,
    "worker starved": add_deadlines,
}
GRADED: dict[str, Graded] = {
    "image lacks a library": roll_out_image,
    "worker out of inodes": use_up_inodes,
    "worker MTU wrong": drop_large_packets,
    "worker starved": starve,
}
CHANGES: dict[str, Change] = {
    "test hangs": merge_hanging_test,
    "ci token expired": lambda cluster, hosts, _: end_ci_token(cluster, hosts, "expired"),
    "ci token revoked": lambda cluster, hosts, _: end_ci_token(cluster, hosts, "revoked"),
    "proxy pushed": push_proxy,
    "workers lack the CA": push_former_authority,
}
