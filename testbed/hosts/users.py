"""What people experience: a client that submits tasks, an operator who reads the verdict, and the pager."""

import copy
import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .cluster import Cluster
from .host import Host
from .receivers import ALERTMANAGER, WEBHOOK


@dataclass(frozen=True)
class Reading:
    """The verdict at one moment. `notes` has the incidents that are mere information."""

    at: float
    state: str
    headline: str
    incidents: list[dict[str, Any]]
    notes: list[dict[str, Any]]
    # The ids of the incidents that have ended, but are not called resolved yet.
    cooling: frozenset[str] = frozenset()


class Users:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.accepted: dict[str, float] = {}
        self.failures: list[float] = []
        self.finished: list[float] = []
        self.readings: list[Reading] = []
        self.spoiled: list[float] = []
        # When each test of the suite ended.
        self.tested: list[float] = []
        # Each time that a worker was seen on hold, with its id.
        self.held: list[tuple[float, str]] = []
        self.pages = cluster.receivers[WEBHOOK].told
        self.alerts = cluster.receivers[ALERTMANAGER].told
        cluster.results.touch()
        cluster.spoiled.touch()
        cluster.tested.touch()
        self.turn = 0
        self.is_over = threading.Event()

    def start(self) -> None:
        for step in self.submit, self.count_results, self.read_verdict, self.read_holds:
            threading.Thread(target=self.repeat, args=[step], daemon=True).start()

    def snapshot(self) -> "Users":
        """What they have experienced so far, which the rest of the trial leaves as it is."""
        snapshot = copy.copy(self)
        for name, value in vars(self).items():
            if isinstance(value, list | dict):
                setattr(snapshot, name, value.copy())
        return snapshot

    def repeat(self, step: Callable[[], None]) -> None:
        while not self.is_over.is_set():
            began = time.monotonic()
            step()
            self.is_over.wait(0.33 - (time.monotonic() - began))

    def submit(self) -> None:
        """Sends a task of several packets. After a failure, the next node gets it."""
        task = f"task-{len(self.accepted)}"
        config = {"command": self.cluster.job, **self.cluster.task_config}
        host = self.cluster.hosts[self.turn % self.cluster.layout.hosts]
        body = {"task_id": task, "type": "command", "config": config, **self.cluster.task}
        if self.cluster.ask(host, "/api/tasks", body, seconds=2):
            self.accepted[task] = time.monotonic()
        else:
            self.failures.append(time.monotonic())
            self.turn += 1

    def count_results(self) -> None:
        cluster = self.cluster
        tallies = {cluster.results: self.finished, cluster.spoiled: self.spoiled, cluster.tested: self.tested}
        for tally, times in tallies.items():
            times += [time.monotonic()] * (tally.stat().st_size - len(times))

    def read_holds(self) -> None:
        if self.cluster.layout.has_pool:
            self.held += [(time.monotonic(), worker) for worker in self.cluster.workers_in_state("held")]

    def read_verdict(self) -> None:
        """Reads the monitor. If that does not answer, an operator would run `holdfast status`."""
        verdict = self.cluster.ask(None, "/api/incidents")
        if verdict is None:
            verdict = json.loads(self.cluster.holdfast("status", "--json") or "{}").get("verdict")
        service = verdict["service"] if verdict else {"state": "none", "headline": "no verdict"}
        incidents = [incident for incident in (verdict or {}).get("incidents", []) if incident["severity"] != "info"]
        notes = [incident for incident in (verdict or {}).get("incidents", []) if incident["severity"] == "info"]
        cooling = frozenset(incident["id"] for incident in (verdict or {}).get("cooling", []))
        reading = Reading(time.monotonic(), service["state"], service["headline"], incidents, notes, cooling)
        self.readings.append(reading)

    def is_served(self, seconds: float = 2) -> bool:
        """Whether tasks were both accepted and run lately."""
        since = time.monotonic() - seconds
        return all(times and times[-1] > since for times in (list(self.accepted.values()), self.finished))

    def is_calm(self, lingering: str = "") -> bool:
        """Whether all is well, apart from incidents with the `lingering` causes."""
        if not self.readings or not self.is_served():
            return False

        last = self.readings[-1]
        if not last.incidents:
            return last.state == "serving"
        return last.state.startswith("serving") and all(i["cause"] in lingering.split() for i in last.incidents)

    def lost_tasks(self, leader: Host) -> set[str]:
        missing, query = set(self.accepted), ""
        while page := self.cluster.ask(leader, f"/api/tasks?limit=500{query}", seconds=10):
            missing -= {task["task_id"] for task in page["tasks"]}
            if not page.get("next"):
                return missing
            query = f"&after={page['next']}"
        raise RuntimeError("the tasks can't be listed")
