"""The rules for what an incident says has changed."""

import json
import time
from typing import Any

from .accounts import changes_of
from .evidence import Evidence
from .faults import OF_WORKERS
from .host import seconds_since
from .misses import Failure, Miss

# A time may be rounded, or derived from an uptime in whole seconds.
SLACK_SECONDS = 3


def made_in_trial(evidence: Evidence, told: dict[str, Any]) -> list[dict[str, Any]]:
    """The changes that it lists, except those from the time when the site was set up."""
    oldest = time.monotonic() - evidence.began_at + SLACK_SECONDS
    return [change for change in changes_of(told) if seconds_since(change["at"], evidence.draw.clock_error) < oldest]


def lists_change(evidence: Evidence, told: dict[str, Any]) -> bool:
    """Whether it lists the change that the fault follows, at the fault's place."""
    fault = evidence.draw.faults[0]
    if fault.kind.follows == OF_WORKERS:
        return any("worker" in json.dumps(change) for change in made_in_trial(evidence, told))

    alike = [change for change in made_in_trial(evidence, told) if change["kind"] == fault.kind.follows]
    if len(fault.places) in (0, len(evidence.nodes)):
        return bool(alike)
    return any(node in json.dumps(change["place"]) for change in alike for node in evidence.place(fault))


def change_misses(evidence: Evidence) -> list[Miss]:
    fault = evidence.draw.faults[0]
    shown = [incident for reading in evidence.readings() for incident in reading.incidents + reading.notes]

    listed = {change["kind"] for told in shown + evidence.final_records for change in made_in_trial(evidence, told)}
    invented = [kind for kind, is_made in evidence.has_made.items() if kind in listed and not is_made]
    misses = [Miss(Failure.FALSE_STATEMENT, f"a change of the kind {kind} is invented") for kind in invented]
    if not fault.kind.follows:
        return misses

    for surface, told in ("incident", shown), ("record", evidence.final_records):
        own = [one for one in told if evidence.is_about(fault, one)]
        if own and not lists_change(evidence, own[-1]):
            text = f"{fault}: the {surface} does not list the change of the kind {fault.kind.follows}"
            misses.append(Miss(Failure.OMISSION, text))
    return misses
