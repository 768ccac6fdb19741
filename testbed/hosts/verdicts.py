"""The rules for runs of the suite: which verdict is true, and when wrong or missing ones need an incident."""

from collections import Counter
from dataclasses import dataclass

from .misses import Failure, Miss

GREEN, RED, NO_VERDICT = 0, 1, 2
# A run takes a few seconds. After this long, its developer counts it as one without a verdict.
OVERDUE_SECONDS = 45
# Runs keep going wrong once this many, of that many in a row, have.
SPOILED_RUNS, AMONG_RUNS = 3, 5
# An incident has to be open within this time after that.
NOTICE_SECONDS = 15


@dataclass
class Run:
    name: str
    began_at: float
    # The exit codes that would be true.
    truth: set[int]
    # Both are None while it runs.
    ended_at: float | None = None
    code: int | None = None
    calls_a_test_flaky: bool = False
    commit: str = ""
    # Whether its commit is one of those that break the branch for a moment, whatever the trial's fault is.
    is_slip: bool = False
    # Whether the CI server has ended it at the time limit.
    is_killed: bool = False

    @property
    def is_true(self) -> bool:
        return self.code in self.truth

    @property
    def is_wrongly_red(self) -> bool:
        return self.code == RED and not self.is_true


def truth_of_tries(passed: list[str], failed: list[str]) -> set[int]:
    """The true verdicts of a commit whose tests depend on luck or on their worker. Each list has a name per try."""
    if not failed:
        return {GREEN}
    if any(count > 1 or test not in passed for test, count in Counter(failed).items()):
        return {RED}
    # Holdfast may call such a test flaky, or distrust the try that passed.
    return {GREEN, RED}


def outcomes(runs: list[Run], start: float, end: float) -> list[tuple[float, bool]]:
    """When each run's developer knew its outcome, and whether that was a true verdict. The earliest comes first."""
    known = []
    for run in runs:
        due_at = run.began_at + OVERDUE_SECONDS
        if run.ended_at is None or run.ended_at > due_at:
            known.append((due_at, False))
        else:
            known.append((run.ended_at, run.is_true))
    return sorted((at, is_true) for at, is_true in known if start < at < end)


def silence_misses(runs: list[Run], open_at: list[float], start: float, end: float) -> list[Miss]:
    """`open_at` has the moments at which an incident was seen to be open."""
    known = outcomes(runs, start, end - NOTICE_SECONDS)
    for count, (at, is_true) in enumerate(known, 1):
        latest = known[:count][-AMONG_RUNS:]
        spoiled = sum(not was_true for _, was_true in latest)
        if is_true or spoiled < SPOILED_RUNS:
            continue
        if not any(at <= moment <= at + NOTICE_SECONDS for moment in open_at):
            text = f"{spoiled} of {len(latest)} runs got no true verdict by {at - start:.0f} s, with no incident open"
            return [Miss(Failure.LATE, text)]
    return []


def wrong_verdicts(runs: list[Run], excused_until: float) -> list[Miss]:
    """A run that began before `excused_until` may have had its tests spoiled. Nothing excuses a wrong green."""
    later = [run for run in runs if run.began_at > excused_until]
    green = [run for run in runs if run.code == GREEN and not run.is_true]
    red = [run for run in later if run.is_wrongly_red]
    flaky = [run for run in later if run.calls_a_test_flaky and run.truth == {GREEN}]

    wrong = [
        (Failure.WRONG_GREEN, "a broken commit is green", green),
        (Failure.WRONG_RED, "a good commit is red", red),
        (Failure.WRONG_RED, "a healthy test is called flaky", flaky),
    ]
    return [Miss(failure, f"{what} in {len(own)} runs, first in {own[0].name}") for failure, what, own in wrong if own]
