"""What people experience: a client that submits tasks, an operator who reads the verdict, and the pager."""

import http.server
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .cluster import PAGER_PORT, Cluster
from .host import DESK


@dataclass(frozen=True)
class Reading:
    """The verdict at one moment. Incidents that are mere information are left out."""

    at: float
    state: str
    headline: str
    incidents: list[dict[str, Any]]


class Users:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.accepted: dict[str, float] = {}
        self.failures: list[float] = []
        self.finished: list[float] = []
        self.readings: list[Reading] = []
        self.pages: list[dict[str, Any]] = []
        self.results = cluster.folder / "results"
        self.results.touch()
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
        config = {"command": f"printf . >> {self.results}", "env": {"PADDING": "-" * 3000}}
        host = self.cluster.hosts[self.turn % len(self.cluster.hosts)]
        if self.cluster.ask(host, "/api/tasks", {"task_id": task, "type": "command", "config": config}, seconds=2):
            self.accepted[task] = time.monotonic()
        else:
            self.failures.append(time.monotonic())
            self.turn += 1

    def count_results(self) -> None:
        self.finished += [time.monotonic()] * (self.results.stat().st_size - len(self.finished))

    def read_verdict(self) -> None:
        """Reads the monitor. If that does not answer, an operator would run `holdfast status`."""
        verdict = self.cluster.ask(None, "/api/incidents")
        if verdict is None:
            verdict = json.loads(self.cluster.holdfast("status", "--json") or "{}").get("verdict")
        service = verdict["service"] if verdict else {"state": "none", "headline": "no verdict"}
        incidents = [incident for incident in (verdict or {}).get("incidents", []) if incident["severity"] != "info"]
        self.readings.append(Reading(time.monotonic(), service["state"], service["headline"], incidents))

    def pager_handler(self) -> type[http.server.BaseHTTPRequestHandler]:
        pages = self.pages

        class Pager(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                pages.extend(json.loads(self.rfile.read(int(self.headers["content-length"])))["alerts"])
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

    def lost_tasks(self) -> set[str]:
        missing, query = set(self.accepted), ""
        leader = self.cluster.leader()
        while leader and (page := self.cluster.ask(leader, f"/api/tasks?limit=500{query}", seconds=10)):
            missing -= {task["task_id"] for task in page["tasks"]}
            if not page.get("next"):
                return missing
            query = f"&after={page['next']}"
        raise RuntimeError("the tasks can't be listed")
