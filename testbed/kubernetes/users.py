"""The load: a client that submits tasks without a break, and a CI job that runs pytest again and again."""

import itertools
import secrets
import time
from collections.abc import Callable

from .installations import CI, NODE_PORT, Installation, full_name
from .lab import HERE, Endpoint, Refusal
from .waiting import Failure, attempt, ending_of, wait_until

Log = Callable[[str], None]
# A client that rereads its token and CA this often misses no step of a rotation.
REREAD_SECONDS = 3
TEST_COUNT = (HERE / "suite/test_shop.py").read_text().count("def test_")


class Client:
    def __init__(self, installation: Installation, log: Log) -> None:
        self.installation = installation
        self.log = log
        # When each task was acknowledged, by its id.
        self.acknowledged: dict[str, float] = {}
        self.prefix = secrets.token_hex(4)
        self.numbers = itertools.count()
        self.endpoint: Endpoint | None = None
        self.read_at = 0.0

    def submit(self, command: str = "") -> str:
        if not self.endpoint or time.monotonic() - self.read_at > REREAD_SECONDS:
            self.endpoint = self.installation.client()
            self.read_at = time.monotonic()

        task_id = f"{self.prefix}-{next(self.numbers)}"
        work = {"type": "command", "config": {"command": command}} if command else {"type": "noop"}
        self.endpoint.ask("/api/tasks", {"task_id": task_id, **work}, seconds=1.5)
        self.acknowledged[task_id] = time.monotonic()
        return task_id

    def try_to_submit(self) -> None:
        try:
            self.submit()
        except Failure as failure:
            self.log(f"a task is not accepted: {failure}")

    def longest_pause(self, began: float, ended: float) -> float:
        times = sorted([began, *self.acknowledged.values(), ended])
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def forget(self, began: float, ended: float) -> None:
        """Gives up the tasks of a time that a restore has undone."""
        for task_id, at in list(self.acknowledged.items()):
            if began <= at <= ended:
                del self.acknowledged[task_id]

    def state_of(self, task_id: str) -> str:
        """The task's state, or `unknown` if the cluster does not have it."""

        def ask() -> str:
            try:
                return str(self.installation.client().ask(f"/api/tasks/{task_id}")["state"])
            except Refusal as refusal:
                if refusal.status == 404:
                    return "unknown"
                raise

        return wait_until(ask, f"the state of {task_id}", 30)

    def in_memory(self) -> set[str]:
        endpoint = self.installation.client()
        query = f"/api/tasks?id_prefix={self.prefix}&limit=500"
        pages = [endpoint.ask(query)]
        while after := pages[-1].get("next"):
            pages.append(endpoint.ask(f"{query}&after={after}"))
        return {task["task_id"] for page in pages for task in page["tasks"]}

    def lost_tasks(self) -> list[str]:
        (listed,) = wait_until(lambda: [self.in_memory()], "the list of tasks", 30)
        return [task for task in self.acknowledged if task not in listed and self.state_of(task) == "unknown"]


class CiJob:
    def __init__(self, installation: Installation, log: Log) -> None:
        self.installation = installation
        self.log = log
        self.green_runs = 0
        self.failures: list[str] = []

    def holdfast(self, *words: str) -> list[str]:
        """The command line that runs `holdfast` in the job's pod and project."""
        # Only the chart tells the namespace where the cluster is.
        default = f"{full_name('holdfast')}:{NODE_PORT}"
        script = f'cd /builds/shop && HOLDFAST_COORDINATORS=${{HOLDFAST_COORDINATORS:-{default}}} exec holdfast "$@"'
        return [*map(str, CI.command("exec", "runner", "--", "sh", "-c", script, "sh")), *words]

    def run_suite(self) -> None:
        began = time.monotonic()
        try:
            done = attempt(*self.holdfast("test", "--junit", "-", "pytest"), seconds=240)
        except Failure:
            self.failures.append("a run does not end")
            return

        self.log(f"a run exits with {done.returncode} after {time.monotonic() - began:.0f} s\n{done.stderr}")
        reported = done.stdout.count("<testcase ")
        if done.returncode:
            self.failures.append(f"a run {ending_of(done)}")
        elif reported != TEST_COUNT:
            self.failures.append(f"a green run reports {reported} of {TEST_COUNT} tests")
        else:
            self.green_runs += 1
