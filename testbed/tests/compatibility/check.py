"""check.py PROGRAMS FIXTURE.tar.xz BASE_PORT CHECK: holds these programs to what a release stored and offered."""

import contextlib
import json
import os
import random
import re
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster, until
from surface import broken_promises, documents, exit_codes, probed, surface


def assert_contains(found: Any, released: Any, where: str) -> None:
    """Objects may have gained fields; everything else must be equal."""
    if isinstance(released, dict):
        for key, value in released.items():
            assert key in found, f"{where}.{key} is gone"
            assert_contains(found[key], value, f"{where}.{key}")
    elif isinstance(released, list):
        assert len(found) == len(released), f"{where} has {len(found)} items, not {len(released)}"
        for index, value in enumerate(released):
            assert_contains(found[index], value, f"{where}[{index}]")
    else:
        assert found == released, f"{where} is {found!r}, not {released!r}"


def await_history(cluster: Cluster, node: str) -> None:
    """A database can't be verified or read in full while its node is still copying history."""
    until(
        f"the history of {node} to be whole",
        lambda: cluster.ask(node, "/api/health/db")["details"]["history"]["state"] == "whole",
    )


def assert_whole(cluster: Cluster, node: str, expected: Any) -> None:
    await_history(cluster, node)
    for path, answer in expected["answers"].items():
        assert_contains(cluster.ask(node, path), answer, path)
    settings = {one["name"]: one["value"] for one in cluster.ask(node, "/api/settings")["settings"]}
    assert_contains(settings, expected["settings"], "settings")


def assert_equal_and_sound(cluster: Cluster) -> None:
    def at_one_index() -> list[Any]:
        sums = [cluster.ask(node, "/api/health/state_checksum") for node in NODES]
        return sums if len({one["applied_index"] for one in sums}) == 1 else []

    sums = until("all nodes to reach one index", at_one_index)
    assert len({(one["checksum"], one["log_chain"]) for one in sums}) == 1, sums
    for node in NODES:
        await_history(cluster, node)
        verified = cluster.ask(node, "/api/admin/verify", {})
        assert verified["sound"], verified
        assert not list((cluster.folder / node).glob("quarantine/*")), f"{node} has put files into quarantine"


def identities(cluster: Cluster) -> list[Any]:
    files = [json.loads((cluster.folder / node / "identity.json").read_text()) for node in NODES]
    return [(file["incarnation"], file["founding"]) for file in files]


def data(cluster: Cluster, expected: Any) -> None:
    """node-3 has the longest log, so it wins, commits its tail and sends node-1 the old entries."""
    before = identities(cluster)
    cluster.serve("node-1", "node-3")
    assert cluster.ask("node-3", "/api/status")["term"] > expected["term"]
    assert cluster.ask("node-3", "/api/tasks/uncommitted")["state"] == "pending"
    cluster.serve("node-2")
    assert_equal_and_sound(cluster)
    assert_whole(cluster, "node-3", expected)
    assert cluster.ask("node-3", "/api/tasks", {"type": "waits"}, key="once") == expected["keyed"]
    assert cluster.ask("node-3", "/api/leases/lock", {"holder": "a", "ttl_ms": 1000})["epoch"] == expected["epoch"]
    assert cluster.ask("node-3", "/api/tasks/running/result", expected["result"])["state"] == "completed"
    # One node restarts from a new snapshot, the others from a log with entries of both releases.
    cluster.ask("node-2", "/api/admin/snapshot", {})
    cluster.stop(*NODES)
    cluster.serve(*NODES)
    assert_equal_and_sound(cluster)
    assert identities(cluster) == before


def interrupted(cluster: Cluster, expected: Any) -> None:
    """First starts are killed. Then node-2 wins, sends node-1 its old snapshot and overwrites the tail of node-3."""
    seed = int(os.environ.get("HOLDFAST_SEED", "1"))
    print(f"HOLDFAST_SEED={seed}")
    moments = random.Random(seed)

    def kill_during_start(node: str, delay: float) -> None:
        log = cluster.folder / f"{node}.log"
        log.unlink(missing_ok=True)
        cluster.start(node)
        until("a start", lambda: re.search("migrating|listening", log.read_text()), 0.001)
        time.sleep(delay)
        cluster.kill(node)

    for node in NODES:
        for longest in (0.005, 0.1, 0.2, 0.4):
            kill_during_start(node, moments.uniform(0, longest))
    cluster.serve("node-1", "node-2")
    cluster.serve("node-3")
    assert cluster.ask("node-1", "/api/status")["snapshot_index"] > 0
    assert_equal_and_sound(cluster)
    assert cluster.status_code("node-2", "/api/tasks/uncommitted") == 404
    assert_whole(cluster, "node-2", expected)


def backup(cluster: Cluster, expected: Any) -> None:
    cluster.configure("node-1", data_dir="restored", enable_redundancy=False, peers=[])
    code, output = cluster.run("coordinator", "restore", "--backup", "backup.tar", "--config", "node-1.json")
    assert code == 0, output
    cluster.serve("node-1")
    assert_whole(cluster, "node-1", expected)
    assert cluster.ask("node-1", "/api/tasks/running")["state"] == "pending"


def interfaces(cluster: Cluster, expected: Any) -> None:
    """Also the audit and the monitor's history, since it runs their programs anyway."""
    cluster.serve(*NODES)
    cluster.serve("recovery", "monitor")
    released = set((cluster.folder / "surface.txt").read_text().splitlines())
    # The first two releases document a node's roles here by mistake. No login ever returned one of them.
    released = {line for line in released if not line.startswith("field POST /api/auth/login 200.role = ")}
    current = surface(cluster, Path(__file__).parents[3])
    # Some fields appear only once the monitor has compared the nodes. Those that never do are named below.
    fields = {line for line in released if line.startswith(("field monitor", "field recovery"))}

    def all_fields_seen() -> bool:
        current.update(documents(cluster))
        return fields <= current

    with contextlib.suppress(AssertionError):
        until("every field", all_fields_seen, 0.5)
    broken = broken_promises(released, current | set(probed(cluster, released)))
    assert not broken, "\n".join(broken)
    audit = cluster.ask("recovery", "/api/audit")["records"]
    assert_contains(audit[: len(expected["audit"])], expected["audit"], "audit")
    assert "upgrade" in cluster.ask("recovery", "/api/health")["brake"]
    for path, answer in expected["history"].items():
        assert_contains(cluster.ask("monitor", path), answer, path)
    # An incident that was open when the release's monitor stopped may have ended since.
    for known in expected.get("open_incidents", []):
        assert_contains(cluster.ask("monitor", f"/api/incidents/{known['id']}"), known, "open incident")
    if released_codes := expected.get("exit_codes"):
        assert_contains(exit_codes(cluster, released_codes), released_codes, "exit code")


def main() -> None:
    programs, fixture, base_port, name = sys.argv[1:]
    check = {check.__name__: check for check in (data, interrupted, backup, interfaces)}[name]
    with tempfile.TemporaryDirectory() as folder:
        with tarfile.open(fixture) as archive:
            archive.extractall(folder)
        with Cluster(Path(programs), Path(folder), int(base_port)) as cluster:
            check(cluster, json.loads(Path(folder, "expected.json").read_text()))


if __name__ == "__main__":
    main()
