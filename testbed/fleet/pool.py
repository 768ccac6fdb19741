"""The simulated workers of one cluster. They share an event loop in one thread, so that scenarios are plain code."""

import asyncio
import threading
import time
from concurrent.futures import Future

from .tasks import Journal
from .waiting import Failure, wait_until
from .worker import Worker

JOINS_PER_SECOND = 400


class Pool:
    def __init__(self) -> None:
        self.journal = Journal()
        # The workers that were not told to drain, the oldest first.
        self.workers: list[Worker] = []
        self.lives: list[Future[None]] = []
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()

    def grow_to(self, count: int, slots: int, ports: list[int]) -> None:
        while len(self.workers) < count:
            worker = Worker(len(self.lives), slots, ports, self.journal)
            self.workers.append(worker)
            self.lives.append(asyncio.run_coroutine_threadsafe(worker.run(), self.loop))
            time.sleep(1 / JOINS_PER_SECOND)

        try:
            wait_until(lambda: all(worker.has_registered for worker in self.workers), "the workers to register", 30)
        except Failure as failure:
            raise Failure(f"{failure}; the last refusal: {self.journal.last_refusal}") from None

    def drain_oldest(self, count: int) -> None:
        for worker in self.workers[:count]:
            self.loop.call_soon_threadsafe(worker.should_drain.set)
        del self.workers[:count]

    def close(self) -> None:
        errors = [life.exception() for life in self.lives if life.done() and life.exception()]

        asyncio.run_coroutine_threadsafe(cancel_other_tasks(), self.loop).result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()

        if errors:
            raise Failure(f"{len(errors)} simulated workers crashed, so the figures don't count: {errors[0]!r}")


async def cancel_other_tasks() -> None:
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others, timeout=1)
