"""Everyday changes, which must page nobody."""

import time

from .cluster import NODE_PORT, Cluster
from .host import Host, wait_for
from .injectors import Change, Undo, boot, on_each, repeating, restart
from .people import await_ready
from .workload import close_gate, submit_run


def add_member(cluster: Cluster, *flags: str) -> None:
    """Adds a host. The configs of the other hosts and of the monitor stay as they are."""
    host = cluster.new_machine()
    cluster.hosts.append(host)
    cluster.publish_names(cluster.hosts)
    cluster.configure(host)
    host.power_on()
    cluster.start_node(host)
    wait_for(lambda: cluster.ask(host, "/api/status"), 30)
    cluster.order("members", "add", *flags, f"{cluster.address(host)}:{NODE_PORT}")
    cluster.start_daemon(host)


def grow(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    add_member(cluster, *["--learner"] * (variant == "a learner"))
    if variant.startswith("two"):
        add_member(cluster)
    if variant.endswith("leads"):
        cluster.order("transfer", "--to", cluster.hosts[-1].name)
    return lambda: None


def reboot_in_turn(cluster: Cluster, hosts: list[Host], variant: str) -> Undo:
    for host in hosts:
        if variant == "nodes in turn":
            restart(cluster, host)
        else:
            host.shut_down()
            time.sleep(3)
            boot(cluster, host)
        await_ready(cluster, host)
        time.sleep(1)
    return lambda: None


def maintain(cluster: Cluster, hosts: list[Host], variant: str) -> Undo:
    cluster.order("maintenance", "enable", "--wait")
    time.sleep(3)
    stopped = hosts if variant == "nodes stopped" else []
    for host in stopped:
        host.stop("coordinator")
    if variant == "workers stopped":
        cluster.stop_workers()

    def undo() -> None:
        for host in stopped:
            cluster.start_node(host)
        if variant == "workers stopped":
            cluster.start_workers()
        cluster.await_leader(40)
        cluster.order("maintenance", "disable")

    return undo


def push_red_commit(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """Tasks fail wherever they run, but most tasks don't keep failing."""

    def submit(check: str) -> None:
        submit_run(cluster, "red", 40, f"{cluster.job}; sleep 0.1; {check}")

    if variant == "a third of a run":
        return repeating(lambda: submit("[ $(expr {} % 3) != 0 ]"), 10)

    submit("false {}")
    return lambda: None


def run_long_jobs(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    block, undo = close_gate(cluster)
    if variant == "busy queue":
        submit_run(cluster, "builds", 200, f"timeout 2 {block}; {cluster.job}; : {{}}")
    else:
        submit_run(cluster, "builds", 6 if variant == "every slot" else 3, f"{block}; {cluster.job}; : {{}}")
    return undo


def do_routine(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    if variant == "leadership moved":
        for host in cluster.hosts:
            if host is not cluster.leader():
                cluster.order("transfer", "--to", host.name)
            time.sleep(4)
    else:
        for number, old in enumerate(list(cluster.workers), len(cluster.workers) + 1):
            old.terminate()
            time.sleep(3)
            cluster.workers.append(cluster.start_worker(number))
    return lambda: None


CHANGES: dict[str, Change] = {
    "growth": grow,
    "reboots": reboot_in_turn,
    "slow reboot": lambda cluster, hosts, _: on_each(lambda _, host: host.shut_down(), boot)(cluster, hosts),
    "maintenance": maintain,
    "red commit": push_red_commit,
    "long jobs": run_long_jobs,
    "routine": do_routine,
}
