"""What the running programs have been waiting for, retrying or refusing for a long time, by their own logs."""

import contextlib
import os
import re
import time
from pathlib import Path

from .host import seconds_since

LONG_SECONDS = 30
PROGRAMS = ("coordinator", "recovery", "monitor", "holdfast")
LINE = re.compile(r"^(\d{4}-\S+Z) +(INFO|WARN|ERROR) (\S+): (.*)$", re.MULTILINE)
# Such a line describes a state, which lasts until its end is logged.
STATE = re.compile(r"(?i)waiting for|is waiting|still (re)?trying|tried again|refusing|are refused|not participating")
# Such a line describes one attempt. The trouble lasts for as long as the line is repeated.
ATTEMPT = re.compile(r"(?i)wait|retry|refus|reject|\byet\b")


def field(name: str, text: str) -> str:
    found = re.search(rf'\b{name}=("[^"]*"|\S+)', text)
    return found[1].strip('"') if found else ""


def condition_of(text: str) -> str:
    """The reason of the condition that a line begins or ends."""
    return field("condition", text) if " subject=" in text else ""


def waits_in(log: str, process_age: float, clock_error: int) -> set[str]:
    """The first line of each long wait. An INFO line ends the waits with its condition or module, and subject."""
    # The age and text of each line, by topic and then by message.
    troubles: dict[tuple[str, str], dict[str, list[tuple[float, str]]]] = {}
    for timestamp, level, module, text in LINE.findall(log):
        if (age := seconds_since(timestamp, clock_error)) > process_age:
            continue
        topic = condition_of(text) or module, field("subject", text) or field("peer", text)
        message = re.sub(r" \w+=.*|\d+", "", text)
        if message.startswith(("joined the cluster", "bootstrapped")):
            # The node takes part now, perhaps anew within its process. Only a condition outlasts that.
            troubles = {topic: lines for topic, lines in troubles.items() if "::" not in topic[0]}
        elif level == "INFO" and (condition_of(text) or not STATE.search(message)):
            troubles.pop(topic, None)
        elif condition_of(text) or STATE.search(message) or ATTEMPT.search(message):
            troubles.setdefault(topic, {}).setdefault(message, []).append((age, text))
    waits = set()
    for message, lines in (trouble for by_message in troubles.values() for trouble in by_message.items()):
        (first_age, text), (last_age, _) = lines[0], lines[-1]
        is_state = (condition_of(text) or STATE.search(message)) and field("recurring", text) != "true"
        is_repeated = first_age - last_age >= LONG_SECONDS > last_age
        if is_repeated or (is_state and first_age >= LONG_SECONDS):
            waits.add(text[:240])
    return waits


def long_waits(clock_error: int) -> set[str]:
    """Reads each log through its process, and so also finds that of a node which a daemon has started."""
    waits = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            log = process / "fd/2"
            if (process / "comm").read_text().strip() in PROGRAMS and log.is_file():
                started = int((process / "stat").read_text().split()[21]) / os.sysconf("SC_CLK_TCK")
                age = time.clock_gettime(time.CLOCK_BOOTTIME) - started
                lines = waits_in(log.read_text(errors="replace"), age, clock_error)
                waits |= {f"{log.readlink().name} says: {line}" for line in lines}
    return waits
