"""going_back.py PROGRAMS BASE_PORT CHECK [FOLDER...]: an upgrade can be undone until an operator finalizes it."""

import json
import re
import secrets
import sys
import tarfile
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from check import assert_contains, assert_equal_and_sound
from cluster import NODES, Cluster, until
from ledger import Ledger
from mixed_pauses import mixed_pauses
from record import TIMES, lease

FINALIZE = "holdfast upgrade finalize"
OBSERVERS = ("monitor", "recovery")
# Opens an incident that the previous release detects again at once after a restart (docs/upgrade.md).
EVERY_DISK_IS_LOW = {"disk_warn_percent": 0.2, "disk_low_percent": 0.1, "disk_plenty_mb": 10**9}
SUITE = """
def test_passes() -> None:
    pass

def test_fails() -> None:
    assert 1 == 2
"""
# It takes longer than the restart of a program.
LONG_SUITE = """
import time
import pytest

@pytest.mark.parametrize("number", range(20))
def test_number(number: int) -> None:
    time.sleep(0.2)
    assert number != 7
"""


def holdfast(cluster: Cluster, line: str, exit_code: int = 0, subfolder: str = "", **variables: str) -> str:
    """Runs a command against the cluster, and returns its output."""
    addresses = {
        "HOLDFAST_COORDINATORS": ",".join(cluster.address(node) for node in NODES),
        "HOLDFAST_MONITOR": cluster.address("monitor"),
        "HOLDFAST_RECOVERY": cluster.address("recovery"),
    }
    code, output = cluster.run("holdfast", *line.split(), subfolder=subfolder, **addresses, **variables)
    assert code == exit_code, f"`holdfast {line}` exited with {code}:\n{output}"
    return output


def unpack_released_data(cluster: Cluster) -> None:
    with tarfile.open(Path(__file__).with_name("v0.3.0.tar.xz")) as archive:
        archive.extractall(cluster.folder)


def machine_version(cluster: Cluster, node: str = "node-1") -> int:
    return int(cluster.ask(node, "/api/cluster/members")["machine_version"])


def finalized_metric(cluster: Cluster) -> list[str]:
    return re.findall(r"(?m)^holdfast_upgrade_finalized\{.*\} (\d)", cluster.fetch("metrics", "/metrics").decode())


def lose_worker(cluster: Cluster, task_type: str) -> None:
    """Registers a worker for this type of task, and waits until its silence makes it lost."""
    worker_id = f"lost-{task_type}"
    holdfast(cluster, "settings set heartbeat_interval_ms=500 worker_lost_ms=3000 lease_ttl_ms=3000")
    cluster.ask("node-1", "/api/workers/register", {"worker_id": worker_id, "slots": 1, "types": [task_type]})
    # A leader loses no worker during the first lease time of its term, so begin a term with the short one.
    holdfast(cluster, "transfer")

    def is_lost() -> bool:
        workers = cluster.ask("node-1", "/api/workers")["workers"]
        return any(worker["worker_id"] == worker_id and worker["state"] == "lost" for worker in workers)

    until("a lost worker", is_lost)
    holdfast(cluster, "settings set worker_lost_ms=600000 lease_ttl_ms=600000")


def fail_to_start(cluster: Cluster, task_id: str) -> Any:
    """Returns a new task of the type `typo`, after its only active worker could not start it."""
    token = lease(cluster, "typo", [{"task_id": task_id}])[0]["token"]
    report = {"worker_id": "typo", "token": token, "status": "not_run", "error": "not found", **TIMES}
    cluster.ask("node-1", f"/api/tasks/{task_id}/result", report)
    return cluster.ask("node-1", f"/api/tasks/{task_id}")


def new_cluster(cluster: Cluster) -> None:
    cluster.serve(*NODES)
    upgrade = json.loads(holdfast(cluster, "upgrade --json"))
    assert upgrade["finalized"] and not upgrade["waiting_features"], upgrade
    assert "finalize" not in holdfast(cluster, "status")


def finalizing(cluster: Cluster) -> None:
    unpack_released_data(cluster)
    cluster.serve(*NODES)
    cluster.serve("monitor")

    # A hold works, but a task does not wait for a lost worker, and says why.
    holdfast(cluster, "workers hold no-such-worker", exit_code=1)
    assert machine_version(cluster) == 2
    holdfast(cluster, "workers hold survivor")
    lose_worker(cluster, "typo")
    task = fail_to_start(cluster, "before")
    assert task["state"] == "failed" and FINALIZE in json.dumps(task), task

    assert FINALIZE in holdfast(cluster, "status")
    assert finalized_metric(cluster) == ["0"]
    until("the cluster view to offer it", lambda: FINALIZE.encode() in cluster.fetch("monitor", "/nodes"))

    # Neither a dry run nor a refused order changes anything.
    holdfast(cluster, "upgrade finalize --dry-run")
    cluster.stop("node-2")
    until("an obstacle", lambda: cluster.ask("node-1", "/api/cluster/upgrade").get("obstacle"))
    assert "node-2" in holdfast(cluster, "upgrade finalize --dry-run", exit_code=1)
    assert "node-2" in holdfast(cluster, "upgrade finalize", exit_code=1)
    assert machine_version(cluster) == 3

    cluster.serve("node-2")
    until("no obstacle", lambda: "obstacle" not in cluster.ask("node-1", "/api/cluster/upgrade"))
    for _ in range(2):
        assert json.loads(holdfast(cluster, "upgrade finalize --json"))["finalized"]
    assert fail_to_start(cluster, "after")["state"] == "pending"
    assert FINALIZE not in holdfast(cluster, "status")
    until("the metric to change", lambda: finalized_metric(cluster) == ["1"])


def roles(cluster: Cluster) -> None:
    unpack_released_data(cluster)
    for name in ("jwt", "cluster"):
        (cluster.folder / name).touch(mode=0o600)
        (cluster.folder / name).write_text(secrets.token_hex(32))
    for node in NODES:
        cluster.configure(node, enable_auth=True, jwt_secret_file="jwt", cluster_secret_file="cluster")
    cluster.serve(*NODES)
    for role in ("operator", "admin"):
        token = holdfast(cluster, f"token --role {role} --config node-1.json").splitlines()[0]
        (cluster.folder / role).touch(mode=0o600)
        (cluster.folder / role).write_text(token)

    assert "admin" in holdfast(cluster, "upgrade finalize --dry-run --token-file operator", exit_code=1)
    assert "admin" in holdfast(cluster, "upgrade finalize --token-file operator", exit_code=1)

    holdfast(cluster, "token revoke operator --token-file admin")
    assert not json.loads(holdfast(cluster, "upgrade --json --token-file admin"))["finalized"]
    assert json.loads(holdfast(cluster, "upgrade finalize --json --token-file admin"))["finalized"]


def disasters(cluster: Cluster) -> None:
    unpack_released_data(cluster)

    holdfast(cluster, "recover-quorum --data-dir node-3 --found --yes")
    cluster.configure("node-3", peers=[], enable_redundancy=False)
    cluster.serve("node-3")
    cluster.ask("node-3", "/api/maintenance/disable", {})
    assert machine_version(cluster, "node-3") == 2
    cluster.stop("node-3")

    # The restore advises finalizing. Only if the operator does so are run numbers skipped.
    for follows_advice in (False, True):
        cluster.configure("node-1", data_dir=f"restored-{follows_advice}", peers=[], enable_redundancy=False)
        assert FINALIZE in holdfast(cluster, "restore --backup backup.tar --config node-1.json")
        cluster.serve("node-1")
        if follows_advice:
            holdfast(cluster, "upgrade finalize")
        holdfast(cluster, "maintenance disable")

        assert cluster.ask("node-1", "/api/cluster/upgrade")["finalized"] == follows_advice
        run = cluster.ask("node-1", "/api/runs", {"run_id": "next", "name": "next"})
        assert (run["run"] > 1_000_000) == follows_advice, run
        cluster.stop("node-1")


def start_worker(cluster: Cluster) -> None:
    nodes = ",".join(cluster.address(node) for node in NODES)
    cluster.spawn("worker", "holdfast", "worker", "--id", "real", "--cache-dir", "cache", "--coordinators", nodes)


def switch_programs(cluster: Cluster, programs: Path) -> None:
    """Restarts every process with other programs, one at a time."""
    cluster.programs = programs
    for name in (*OBSERVERS, *NODES):
        cluster.stop(name)
        cluster.serve(name)
    cluster.stop("worker")
    start_worker(cluster)


def run_suites(cluster: Cluster, python: Path) -> None:
    """Makes one green run and one red run."""
    path = f"{python}:/usr/bin:/bin"
    assert "1 passed" in holdfast(cluster, "test pytest -k passes", PATH=path, subfolder="shop")
    assert "1 failed" in holdfast(cluster, "test pytest", exit_code=1, PATH=path, subfolder="shop")


def records(cluster: Cluster, node: str) -> dict[str, Any]:
    """Every finished task, run and test result."""
    tasks = cluster.ask(node, "/api/results?limit=1000")["tasks"]
    paths = [f"/api/tasks/{task['task_id']}" for task in tasks]
    for run in cluster.ask(node, "/api/runs")["runs"]:
        paths += [f"/api/runs/{run['run']}", f"/api/runs/{run['run']}/tests"]
    return {path: cluster.ask(node, path) for path in paths}


def round_trip(cluster: Cluster, released: Path, python: Path) -> None:
    current = cluster.programs
    (cluster.folder / "shop").mkdir()
    (cluster.folder / "shop/pytest.ini").touch()
    (cluster.folder / "shop/test_shop.py").write_text(SUITE)
    (cluster.folder / "typo.txt").write_text("pytset\n")

    cluster.programs = released
    cluster.serve(*NODES)
    cluster.serve("recovery", "monitor")
    cluster.ask("recovery", "/api/brake", {"on": True, "why": "the test restarts the nodes"})
    start_worker(cluster)
    run_suites(cluster, python)
    released_version = machine_version(cluster)

    switch_programs(cluster, current)
    run_suites(cluster, python)
    holdfast(cluster, "submit --cwd / --wait typo.txt", exit_code=1)
    lose_worker(cluster, "command")
    assert machine_version(cluster) == released_version

    # One node goes back with a snapshot that the new program wrote, and the others with its log entries.
    cluster.ask("node-2", "/api/admin/snapshot", {})
    holdfast(cluster, "backup --out upgraded.tar")
    stored = records(cluster, "node-1")
    assert "/api/runs/4/tests" in stored, list(stored)
    audit = cluster.ask("recovery", "/api/audit")["records"]

    switch_programs(cluster, released)
    assert_equal_and_sound(cluster)
    for node in NODES:
        found = records(cluster, node)
        assert found.keys() == stored.keys()
        # The new programs may have answered with more fields.
        assert_contains(stored, found, node)
    assert_contains(audit, cluster.ask("recovery", "/api/audit")["records"][: len(audit)], "audit")
    holdfast(cluster, "backup verify upgraded.tar")
    run_suites(cluster, python)


def crash_and_return(cluster: Cluster) -> str:
    """Kills a node, starts it again once the monitor and the daemon have recorded that, and returns the incident."""

    def open_crashes() -> list[str]:
        incidents = cluster.ask("monitor", "/api/incidents")["incidents"]
        return [one["id"] for one in incidents if one["cause"] == "crashed" and not one.get("ended_at")]

    def audited_crashes() -> set[str]:
        audit = cluster.ask("recovery", "/api/audit?limit=1000")["records"]
        return {record["id"] for record in audit if record.get("kind") == "process_crash"}

    earlier = audited_crashes()
    cluster.kill("node-3")
    incident = until("an incident", open_crashes)[0]
    until("its audit record", lambda: audited_crashes() - earlier)

    cluster.serve("node-3")
    until("the incident's end", lambda: cluster.ask("monitor", f"/api/incidents/{incident}")["ended_at"])
    return f"/api/incidents/{incident}"


def under_load(cluster: Cluster, released: Path, python: Path) -> None:
    """Upgrades, goes back, upgrades again and finalizes, while one run follows the other and an incident is open."""
    current = cluster.programs
    messages: list[Any] = []
    cluster.configure("recovery", alerts={"webhook_url": serve_webhook(messages)})
    for observer in OBSERVERS:
        cluster.configure(observer, limits=EVERY_DISK_IS_LOW)
    (cluster.folder / "shop").mkdir()
    (cluster.folder / "shop/pytest.ini").touch()
    (cluster.folder / "shop/test_shop.py").write_text(LONG_SUITE)

    cluster.programs = released
    cluster.serve(*NODES)
    cluster.serve("recovery", "monitor")
    cluster.ask("recovery", "/api/brake", {"on": True, "why": "the test restarts the nodes"})
    start_worker(cluster)
    released_version = machine_version(cluster)

    def lasting_page() -> list[str]:
        alerts = [alert for message in messages for alert in message["alerts"]]
        return [alert["status"] for alert in alerts if alert["cause"] == "disk_low"]

    until("the page", lasting_page)

    is_over = threading.Event()
    outputs: list[str] = []

    def keep_testing() -> None:
        while not is_over.is_set():
            outputs.append(holdfast(cluster, "test pytest", 1, subfolder="shop", PATH=f"{python}:/usr/bin:/bin"))
            assert "19 passed" in outputs[-1] and "1 failed" in outputs[-1], outputs[-1]

    with ThreadPoolExecutor() as pool:
        testing = pool.submit(keep_testing)

        def await_two_runs() -> None:
            wanted = len(outputs) + 2
            until("two more runs", lambda: len(outputs) >= wanted or testing.done())
            if testing.done():
                testing.result()

        ledger = Ledger(cluster)
        try:
            for programs in (current, released, current):
                await_two_runs()
                ledger.add(crash_and_return(cluster))
                switch_programs(cluster, programs)
                ledger.check()

            until("no obstacle", lambda: "obstacle" not in cluster.ask("node-1", "/api/cluster/upgrade"))
            assert machine_version(cluster) == released_version
            assert json.loads(holdfast(cluster, "upgrade finalize --json"))["finalized"]
            await_two_runs()
        finally:
            is_over.set()
        testing.result()

    assert lasting_page() == ["firing"], lasting_page()
    for observer in OBSERVERS:
        cluster.stop(observer)
        cluster.configure(observer, limits={})
        cluster.serve(observer)

    # A daemon that has restarted lets the incident cool for two minutes.
    until("the all-clear", lambda: "resolved" in lasting_page(), seconds=240)
    assert lasting_page() == ["firing", "resolved"], lasting_page()

    incidents = cluster.ask("monitor", "/api/history/incidents")["incidents"]
    records = [one for one in incidents if one["cause"] == "disk_low"]
    assert len(records) == 1 and records[0].get("ended_at"), records

    ledger.check()
    assert_equal_and_sound(cluster)
    assert len(cluster.ask("node-1", "/api/runs?limit=200")["runs"]) == len(outputs)
    print(f"{len(outputs)} runs, {len(ledger.incidents)} incidents and {len(ledger.audit)} audit records were kept")


def serve_webhook(messages: list[Any]) -> str:
    """Starts a webhook that appends each message to `messages`, and returns its URL."""

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            messages.append(json.loads(self.rfile.read(int(self.headers["content-length"]))))
            self.send_response(204)
            self.end_headers()

    server = HTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}/s3cret"


def alerts(cluster: Cluster, released: Path) -> None:
    """The released daemon and monitor open the records of alerts, and continue an incident that has some."""
    current = cluster.programs
    messages: list[Any] = []
    cluster.configure("recovery", alerts={"webhook_url": serve_webhook(messages)})

    def restart(name: str, programs: Path) -> None:
        cluster.stop(name)
        cluster.programs = programs
        cluster.serve(name)

    def audit() -> list[Any]:
        return list(cluster.ask("recovery", "/api/audit")["records"])

    # The released monitor follows a new daemon that alerts.
    cluster.programs = released
    cluster.serve(*NODES, "monitor")
    cluster.programs = current
    cluster.serve("recovery")
    cluster.ask("recovery", "/api/brake", {"on": True, "why": "a person is to be told"})
    cluster.kill("node-1")
    sent = until("the record of an alert", lambda: [record for record in audit() if "alert" in record])[0]
    incident = f"/api/incidents/{sent['incident']}"
    until("the daemon's steps", lambda: "Held back" in json.dumps(cluster.ask("monitor", incident)["timeline"]))

    # The new monitor continues that incident, with its alert.
    restart("monitor", current)
    until("the alert to show", lambda: cluster.ask("monitor", incident)["who_was_told"]["reach"] == "told")
    written = audit()
    assert "s3cret" not in json.dumps([written, cluster.ask("monitor", incident)])

    # The released daemon finds no damage in the audit, and knows from the outbox that it owes only the all-clear.
    restart("monitor", released)
    restart("recovery", released)
    assert_contains(written, audit()[: len(written)], "audit")
    assert not any("damage" in record for record in audit())
    cluster.serve("node-1")
    until("the all-clear", lambda: any(message["status"] == "resolved" for message in messages))
    assert [message["status"] for message in messages] == ["firing", "resolved"], messages
    until("the incident's end", lambda: cluster.ask("monitor", incident)["ended_at"])


def main() -> None:
    programs, base_port, name, *folders = sys.argv[1:]
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(programs), Path(folder), int(base_port)) as cluster:
        paths = [Path(given).resolve() for given in folders]
        if name == "round_trip":
            round_trip(cluster, *paths)
        elif name == "under_load":
            under_load(cluster, *paths)
        elif name == "mixed_pauses":
            mixed_pauses(cluster, *paths)
        elif name == "alerts":
            alerts(cluster, *paths)
        else:
            {check.__name__: check for check in (new_cluster, finalizing, roles, disasters)}[name](cluster)


if __name__ == "__main__":
    main()
