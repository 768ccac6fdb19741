"""The rule that a stronger fault is never reported more mildly than a weaker one."""

from typing import TypedDict

from .evidence import Evidence
from .misses import Failure, Miss
from .pages import firing

SEVERITIES = ["nothing", "info", "warning", "critical"]


class Loudness(TypedDict):
    # The gravest that the fault's incident had.
    severity: str
    # The gravest that the pager heard.
    paged: str


def loudness(evidence: Evidence) -> Loudness:
    fault = evidence.draw.faults[0]
    shown = [incident for reading in evidence.readings() for incident in reading.incidents + reading.notes]
    severities = [incident["severity"] for incident in shown if evidence.is_about(fault, incident)]
    paged = [page["severity"] for page in firing(evidence.users.pages) if page["at"] < evidence.removed_at]
    return {"severity": gravest(severities), "paged": gravest(paged)}


def gravest(severities: list[str]) -> str:
    return max(severities, key=SEVERITIES.index, default="nothing")


def milder_misses(weaker: Loudness, stronger: Loudness) -> list[Miss]:
    surfaces = {"shown": (weaker["severity"], stronger["severity"]), "sent": (weaker["paged"], stronger["paged"])}
    return [
        Miss(Failure.TOO_MILD, f"a weaker fault is {verb} as {of_weaker}, but this one as {of_stronger}")
        for verb, (of_weaker, of_stronger) in surfaces.items()
        if SEVERITIES.index(of_stronger) < SEVERITIES.index(of_weaker)
    ]
