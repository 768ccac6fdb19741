"""The rule that a stronger fault is never reported more mildly than a weaker one."""

from typing import TypedDict

from .evidence import Evidence
from .pages import firing

SEVERITIES = ["nothing", "info", "warning", "critical"]


class Loudness(TypedDict):
    # The gravest that the fault's incident had.
    severity: str
    is_paged: bool


def loudness(evidence: Evidence) -> Loudness:
    fault = evidence.draw.faults[0]
    shown = [incident for reading in evidence.readings() for incident in reading.incidents + reading.notes]
    severities = [incident["severity"] for incident in shown if evidence.is_about(fault, incident)]

    is_paged = any(page["at"] < evidence.removed_at for page in firing(evidence.users.pages))
    return {"severity": max(severities, key=SEVERITIES.index, default="nothing"), "is_paged": is_paged}


def milder_misses(weaker: Loudness, stronger: Loudness) -> list[str]:
    misses = []
    if SEVERITIES.index(stronger["severity"]) < SEVERITIES.index(weaker["severity"]):
        misses.append(f"a weaker fault is reported as {weaker['severity']}, but this one as {stronger['severity']}")
    if weaker["is_paged"] and not stronger["is_paged"]:
        misses.append("a weaker fault pages, but this one does not")
    return misses
