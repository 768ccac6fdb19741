"""The daemons of this version and of the previous release obey each other's pauses, through the nodes of either."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster, until

CURRENT = "recovery"
RELEASED = "released-recovery"
OPERATORS = [f"op{number}" for number in range(20)]


def repair(cluster: Cluster, daemon: str, operator: str, *words: str) -> None:
    code, output = cluster.run("holdfast", "repair", *words, "--recovery", cluster.address(daemon), USER=operator)
    assert code == 0, f"{operator}: `repair {' '.join(words)}` at {daemon} exited with {code}:\n{output}"


def health(cluster: Cluster, daemon: str) -> Any:
    return cluster.ask(daemon, "/api/health")


def operators(cluster: Cluster) -> set[str]:
    return {(pause["by"] or "").split("@")[0] for pause in health(cluster, CURRENT)["pauses"]}


def is_paused(cluster: Cluster, daemon: str) -> bool:
    state = health(cluster, daemon)
    return bool(state["brake"] or state["paused_nodes"])


def start_daemon(cluster: Cluster, name: str, programs: Path) -> None:
    cluster.programs = programs
    cluster.spawn(name, "recovery", "--config", f"{name}.json", "--daemon", "--interval", "0.5")
    until(f"{name} to see the nodes", lambda: health(cluster, name)["nodes_reporting"] == len(NODES))


def exchange_orders(cluster: Cluster, *scope: str) -> None:
    def pause(operator: str) -> None:
        repair(cluster, CURRENT, operator, "pause", *scope, f"{operator}'s disk; and by bob: {'x' * 400}")

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(pause, OPERATORS))
    assert is_paused(cluster, RELEASED)

    repair(cluster, RELEASED, "carl", "pause", *scope, "a fan")
    assert operators(cluster) == {*OPERATORS, "carl"}
    repair(cluster, CURRENT, OPERATORS[0], "resume", *scope)
    repair(cluster, RELEASED, "carl", "resume", *scope)
    assert operators(cluster) == set(OPERATORS[1:])

    # An operator without a pause ends everyone's.
    repair(cluster, RELEASED, "dora", "resume", *scope)
    assert not is_paused(cluster, CURRENT)

    repair(cluster, RELEASED, "carl", "pause", *scope, "a fan")
    assert is_paused(cluster, CURRENT)
    repair(cluster, CURRENT, "carl", "resume", *scope)
    assert not is_paused(cluster, RELEASED)


def mixed_pauses(cluster: Cluster, released: Path) -> None:
    current = cluster.programs
    # The second daemon takes the port that is set aside for metrics.
    cluster.ports[RELEASED] = cluster.ports["metrics"]
    cluster.configure("node-1", enable_prometheus=False)
    config = json.loads((cluster.folder / f"{CURRENT}.json").read_text())
    cluster.configure(RELEASED, **config | {"recovery_dir": RELEASED, "listen": cluster.address(RELEASED)})

    cluster.programs = released
    cluster.serve(*NODES)
    cluster.serve("monitor")
    start_daemon(cluster, RELEASED, released)
    start_daemon(cluster, CURRENT, current)
    until("both daemons to check in", lambda: len(cluster.ask("node-1", "/api/admin/check_in", {})["daemons"]) == 2)

    # First through released nodes, and then through upgraded ones.
    exchange_orders(cluster)
    exchange_orders(cluster, "--node", "node-2")
    for node in NODES:
        cluster.stop(node)
        cluster.serve(node)
    exchange_orders(cluster)
    exchange_orders(cluster, "--node", "node-2")

    # The released monitor shows a pause, and the released daemon opens this version's audit log.
    repair(cluster, CURRENT, "ann", "pause", "moving the rack")
    until("the monitor to show the pause", lambda: b"moving the rack" in cluster.fetch("monitor", "/"))
    cluster.stop(CURRENT)
    start_daemon(cluster, CURRENT, released)
    assert health(cluster, CURRENT)["brake"] == "moving the rack"
    records = cluster.ask(CURRENT, "/api/audit?limit=1000")["records"]
    assert not any("damage" in record for record in records)

    # A resume during the rollback still counts after the next upgrade.
    repair(cluster, CURRENT, "ann", "resume")
    cluster.stop(CURRENT)
    start_daemon(cluster, CURRENT, current)
    assert not is_paused(cluster, CURRENT) and not operators(cluster)
