"""One `holdfast test`. It is judged by its exit code, the API and what workers got, and never by its words."""

import itertools
import time
from collections import Counter
from pathlib import Path
from typing import Any

from .cluster import Cluster
from .suites import Suite
from .tasks import Execution
from .waiting import Failure, wait_until

NUMBERS = itertools.count(1)


class Run:
    def __init__(self, cluster: Cluster, suite: Suite, programs: Path | None = None) -> None:
        self.cluster = cluster
        self.suite = suite
        self.name = f"run-{next(NUMBERS)}-{suite.folder.name}"

        client = (programs or cluster.programs) / "holdfast"
        naming = [f"--name={self.name}", f"--project={suite.folder.name}"]
        command = [str(client), "test", "--workers-environment", *naming, *suite.runner]
        self.began = time.monotonic()
        self.process = cluster.spawn(self.name, command, suite.folder)

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def ending(self) -> str:
        """The exit code and the last output, for people."""
        output = (self.cluster.logs / f"{self.name}.log").read_text(errors="replace")
        last_words = " ".join(output[-400:].split())
        state = f"exited with {self.process.returncode}" if self.has_ended() else "has not ended"
        return f"{self.name} {state}: {last_words}"

    def finish(self, seconds: float = 60) -> float:
        """Waits for the run to pass, and returns the seconds since its start."""
        try:
            wait_until(self.has_ended, "a run", seconds, pause_seconds=0.01)
        except Failure as failure:
            raise Failure(f"{failure}; {self.ending()}") from None

        if self.process.returncode != 0:
            raise Failure(self.ending())
        return time.monotonic() - self.began

    def tasks(self) -> list[Execution]:
        """The run's tasks that simulated workers have begun, including those without tests."""
        folder = str(self.suite.folder)
        executions = self.cluster.pool.journal.executions
        return [task for task in executions if task.folder == folder and task.began >= self.began]

    def batches(self) -> list[Execution]:
        return [task for task in self.tasks() if task.tests]

    def first_batch(self, seconds: float = 60) -> Execution:
        wait_until(lambda: self.batches() or self.has_ended(), "the first batch", seconds)
        if not self.batches():
            raise Failure(self.ending())
        return self.batches()[0]

    def verdicts(self) -> Counter[str]:
        """For each test, how many results the cluster has accepted from simulated workers."""
        return Counter(test for batch in self.batches() if batch.accepted for test in batch.tests)

    def record(self) -> Any:
        """The cluster's record of the run."""
        records = self.cluster.ask_leader(f"/api/runs?name={self.name}")["runs"]
        if not records:
            raise Failure(self.ending())
        return records[0]

    def counted_passes(self) -> int:
        return int(self.record()["outcomes"]["passed"])
