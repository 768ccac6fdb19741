"""A simulated worker. It makes the calls of docs/clients.md at the pace of holdfast/worker/src/session.rs.

Unlike a real worker, it sends each result in a call of its own, and reports neither conditions nor the running test.
"""

import asyncio
import random
import time
from datetime import UTC, datetime
from typing import Any

from .connections import Connections
from .tasks import Execution, Journal

LEASE_WAIT_MS = 10_000
CALL_SECONDS = 5
LAST_LEASES_SECONDS = 1
FIRST_PAUSE_SECONDS = 0.1
LONGEST_PAUSE_SECONDS = 2


class Worker:
    def __init__(self, number: int, slots: int, ports: list[int], journal: Journal) -> None:
        # As long as a cloud machine's name, because the size of a list of workers depends on it.
        self.worker_id = f"runner-{number:06}.pool.ci.example.internal"
        self.instance = f"{number}-simulated"
        self.slots = slots
        self.journal = journal
        self.connections = Connections(ports)
        self.draw = random.Random(number)

        self.has_registered = False
        self.heartbeat_seconds = 0.0
        self.should_drain = asyncio.Event()
        self.jobs = asyncio.TaskGroup()
        # Both hold fencing tokens.
        self.running: dict[int, asyncio.Task[None]] = {}
        self.reporting: set[int] = set()

    async def run(self) -> None:
        """Works until it has drained. If this is cancelled, the worker vanishes without a word."""
        try:
            async with self.jobs:
                await self.register()
                heartbeats = self.jobs.create_task(self.send_heartbeats())
                leases = self.jobs.create_task(self.take_leases())

                await self.should_drain.wait()
                await self.drain(leases)
                heartbeats.cancel()
            await self.insist("drain", {"stopped": True})
        finally:
            self.connections.close()

    async def call(self, name: str, fields: dict[str, Any]) -> Any:
        """Makes one attempt, and returns None if it fails."""
        path = "/api/workers/register" if name == "register" else f"/api/workers/{self.worker_id}/{name}"
        timeout_seconds = CALL_SECONDS + fields.get("wait_ms", 0) / 1000
        answer = await self.connections.post(path, fields | {"instance": self.instance}, timeout_seconds)
        if answer is None:
            return None
        if answer.status < 300:
            return answer.body

        self.journal.last_refusal = f"{name}: {answer.body.get('detail')}"
        if answer.body.get("code") == "unknown_worker":
            await self.register()
        return None

    async def insist(self, name: str, fields: dict[str, Any]) -> Any:
        pause_seconds = FIRST_PAUSE_SECONDS
        while (answer := await self.call(name, fields)) is None:
            await asyncio.sleep(pause_seconds)
            pause_seconds = min(pause_seconds * 2, LONGEST_PAUSE_SECONDS)
        return answer

    async def register(self) -> None:
        description = {
            "worker_id": self.worker_id,
            "host": self.worker_id,
            "slots": self.slots,
            "types": ["command", "noop", "tests"],
            "labels": {"holdfast/trees": "yes", "worker": self.worker_id},
        }
        welcome = await self.insist("register", description)
        self.heartbeat_seconds = welcome["heartbeat_interval_ms"] / 1000
        self.has_registered = True

    async def send_heartbeats(self) -> None:
        # A fleet's machines boot at different times, so their calls don't come in waves.
        await asyncio.sleep(self.draw.uniform(0, self.heartbeat_seconds))
        while True:
            tokens = list(self.running.keys() | self.reporting)
            if answer := await self.call("heartbeat", {"tokens": tokens}):
                self.stop_revoked(answer)
            await asyncio.sleep(self.heartbeat_seconds)

    async def take_leases(self) -> None:
        wait_ms = self.draw.randint(1, LEASE_WAIT_MS)
        pause_seconds = FIRST_PAUSE_SECONDS
        while not self.should_drain.is_set():
            request = {
                "slots": max(0, self.slots - len(self.running)),
                "tokens": list(self.running),
                "reporting": list(self.reporting),
                "wait_ms": wait_ms,
            }
            answer = await self.call("lease", request)
            if answer is None:
                await asyncio.sleep(pause_seconds)
                pause_seconds = min(pause_seconds * 2, LONGEST_PAUSE_SECONDS)
                continue

            wait_ms = LEASE_WAIT_MS
            pause_seconds = FIRST_PAUSE_SECONDS
            self.stop_revoked(answer)
            for task in answer.get("tasks", []):
                token = task["token"]
                is_known = token in self.running or token in self.reporting
                if not is_known:
                    self.running[token] = self.jobs.create_task(self.execute(task))

    def stop_revoked(self, answer: dict[str, Any]) -> None:
        for token in answer.get("cancel", []):
            if job := self.running.pop(token, None):
                job.cancel()

    async def execute(self, task: dict[str, Any]) -> None:
        started_at = datetime.now(UTC)
        execution = Execution(self.worker_id, task, self.journal.keeps_configs)
        self.journal.executions.append(execution)
        await asyncio.sleep(self.journal.slowdown * execution.seconds)

        token = task["token"]
        report = {
            "task_id": task["task_id"],
            "token": token,
            "status": "completed",
            "started_at": started_at.isoformat(),
            "finished_at": datetime.now(UTC).isoformat(),
            "result": execution.result(),
        }

        del self.running[token]
        self.reporting.add(token)
        if await self.deliver(report):
            execution.accepted = time.monotonic()
        self.reporting.remove(token)

    async def deliver(self, report: dict[str, Any]) -> bool:
        """Returns false if the cluster refuses the result for good."""
        while True:
            answer = await self.insist("results", {"results": [report]})
            problem = answer["results"][0].get("problem")
            if not problem:
                return True

            self.journal.last_refusal = f"a result: {problem.get('detail')}"
            if not problem.get("retryable"):
                return False
            await asyncio.sleep(LONGEST_PAUSE_SECONDS)

    async def drain(self, leases: asyncio.Task[None]) -> None:
        await self.insist("drain", {})

        # The open call may still bring tasks that the leader granted before it heard of the drain.
        await asyncio.wait([leases], timeout=LAST_LEASES_SECONDS)
        leases.cancel()

        while self.running or self.reporting:
            await asyncio.sleep(0.2)
