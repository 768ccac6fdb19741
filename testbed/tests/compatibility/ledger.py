"""Checks that a cluster keeps its records while its programs change between two releases."""

from datetime import datetime
from typing import Any

from cluster import NODES, Cluster

# The monitor of 0.3.0 lists no more changes than this for an incident that it continues (docs/upgrade.md).
CHANGES_IN_RELEASED_INCIDENT = 8


class Ledger:
    """What the nodes, the monitor and the daemon have answered so far, and so must keep answering."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.answers: dict[tuple[str, str], Any] = {}
        self.incidents: dict[str, Any] = {}
        self.audit: list[Any] = []

    def add(self, incident: str) -> None:
        """Adds an incident that has ended, the monitor's measurements from before it, and all finished runs."""
        record = self.cluster.ask("monitor", incident)
        self.incidents[incident] = record
        self.audit = self.cluster.ask("recovery", "/api/audit?limit=1000")["records"]

        ended = int(datetime.fromisoformat(record["ended_at"]).timestamp())
        measurements = f"/api/history?metric=memory&step=1&from={ended - 20}&to={ended - 10}"
        self.answers["monitor", measurements] = self.cluster.ask("monitor", measurements)

        for run in self.cluster.ask("node-1", "/api/runs?limit=200")["runs"]:
            if run["state"] == "finished":
                tests = f"/api/runs/{run['run']}/tests"
                self.answers.setdefault(("node-1", tests), self.cluster.ask("node-1", tests))

    def check(self) -> None:
        """Compares what both releases answer: the other one may have more fields, or fewer."""
        for (name, path), answer in self.answers.items():
            for asked in NODES if name in NODES else [name]:
                assert_agrees(self.cluster.ask(asked, path), answer, path)

        for path, record in self.incidents.items():
            found = self.cluster.ask("monitor", path)
            for key in ("id", "kind", "cause", "nodes", "ended_at"):
                assert found[key] == record[key], (path, key, found[key], record[key])
            assert steps_of(record) <= steps_of(found), (found["timeline"], record["timeline"])
            changes_to_keep = min(len(record.get("changes", [])), CHANGES_IN_RELEASED_INCIDENT)
            assert len(found.get("changes", [])) >= changes_to_keep, (found, record)

        audit = self.cluster.ask("recovery", "/api/audit?limit=1000")["records"]
        assert_agrees(audit[: len(self.audit)], self.audit, "audit")
        assert not any("damage" in record for record in audit)


def steps_of(incident: Any) -> set[tuple[str, str]]:
    """The times and kinds of an incident's timeline, without the changes that preceded it."""
    return {(entry["at"], entry["kind"]) for entry in incident["timeline"] if entry["kind"] != "change"}


def assert_agrees(found: Any, earlier: Any, where: str) -> None:
    """Lists have the same length, and objects are equal in the fields that both have."""
    if isinstance(earlier, dict):
        for key in earlier.keys() & found.keys():
            assert_agrees(found[key], earlier[key], f"{where}.{key}")
    elif isinstance(earlier, list):
        assert len(found) == len(earlier), f"{where} has {len(found)} items, not {len(earlier)}"
        for index, value in enumerate(earlier):
            assert_agrees(found[index], value, f"{where}[{index}]")
    else:
        assert found == earlier, f"{where} is {found!r}, not {earlier!r}"
