"""Commands and waits with a deadline, and the error that ends an event."""

import contextlib
import shlex
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

Found = TypeVar("Found")


class Failure(Exception):
    """The event can't go on. It is reported, and the next one starts."""


def attempt(*words: str | Path, stdin: str = "", seconds: float = 300) -> "subprocess.CompletedProcess[str]":
    """Runs a command that may fail, but has to end."""
    command = [str(word) for word in words]
    try:
        return subprocess.run(command, input=stdin, text=True, errors="replace", capture_output=True, timeout=seconds)
    except subprocess.TimeoutExpired as error:
        raise Failure(f"`{shlex.join(command)}` did not end within {seconds:.0f} s") from error


def run(*words: str | Path, stdin: str = "", seconds: float = 300) -> str:
    """Runs a command that has to succeed, and returns what it prints."""
    done = attempt(*words, stdin=stdin, seconds=seconds)
    if done.returncode:
        raise Failure(f"`{shlex.join(done.args)}` {ending_of(done)}")
    return done.stdout


def ending_of(done: "subprocess.CompletedProcess[str]") -> str:
    last_words = " ".join((done.stderr.strip() or done.stdout).split())[-600:]
    return f"exits with {done.returncode}: {last_words}"


def wait_until(condition: Callable[[], Found | None], what: str, seconds: float = 120) -> Found:
    """Returns the condition's first true value. A condition may raise a Failure to say what is still missing."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if found := condition():
                return found
            missing = ""
        except Failure as failure:
            missing = f": {failure}"

        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds:.0f} s for {what}{missing}")
        time.sleep(1)


@contextlib.contextmanager
def repeating(step: Callable[[], object], pause_seconds: float) -> Iterator[None]:
    """Takes a step again and again in the background. At the end, it waits for the step that is under way."""
    is_over = threading.Event()

    def repeat() -> None:
        step()
        while not is_over.wait(pause_seconds):
            step()

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
