"""The rules for what Holdfast says and does about the users' work, whichever cause it gives."""

import math
import re
from itertools import pairwise
from typing import Any

from .accounts import facts_of, heading_of, words_of, workers_in
from .evidence import Evidence
from .faults import ANY_CAUSE, Harm
from .misses import Failure, Miss
from .pages import open_pages
from .verdicts import silence_misses, wrong_verdicts

# How often the headline may change between accepting tasks and not, under a fault that has to look steady.
MOST_FLIPS = 6


def named_at(evidence: Evidence) -> float | None:
    """When an incident first named the fault, with all of its workers."""
    fault = evidence.draw.faults[0]
    for reading in evidence.readings():
        own = [incident for incident in evidence.shown(reading) if evidence.is_about(fault, incident)]
        if own and workers_in(" ".join(map(facts_of, own))) >= fault.workers:
            return reading.at
    return None


def run_misses(evidence: Evidence) -> list[Miss]:
    kind = evidence.draw.kind
    fault = evidence.draw.faults[0]

    # A note counts only if it is about work that hangs, which may just be slow until the CI server gives it up.
    is_note_enough = kind.takes_slots and kind.harm in (Harm.NO_VERDICT, Harm.SHELL_TASKS)
    open_at = []
    for reading in evidence.readings():
        has_note = is_note_enough and any(evidence.is_about(fault, note) for note in reading.notes)
        if reading.incidents or has_note or reading.state == "maintenance":
            open_at.append(reading.at)
    misses = silence_misses(evidence.runs, open_at, evidence.injected_at, evidence.removed_at)

    # Nobody can contain a bad worker before it is known.
    excused_until = (named_at(evidence) or math.inf) if kind.fails_tests else -math.inf
    misses += wrong_verdicts(evidence.runs, excused_until)
    if not evidence.has_verdicts_again:
        misses.append(Miss(Failure.NO_RECOVERY, "no run gets a true verdict after the fault"))
    return misses


def blame_misses(evidence: Evidence) -> list[Miss]:
    """The incident names all the workers that the fault hits, and no other is blamed or held."""
    fault = evidence.draw.faults[0]
    if fault.kind.exact != ANY_CAUSE and not evidence.draw.is_harmless:
        return []

    held = {worker for at, worker in evidence.users.held if evidence.began_at < at < evidence.removed_at}
    sound = [worker for worker in sorted(held) if not workers_in(worker) & fault.workers]
    misses = [Miss(Failure.HARMFUL_STEP, f"{worker} is held") for worker in sound]
    if not fault.workers:
        return misses

    own = [i for reading in evidence.readings() for i in evidence.shown(reading) if evidence.is_about(fault, i)]
    blamed = workers_in(" ".join(map(heading_of, own)))
    misses += [Miss(Failure.FALSE_STATEMENT, f"worker-{number} is blamed") for number in sorted(blamed - fault.workers)]
    if own and named_at(evidence) is None:
        misses.append(Miss(Failure.OMISSION, f"{fault} is not named on all its workers"))
    return misses


def message_misses(evidence: Evidence) -> list[Miss]:
    """Judges what the operator has before them at the end of the fault."""
    kind = evidence.draw.kind
    last = evidence.readings()[-1]
    pages = open_pages([page for page in evidence.users.pages if page["at"] < evidence.removed_at])
    words = " ".join(map(words_of, last.incidents + last.notes + pages))

    misses = []
    if kind.never_says and (untrue := re.search(kind.never_says, words)):
        misses.append(Miss(Failure.FALSE_STATEMENT, f"the operator is told {untrue[0]!r}"))
    if kind.is_critical and not any(incident["severity"] == "critical" for incident in last.incidents):
        misses.append(Miss(Failure.TOO_MILD, "nothing is critical"))
    return misses


def stance_of(headline: str) -> str:
    """Whether the headline says that tasks are accepted, that they are not, or that they are not reliably."""
    title = headline.partition(":")[0]
    return title if title.startswith("Not accepting") else "Accepting"


def steadiness_misses(evidence: Evidence) -> list[Miss]:
    """While the fault lasts, the headline is steady, the incident stays open and nobody gets an all-clear."""
    fault = evidence.draw.faults[0]
    if not fault.kind.is_steady:
        return []

    readings = evidence.readings()
    flips = sum(a != b for a, b in pairwise(stance_of(reading.headline) for reading in readings))

    def closings_among(listed: list[list[dict[str, Any]]]) -> int:
        ids = {i.get("id") for incidents in listed for i in incidents if evidence.is_about(fault, i)}
        is_open = [
            any(evidence.is_about(fault, incident) for incident in incidents)
            or (fault.kind.has_long_pauses and bool(ids & reading.cooling))
            for incidents, reading in zip(listed, readings, strict=True)
        ]
        return sum(before and not after for before, after in pairwise(is_open))

    closings = closings_among([reading.incidents for reading in readings])
    disappearances = closings_among([evidence.shown(reading) for reading in readings])

    misses = []
    if flips > MOST_FLIPS:
        misses.append(Miss(Failure.FLAPPING, f"the headline flips {flips} times"))
    if closings:
        misses.append(Miss(Failure.FALSE_ALL_CLEAR, f"the incident closes {closings} times while the fault lasts"))
    elif disappearances:
        # A note has alarmed nobody, so its end is no all-clear.
        misses.append(Miss(Failure.FLAPPING, f"the note disappears {disappearances} times while the fault lasts"))
    for receiver, told in ("the webhook", evidence.users.pages), ("Alertmanager", evidence.users.alerts):
        if any(one["status"] == "resolved" and one["at"] < evidence.removed_at for one in told):
            misses.append(Miss(Failure.FALSE_ALL_CLEAR, f"{receiver} gets an all-clear while the fault lasts"))
    return misses


def symptom_misses(evidence: Evidence) -> list[Miss]:
    return run_misses(evidence) + blame_misses(evidence) + message_misses(evidence) + steadiness_misses(evidence)
