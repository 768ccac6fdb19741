"""What people experience: a client that submits tasks, an operator who reads the verdict, and the pager."""

import http.server
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from .cluster import PAGER_PORT, Cluster
from .host import DESK, Host, seconds_since


@dataclass(frozen=True)
class Reading:
    """The verdict at one moment. `notes` has the incidents that are mere information."""

    at: float
    state: str
    headline: str
    incidents: list[dict[str, Any]]
    notes: list[dict[str, Any]]


def as_page(alert: dict[str, Any]) -> dict[str, Any]:
    """An alert for Alertmanager, with the fields of one for the webhook. Its times are judged by the true clock."""
    labels = alert["labels"]
    nodes = [labels["node"]] if "node" in labels else []

    if "endsAt" not in alert:
        status = "firing"
    elif "startsAt" in alert and datetime.fromisoformat(alert["startsAt"]) > datetime.fromisoformat(alert["endsAt"]):
        status = "refused"
    else:
        status = "firing" if seconds_since(alert["endsAt"]) < -60 else "resolved"
    return {**labels, "nodes": nodes, "status": status}


class Users:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.accepted: dict[str, float] = {}
        self.failures: list[float] = []
        self.finished: list[float] = []
        self.readings: list[Reading] = []
        self.spoiled: list[float] = []
        # What the daemons sent to the webhook and to Alertmanager, each with its arrival (`at`) and `sender`.
        self.pages: list[dict[str, Any]] = []
        self.alerts: list[dict[str, Any]] = []
        cluster.results.touch()
        cluster.spoiled.touch()
        self.turn = 0
        self.is_over = threading.Event()
        self.pager = http.server.ThreadingHTTPServer((DESK, PAGER_PORT), self.pager_handler())
        threading.Thread(target=self.pager.serve_forever, daemon=True).start()

    def start(self) -> None:
        for step in self.submit, self.count_results, self.read_verdict:
            threading.Thread(target=self.repeat, args=[step], daemon=True).start()

    def repeat(self, step: Callable[[], None]) -> None:
        while not self.is_over.is_set():
            began = time.monotonic()
            step()
            self.is_over.wait(0.33 - (time.monotonic() - began))

    def submit(self) -> None:
        """Sends a task of several packets. After a failure, the next node gets it."""
        task = f"task-{len(self.accepted)}"
        config = {"command": self.cluster.job, "env": {"PADDING": "-" * 3000}}
        host = self.cluster.hosts[self.turn % self.cluster.layout.hosts]
        body = {"task_id": task, "type": "command", "config": config, **self.cluster.task}
        if self.cluster.ask(host, "/api/tasks", body, seconds=2):
            self.accepted[task] = time.monotonic()
        else:
            self.failures.append(time.monotonic())
            self.turn += 1

    def count_results(self) -> None:
        for times, tally in (self.finished, self.cluster.results), (self.spoiled, self.cluster.spoiled):
            times += [time.monotonic()] * (tally.stat().st_size - len(times))

    def read_verdict(self) -> None:
        """Reads the monitor. If that does not answer, an operator would run `holdfast status`."""
        verdict = self.cluster.ask(None, "/api/incidents")
        if verdict is None:
            verdict = json.loads(self.cluster.holdfast("status", "--json") or "{}").get("verdict")
        service = verdict["service"] if verdict else {"state": "none", "headline": "no verdict"}
        incidents = [incident for incident in (verdict or {}).get("incidents", []) if incident["severity"] != "info"]
        notes = [incident for incident in (verdict or {}).get("incidents", []) if incident["severity"] == "info"]
        self.readings.append(Reading(time.monotonic(), service["state"], service["headline"], incidents, notes))

    def pager_handler(self) -> type[http.server.BaseHTTPRequestHandler]:
        pages, alerts = self.pages, self.alerts

        class Pager(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                arrival = {"at": time.monotonic(), "sender": self.client_address[0]}
                if self.path == "/page":
                    pages.extend(page | arrival for page in body["alerts"])
                else:
                    alerts.extend(as_page(alert) | arrival for alert in body)
                self.send_response(204)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                pass

        return Pager

    def is_served(self, seconds: float = 2) -> bool:
        """Whether tasks were both accepted and run lately."""
        since = time.monotonic() - seconds
        return all(times and times[-1] > since for times in (list(self.accepted.values()), self.finished))

    def is_calm(self) -> bool:
        last = self.readings[-1] if self.readings else None
        return bool(last and last.state == "serving" and not last.incidents and self.is_served())

    def lost_tasks(self, leader: Host) -> set[str]:
        missing, query = set(self.accepted), ""
        while page := self.cluster.ask(leader, f"/api/tasks?limit=500{query}", seconds=10):
            missing -= {task["task_id"] for task in page["tasks"]}
            if not page.get("next"):
                return missing
            query = f"&after={page['next']}"
        raise RuntimeError("the tasks can't be listed")
