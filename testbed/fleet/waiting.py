"""Waiting with a deadline, and the error that ends a scenario."""

import time
from collections.abc import Callable


class Failure(Exception):
    """The scenario can't go on. It is reported, and the next one starts."""


def wait_until(condition: Callable[[], object], what: str, seconds: float = 60, pause_seconds: float = 0.1) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds:.0f} s for {what}")
        time.sleep(pause_seconds)
