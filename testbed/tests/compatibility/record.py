"""record.py PROGRAMS SOURCE FIXTURE.tar.xz BASE_PORT: makes the fixture of a release with its own programs.

The nodes end unequal. node-1 is killed early, without a snapshot. node-2 is killed with a late snapshot and a compacted
log. node-3 is killed as the leader, with an earlier snapshot and an entry that no other node has.
"""

import contextlib
import json
import re
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import NODES, Cluster, until
from surface import knows_key, probed, surface

LEADER = "node-3"
JUNIT = '<testsuite><testcase name="a"/><testcase name="b"><failure message="no"/></testcase></testsuite>'
TIMES = {"started_at": "2026-01-01T00:00:00Z", "finished_at": "2026-01-01T00:00:01Z"}


def config_keys(cluster: Cluster, program: str, words: set[str], section: str = "") -> Iterator[str]:
    for key in (section + word for word in words):
        if knows_key(cluster, program, key):
            yield f"key {program} {key}"
            for inner in (f"{key}.", f"{key}[].", f"{key}.process_crash."):
                if not knows_key(cluster, program, f"{inner}no_such_key"):
                    yield from config_keys(cluster, program, words, inner)
                    break


def unlisted(cluster: Cluster, source: Path) -> Iterator[str]:
    """Config keys and routes of the monitor and the daemon: the source suggests them, the program confirms them."""
    for program in ("monitor", "recovery"):
        text = "".join(file.read_text() for file in (source / program).rglob("*.rs"))
        configs = "".join(re.findall(r"deny_unknown_fields.*?\n}", text, re.DOTALL))
        yield from config_keys(cluster, program, set(re.findall(r"(\w+): [A-Za-z]\S*(?: \S+)?,", configs)) | {"type"})
        yield from probed(cluster, (f"path {program} {path}" for path in re.findall(r'\.route\("([^"]+)"', text)))


def lease(cluster: Cluster, worker: str, tasks: list[dict[str, Any]]) -> list[Any]:
    """Submits tasks that only `worker` can run, and leases them all."""
    cluster.ask(LEADER, "/api/tasks/batch", {"tasks": [{"type": worker, "max_retries": 0} | task for task in tasks]})
    cluster.ask(LEADER, "/api/workers/register", {"worker_id": worker, "slots": 100, "types": [worker]})
    leased = cluster.ask(LEADER, f"/api/workers/{worker}/lease", {"slots": 100, "wait_ms": 5000})["tasks"]
    assert len(leased) == len(tasks)
    cluster.ask(LEADER, f"/api/workers/{worker}/heartbeat", {"tokens": [task["token"] for task in leased]})
    return list(leased)


def work(cluster: Cluster, name: str) -> None:
    """Tasks that complete, fail, are cancelled and retried, and that lose their worker."""
    tasks = [{"task_id": f"{name}-{n}", "config": {"text": f"naïve '{n}'"}, "priority": n % 10} for n in range(50)]
    for n, task in enumerate(lease(cluster, name, tasks)):
        end = {"status": "completed", "result": {"n": n}} if n % 5 else {"status": "failed", "error": "✗"}
        cluster.ask(
            LEADER, f"/api/tasks/{task['task_id']}/result", {"worker_id": name, "token": task["token"], **TIMES, **end}
        )
    cluster.ask(LEADER, f"/api/workers/{name}/drain", {})
    cluster.ask(LEADER, "/api/tasks/retry", {"status": "failed", "type": name, "limit": 2})
    lease(cluster, f"{name}-lost", [{"task_id": f"{name}-lost-{n}", "max_retries": n} for n in range(3)])
    cluster.ask(LEADER, f"/api/tasks/{name}-lost-2/cancel", {})
    until(
        "lost workers",
        lambda: all(w["state"] in ("lost", "stopped") for w in cluster.ask(LEADER, "/api/workers")["workers"]),
    )


def run_tests(cluster: Cluster) -> list[str]:
    if cluster.status_code(LEADER, "/api/runs") == 404:
        return []
    target = ["--coordinators", cluster.address(LEADER)]
    cluster.spawn("worker", "holdfast", "worker", "--id", "real", *target)
    runner = ["command", "--list", "echo a; echo b", "--run", f": {{tests}}; echo '{JUNIT}' >{{batch}}/r.xml; false"]
    code, output = cluster.run("holdfast", "test", *target, *runner)
    assert code == 1, output
    cluster.stop("worker")
    return ["/api/runs/1", "/api/runs/1/tests"]


def watch_an_outage(cluster: Cluster, began: int) -> dict[str, Any]:
    """Kills node-1 under the eyes of monitor and daemon, stops those, and returns what they had recorded."""
    until("history", lambda: time.time() > began + 25)
    cluster.ask("recovery", "/api/brake", {"on": True, "why": "upgrade"})
    cluster.kill("node-1")
    until("a finding", lambda: cluster.ask("monitor", "/api/anomalies")["anomalies"])
    until(
        "an audit of it", lambda: any("kind" in record for record in cluster.ask("recovery", "/api/audit")["records"])
    )
    audit = cluster.ask("recovery", "/api/audit")["records"]
    cluster.stop("monitor", "recovery")
    ended = int(time.time()) + 1
    until("the next second", lambda: time.time() > ended + 1)
    cluster.serve("monitor")
    paths = [
        f"/api/history?metric=memory&step=1&from={began}&to={began + 20}",
        f"/api/history/events?from={began}&to={ended}",
    ]
    history = {path: cluster.ask("monitor", path) for path in paths}
    cluster.stop("monitor")
    return {"audit": audit, "history": history}


def record(cluster: Cluster, source: Path) -> dict[str, Any]:
    began = int(time.time())
    cluster.configure("node-2", snapshot_threshold=20, max_log_size=40)
    cluster.serve(*NODES)
    if cluster.ask(LEADER, "/api/status")["role"] != "leader":
        cluster.ask(LEADER, "/api/cluster/transfer", {"to": LEADER})
    cluster.serve("recovery", "monitor")
    lines = surface(cluster, (source / "docs/metrics.md").read_text()) | set(unlisted(cluster, source))
    (cluster.folder / "surface.txt").write_text("\n".join(sorted(lines)))
    cluster.ask(LEADER, "/api/settings", {"finished_tasks": 100, "heartbeat_interval_ms": 500, "worker_lost_ms": 3000})
    work(cluster, "first")
    watched = watch_an_outage(cluster, began)
    work(cluster, "second")
    cluster.ask(LEADER, "/api/admin/snapshot", {})
    paths = run_tests(cluster)
    work(cluster, "third")
    cluster.ask("node-2", "/api/admin/snapshot", {})
    cluster.ask(LEADER, "/api/settings", {"worker_lost_ms": 3_600_000, "lease_ttl_ms": 3_600_000})
    keyed = cluster.ask(LEADER, "/api/tasks", {"type": "waits"}, key="once")
    lock = cluster.ask(LEADER, "/api/leases/lock", {"holder": "a", "ttl_ms": 600_000})
    tasks = [task for path in ("tasks", "results") for task in cluster.ask(LEADER, f"/api/{path}?limit=1000")["tasks"]]
    paths += ["/api/results?limit=1000", *{f"/api/tasks/{task['task_id']}" for task in tasks}]
    running = lease(cluster, "survivor", [{"task_id": "running", "timeout_seconds": 3600}])[0]
    (cluster.folder / "backup.tar").write_bytes(cluster.fetch(LEADER, "/api/backup"))
    expected = watched | {
        "answers": {path: cluster.ask(LEADER, path) for path in paths},
        "settings": {one["name"]: one["value"] for one in cluster.ask(LEADER, "/api/settings")["settings"]},
        "keyed": keyed,
        "epoch": lock["epoch"],
        "result": {"worker_id": "survivor", "token": running["token"], "status": "completed", **TIMES},
    }
    second = cluster.ask("node-2", "/api/status")
    cluster.kill("node-2")
    with contextlib.suppress(OSError):
        cluster.ask(LEADER, "/api/tasks", {"task_id": "uncommitted", "type": "waits"})
    third = cluster.ask(LEADER, "/api/status")
    assert third["last_log_index"] > third["commit_index"] == second["last_log_index"]
    assert second["first_log_index"] > third["snapshot_index"] > third["first_log_index"] == 1, (second, third)
    return expected | {"term": third["term"]}


def main() -> None:
    programs, source, fixture, base_port = sys.argv[1:]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with Cluster(Path(programs), folder, int(base_port)) as cluster:
            (folder / "expected.json").write_text(json.dumps(record(cluster, Path(source))))
        with tarfile.open(fixture, "w:xz") as archive:
            for part in (*NODES, "monitor", "recovery", "backup.tar", "expected.json", "surface.txt"):
                archive.add(folder / part, part, filter=lambda file: None if file.name.endswith("ballast") else file)


if __name__ == "__main__":
    main()
