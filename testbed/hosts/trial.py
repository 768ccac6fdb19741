"""One trial, inside namespaces of its own: build the site, inject, watch, remove the fault, and judge."""

import json
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from .cluster import Cluster
from .faults import Draw, Fault
from .host import Host, run, wait_for
from .injectors import INJECTORS, Undo
from .judge import Evidence, judge
from .users import Users

# The commands are run this long after the injection, and the fault lasts until the second time at least.
COMMANDS_AT, FAULT_SECONDS = 24, 34
# A link that flaps is down and up for this long.
FLAP_SECONDS = 5, 3


def inject(cluster: Cluster, fault: Fault, hosts: list[Host]) -> Undo:
    def make() -> Undo:
        return INJECTORS[fault.kind.name](cluster, [hosts[place] for place in fault.places])

    if not fault.flaps:
        return make()
    is_over = threading.Event()

    def flap() -> None:
        while not is_over.is_set():
            undo = make()
            is_over.wait(FLAP_SECONDS[0])
            undo()
            is_over.wait(FLAP_SECONDS[1])

    threading.Thread(target=flap, daemon=True).start()
    return is_over.set


def run_commands(cluster: Cluster, evidence: Evidence) -> None:
    first = len(evidence.users.readings) - 1
    hosts = [host for host in cluster.hosts if any(is_awake(pid) for pid in host.pids("recovery"))]
    with ThreadPoolExecutor(8) as pool:
        printed = {
            words[0]: pool.submit(cluster.holdfast, *words) for words in (["status"], ["doctor", "--no-archive"])
        }
        plans = {host.name: pool.submit(cluster.holdfast, "repair", "status", "--json", on=host) for host in hosts}
    evidence.printed = {command: text.result() for command, text in printed.items()}
    # A verdict may have changed since the last reading.
    time.sleep(0.7)
    evidence.around_commands = evidence.users.readings[first:]
    for host, text in plans.items():
        evidence.daemons_causes += [
            {**plan, "host": host} for plan in json.loads(text.result() or "{}").get("faults", [])
        ]


def is_awake(pid: int) -> bool:
    return "\nState:\tT" not in Path(f"/proc/{pid}/status").read_text()


def watch(cluster: Cluster, users: Users, draw: Draw) -> Evidence:
    # Links of processes younger than 5 s are not judged, and a daemon has to have seen its node run.
    time.sleep(7)
    leader = cluster.leader()
    if not leader or not wait_for(users.is_calm, 60):
        raise RuntimeError(f"not calm before the fault: {users.readings[-1:]}")
    hosts = sorted(cluster.hosts, key=lambda host: host is not leader)
    evidence = Evidence(draw, [host.name for host in hosts], users)
    pids = {host.name: host.pids("coordinator") for host in hosts}
    users.pages.clear()
    earlier = {record["id"] for record in records(cluster)}
    # The monitor goes first, so that it sees nothing of the other fault.
    undos = [inject(cluster, fault, hosts) for fault in reversed(draw.faults)]
    evidence.injected_at = time.monotonic()
    time.sleep(COMMANDS_AT)
    run_commands(cluster, evidence)
    time.sleep(max(0, evidence.injected_at + FAULT_SECONDS - time.monotonic()))
    evidence.records = [record for record in records(cluster) if record["id"] not in earlier]
    evidence.restarted = {host.name for host in hosts if host.pids("coordinator") != pids[host.name]}
    evidence.removed_at = time.monotonic()
    for undo in reversed(undos):
        undo()
    evidence.is_calm_again = wait_for(users.is_calm, 60)
    evidence.steps = cluster.steps_taken()
    if cluster.leader():
        evidence.lost = users.lost_tasks()
        evidence.lost_history = cluster.history("check")
    return evidence


def records(cluster: Cluster) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = (cluster.ask(None, "/api/history/incidents") or {}).get("incidents", [])
    return found


def keep(cluster: Cluster, evidence: Evidence, folder: Path) -> None:
    """Saves the logs, the audits and what the operator was shown."""
    shutil.copytree(cluster.folder / "logs", folder, dirs_exist_ok=True)
    for host in cluster.hosts:
        for audit in host.disk.glob("recovery/audit*"):
            shutil.copy(audit, folder / f"{host.name}-{audit.name}")
    lines, last = [f"{evidence.draw}; in the order of places: {evidence.nodes}"], None
    for reading in evidence.users.readings:
        shown = reading.headline, [(incident.get("id"), incident["summary"]) for incident in reading.incidents]
        if shown != last:
            lines += [f"{reading.at - evidence.injected_at:6.1f} {reading.headline}"]
            lines += [f"         {i.get('id')} {i['summary']}: {i['evidence']}" for i in reading.incidents]
        last = shown
    lines += [*evidence.printed.values(), *map(json.dumps, evidence.daemons_causes + evidence.users.pages)]
    (folder / "shown.txt").write_text("\n".join(lines) + "\n")


def trial(draw: Draw, programs: Path, folder: Path, keep_in: Path | None, history_tasks: int) -> dict[str, Any]:
    run("mount", "-t", "tmpfs", "-o", "mode=700", "site", folder)
    cluster = Cluster(draw.layout, programs, folder, history_tasks)
    try:
        cluster.start()
        users = Users(cluster)
        users.start()
        evidence = watch(cluster, users, draw)
        users.is_over.set()
        if keep_in:
            keep(cluster, evidence, keep_in)
        return judge(evidence)
    finally:
        cluster.stop()
