"""The figures of many trials. Each fault counts by itself, also a weaker one and one that follows another."""

import statistics
from typing import Any

from .faults import FAMILIES
from .misses import Failure
from .telling import TELL_SECONDS

# What the judge has found about one fault or harmless event.
Finding = dict[str, Any]
# A seed's trial, with its `findings`.
Result = dict[str, Any]

# The failures of which there should be none, as the rows of the score.
ROWS = {
    Failure.NEEDLESS: "Needless notifications",
    Failure.FALSE_ALL_CLEAR: "False all-clears",
    Failure.FALSE_STATEMENT: "False statements or advice",
    Failure.LOST_WRITE: "Lost writes",
    Failure.HARMFUL_STEP: "Harmful steps",
    Failure.WRONG_GREEN: "Wrong greens",
}
OTHER_ROWS = {
    Failure.TOO_MILD: "Reported too mildly",
    Failure.LATE: "Shown or sent late",
    Failure.OMISSION: "Something left out",
    Failure.WRONG_RED: "Wrong reds or flaky tests",
    Failure.FLAPPING: "Flapping headlines or notes",
    Failure.NO_RECOVERY: "No recovery",
    Failure.BROKEN_TRIAL: "Not judged, because the trial broke",
}
MEDIANS = {
    "outage_shown_after": "An outage is in the headline after",
    "gradual_named_after": "A slow or lossy fault is named after",
    "runs_named_after": "A fault that spoils runs is named after",
    "writes_resumed_after": "Interrupted writes resume after",
}


def has(finding: Finding, failure: Failure) -> bool:
    return any(miss["failure"] == failure for miss in finding["misses"])


def holds(result: Result) -> bool:
    return not any(finding["misses"] for finding in result["findings"])


def is_exact(result: Result) -> bool:
    return holds(result) and all(finding["exact"] for finding in result["findings"])


def telling_lines(findings: list[Finding]) -> list[str]:
    needed = [finding for finding in findings if finding.get("needs_person")]
    told = [finding for finding in needed if finding["told_after"] is not None]
    in_time = sum(finding["told_after"] <= TELL_SECONDS for finding in told)

    lines = [f"Told, of those that needed a person: {len(told)} of {len(needed)}, {in_time} within {TELL_SECONDS} s"]
    for key, origin in ("told_after", "the condition"), ("told_after_fault", "the fault"):
        if seconds := [finding[key] for finding in told]:
            lines.append(f"  after {origin}: median {statistics.median(seconds):.0f} s, at most {max(seconds):.0f} s")
    return lines


def figure_lines(findings: list[Finding]) -> list[str]:
    def count(rows: dict[Failure, str]) -> list[str]:
        return [f"{words}: {sum(has(finding, failure) for finding in findings)}" for failure, words in rows.items()]

    reported = [finding for finding in findings if finding.get("is_reported")]
    once = sum(not has(finding, Failure.REPEATED) for finding in reported)
    harmless = sum(bool(finding.get("is_harmless")) for finding in findings)

    lines = [f"Of {len(findings) - harmless} faults and {harmless} harmless events:", *telling_lines(findings)]
    lines.append(f"One notification and one record, of the faults that had any: {once} of {len(reported)}")
    return [*lines, *count(ROWS), "", *count(OTHER_ROWS)]


def trial_lines(results: list[Result], findings: list[Finding]) -> list[str]:
    held = sum(map(holds, results))
    exact = sum(map(is_exact, results))
    lines = [f"{held} of {len(results)} trials hold on every point, {exact} with the exact name."]
    for family in FAMILIES:
        if own := [result for result in results if result["family"] == family]:
            lines.append(f"  {family}: {sum(map(holds, own))} of {len(own)}")

    def total(key: str) -> int:
        return sum(finding.get(key, 0) for finding in findings)

    if own := [result for result in results if result["has_suite"]]:
        lines.append(f"Trials with pytest that hold: {sum(map(holds, own))} of {len(own)}.")
        lines.append(f"Runs with a true verdict: {total('true_verdicts')} of {total('runs')}.")
    lines.append(f"Faults that hurt clients: {total('clients_hurt')}. Commands pasted: {total('pasted')}.")
    for key, words in MEDIANS.items():
        if times := [finding[key] for finding in findings if finding.get(key) is not None]:
            lines.append(f"{words} {statistics.median(times):.1f} s (median of {len(times)}).")
    return lines


def score(results: list[Result]) -> str:
    findings = [finding for result in results for finding in result["findings"]]
    return "\n".join([*figure_lines(findings), "", *trial_lines(results, findings)])
