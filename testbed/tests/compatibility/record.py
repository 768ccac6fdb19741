"""record.py PROGRAMS SOURCE FIXTURE.tar.xz BASE_PORT: makes the fixture of a release with its own programs.

The nodes end unequal. node-1 is killed early, without a snapshot. node-2 is killed with a late snapshot and a compacted
log. node-3 is killed as the leader, with an earlier snapshot and an entry that no other node has.
"""

import contextlib
import json
import re
import shutil
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from cluster import ENVIRONMENT, NODES, Cluster, until
from surface import exit_codes, knows_key, probed, surface

LEADER = "node-3"
JUNIT = '<testsuite><testcase name="a"/><testcase name="b"><failure message="no"/></testcase></testsuite>'
TIMES = {"started_at": "2026-01-01T00:00:00Z", "finished_at": "2026-01-01T00:00:01Z"}
# Commands whose exit codes are recorded. They run in this order on the fixture's cluster, where repair is paused.
COMMANDS = """
holdfast --version
holdfast no-such-command
holdfast status
holdfast status --no-such-flag
holdfast health {closed}
holdfast members list
holdfast members remove no-such-node
holdfast transfer --to no-such-node
holdfast tasks list
holdfast tasks show first-1
holdfast tasks show no-such-task
holdfast tasks cancel no-such-task
holdfast runs show 1
holdfast runs show 999
holdfast settings get
holdfast settings set no_such_setting=1
holdfast test command --list 'echo a' --run ': {tests}; true'
holdfast test command --list 'echo a' --run ': {tests}; false'
holdfast maintenance status --json
holdfast maintenance enable
holdfast maintenance status
holdfast maintenance disable
holdfast incidents show no-such-incident
holdfast incidents list --monitor http://{closed}
holdfast repair status
holdfast repair plan
holdfast repair ack no-such-fault
holdfast repair status --recovery {closed}
holdfast repair pause
holdfast backup verify no-such-file.tar
holdfast site check no-such-folder
coordinator --check-config --config node-1.json
coordinator --check-config --config monitor.json
coordinator --config no-such-file.json
coordinator --no-such-flag
coordinator backup verify no-such-file.tar
monitor --config no-such-file.json
monitor --no-such-flag
recovery --config no-such-file.json
recovery --no-such-flag
""".strip().splitlines()


def config_keys(cluster: Cluster, program: str, words: set[str], section: str = "") -> Iterator[str]:
    for key in (section + word for word in words):
        if knows_key(cluster, program, key):
            yield f"key {program} {key}"
            for inner in (f"{key}.", f"{key}[].", f"{key}.process_crash."):
                if not knows_key(cluster, program, f"{inner}no_such_key"):
                    yield from config_keys(cluster, program, words, inner)
                    break


def unlisted(cluster: Cluster, source: Path) -> Iterator[str]:
    """Config keys and routes of the monitor and the daemon: the source suggests them, the program confirms them.

    From 0.3.0 on, the routes come from the program's OpenAPI document instead of its source.
    """
    for program in ("monitor", "recovery"):
        text = "".join(file.read_text() for file in (source / program).rglob("*.rs"))
        configs = "".join(re.findall(r"deny_unknown_fields.*?\n}", text, re.DOTALL))
        yield from config_keys(cluster, program, set(re.findall(r"(\w+): [A-Za-z]\S*(?: \S+)?,", configs)) | {"type"})
        if cluster.status_code(program, "/api/openapi.json") == 200:
            paths = list(cluster.ask(program, "/api/openapi.json")["paths"])
        else:
            paths = re.findall(r'\.route\("([^"]+)"', text)
        yield from probed(cluster, (f"path {program} {path}" for path in paths))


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
    paths = ["/api/runs/1", "/api/runs/1/tests"]
    # Releases up to 0.2.0 have no trends.
    trends = "/api/tests/trends?runs=1"
    return [*paths, trends] if cluster.status_code(LEADER, trends) == 200 else paths


def watch_an_outage(cluster: Cluster, began: int) -> dict[str, Any]:
    """Kills node-1 twice under the eyes of monitor and daemon, stops those, and returns what they had recorded.

    The first incident ends, and the second one stays open.
    """

    def incidents() -> list[Any]:
        return list(cluster.ask("monitor", "/api/incidents")["incidents"])

    def crash() -> str:
        cluster.kill("node-1")
        return str(until("an incident", lambda: [one["id"] for one in incidents() if one["cause"] == "crashed"])[0])

    def crashes(records: list[Any]) -> list[Any]:
        return [record for record in records if record.get("kind") == "process_crash"]

    def audited_incidents() -> set[str]:
        return {record["id"] for record in crashes(cluster.ask("recovery", "/api/audit")["records"])}

    until("history", lambda: time.time() > began + 25)
    cluster.ask("recovery", "/api/brake", {"on": True, "why": "upgrade"})
    first = crash()
    until("an audit of it", audited_incidents)
    cluster.serve("node-1")
    until("its end", lambda: cluster.ask("monitor", f"/api/incidents/{first}")["ended_at"])
    until("the daemon to see its end", lambda: not crashes(cluster.ask("recovery", "/api/plans")["plans"]))
    over = cluster.ask("monitor", f"/api/incidents/{first}")["ended_at"]
    until("its last log lines", lambda: time.time() > datetime.fromisoformat(over).timestamp() + 20)
    second = crash()
    until("an audit of it", lambda: len(audited_incidents()) > 1)
    audit = cluster.ask("recovery", "/api/audit")["records"]
    cluster.stop("monitor", "recovery")
    ended = int(time.time()) + 1
    until("the next second", lambda: time.time() > ended + 1)
    cluster.serve("monitor")
    paths = [
        f"/api/history?metric=memory&step=1&from={began}&to={began + 20}",
        f"/api/history/events?from={began}&to={ended}",
        f"/api/incidents/{first}",
    ]
    history = {path: cluster.ask("monitor", path) for path in paths}
    still_open = cluster.ask("monitor", f"/api/incidents/{second}")
    cluster.stop("monitor")
    lasting = {key: still_open[key] for key in ("id", "kind", "cause", "nodes")}
    return {"audit": audit, "history": history, "open_incidents": [lasting]}


def record(cluster: Cluster, source: Path) -> dict[str, Any]:
    began = int(time.time())
    cluster.configure("node-2", snapshot_threshold=20, max_log_size=40)
    cluster.serve(*NODES)
    if cluster.ask(LEADER, "/api/status")["role"] != "leader":
        cluster.ask(LEADER, "/api/cluster/transfer", {"to": LEADER})
    cluster.serve("recovery", "monitor")
    lines = surface(cluster, source) | set(unlisted(cluster, source))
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


def hide_paths(folder: Path, programs: Path) -> None:
    """The records of changes, and of how the daemon starts each node, name where this machine keeps the programs."""
    local = [str(programs.absolute()), ENVIRONMENT["LD_LIBRARY_PATH"]]
    for file in [*folder.glob("recovery/starts/*"), *folder.glob("*/changes.json")]:
        file.write_text(re.sub("|".join(map(re.escape, filter(None, local))), "/nonexistent", file.read_text()))


def main() -> None:
    programs, source, fixture, base_port = sys.argv[1:]
    # Runs and audit records name this folder, so it is the same on every machine.
    folder = Path(tempfile.gettempdir(), "holdfast-fixture")
    folder.mkdir()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, folder)
        with Cluster(Path(programs), folder, int(base_port)) as cluster:
            expected = record(cluster, Path(source))
        hide_paths(folder, Path(programs))
        with Cluster(Path(programs), shutil.copytree(folder, Path(name, "copy")), int(base_port)) as cluster:
            cluster.serve(*NODES)
            cluster.serve("recovery", "monitor")
            expected["exit_codes"] = exit_codes(cluster, COMMANDS)
        (folder / "expected.json").write_text(json.dumps(expected))
        with tarfile.open(fixture, "w:xz") as archive:
            for part in (*NODES, "monitor", "recovery", "backup.tar", "expected.json", "surface.txt"):
                archive.add(folder / part, part, filter=lambda file: None if file.name.endswith("ballast") else file)


if __name__ == "__main__":
    main()
