"""What a simulated worker makes of a task: how long it sleeps, what it reports, and what the scenarios learn.

A test's name says how long it takes, as in `test_case[17-250ms]`, and every test passes. No files are fetched and no
runner stays between batches, so a scenario about fixtures needs real workers.
"""

import base64
import json
import re
import time
import zlib
from typing import Any

RUNNER_START_SECONDS = 0.1
DURATION = re.compile(r"-(\d+)ms")
# What a worker says once it has fetched a copy of the project.
SUPPLEMENT = {
    "repeats_batches": True,
    "returns_files": True,
    "died_in": [],
    "preparation": {"files": "copy", "notes": [], "wants_release": True, "keeps_file_times": True},
}
PACKED_SUPPLEMENT = base64.b64encode(zlib.compress(json.dumps(SUPPLEMENT).encode())).decode()


def seconds_of(test: str) -> float:
    found = DURATION.search(test)
    return int(found[1]) / 1000 if found else 0


class Execution:
    """One task on one simulated worker."""

    def __init__(self, worker_id: str, task: dict[str, Any], keeps_config: bool) -> None:
        config = task.get("config") or {}
        self.worker_id = worker_id
        self.is_batch = task["type"] == "tests"
        self.folder: str = config.get("cwd", "")
        self.tests: list[str] = config.get("tests", [])
        self.config: dict[str, Any] = config if keeps_config else {}

        self.began = time.monotonic()
        self.seconds = RUNNER_START_SECONDS + sum(map(seconds_of, self.tests)) if self.tests else 0
        # When the cluster accepted the result.
        self.accepted: float | None = None

    def result(self) -> dict[str, Any]:
        if not self.is_batch:
            return {"exit_code": 0}

        verdicts = [{"test": test, "outcome": "passed", "seconds": seconds_of(test)} for test in self.tests]
        return {"tests": verdicts, "duration_seconds": self.seconds, "supplement": PACKED_SUPPLEMENT}

    def overhead_bytes(self) -> int:
        """The size of the batch without the lists that have an entry for each test."""
        context = json.loads(self.config["env"]["HOLDFAST_BATCH"]) | {"traits": []}
        environment = self.config["env"] | {"HOLDFAST_BATCH": json.dumps(context, separators=(",", ":"))}
        emptied: dict[str, Any] = self.config | {"tests": [], "places": [], "env": environment}
        return len(json.dumps(emptied, separators=(",", ":")))


class Journal:
    """What the workers of a fleet have done. Their thread writes it, and the scenario's thread reads it."""

    def __init__(self) -> None:
        self.executions: list[Execution] = []
        # Off by default, because the configs of a large run can take as much memory here as on a node.
        self.keeps_configs = False
        # Workers sleep this many times as long as the durations that they report.
        self.slowdown = 1
        self.last_refusal = "none"
