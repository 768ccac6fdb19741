"""When the CI server's runs amount to harm that a person has to hear of, whoever is to blame.

All of these runs test the main branch, one commit each, and are listed in the order of their commits.
"""

from .verdicts import GREEN, RED, Run

# Harm is shared once it has hit this many runs or commits.
HARMED_RUNS = 3
# The recent runs, of which HARMED_RUNS are half.
RECENT_RUNS = 2 * HARMED_RUNS


def ended_between(runs: list[Run], start: float, end: float) -> list[tuple[float, Run]]:
    """Each run with the moment of its end, the earliest first."""
    ended = [(run.ended_at, run) for run in runs if run.ended_at is not None and start < run.ended_at <= end]
    return sorted(ended, key=lambda pair: pair[0])


def red_streak(runs: list[Run], at: float) -> list[Run]:
    """The red commits since the last green one, as far as they were known at that moment."""
    streak: list[Run] = []
    for run in runs:
        if run.ended_at is None or run.ended_at > at:
            continue
        if run.code == GREEN:
            streak = []
        elif run.code == RED:
            streak.append(run)
    return streak


def red_since(runs: list[Run], at: float) -> float | None:
    """When the main branch had been red for three commits, if it still is red at that moment."""
    ends = sorted(run.ended_at for run in red_streak(runs, at) if run.ended_at is not None)
    return ends[HARMED_RUNS - 1] if len(ends) >= HARMED_RUNS else None


def without_verdicts_since(runs: list[Run], start: float, at: float) -> float | None:
    """When three runs, and half of the recent ones, had got no verdict, if that still holds at that moment."""
    since = None
    lacks_verdict = []
    for ended_at, run in ended_between(runs, start, at):
        lacks_verdict.append(run.code not in (GREEN, RED))
        if sum(lacks_verdict[-RECENT_RUNS:]) < HARMED_RUNS:
            since = None
        elif since is None:
            since = ended_at
    return since


def third_run_ended_at(runs: list[Run], start: float, at: float) -> float | None:
    """When three runs that began after `start` had ended."""
    ended = ended_between([run for run in runs if run.began_at > start], start, at)
    return ended[HARMED_RUNS - 1][0] if len(ended) >= HARMED_RUNS else None


def is_half_red(runs: list[Run], start: float, at: float) -> bool:
    """Whether three or more of the latest runs, and half of them, are red with the error of the trial's fault."""
    has_error = [run.code == RED and not run.is_slip for _, run in ended_between(runs, start, at)]

    # Nothing says how many runs are recent, so any number will do.
    windows = (has_error[first:] for first in range(len(has_error)))
    return any(sum(window) >= max(HARMED_RUNS, len(window) / 2) for window in windows)


def may_warn_from(runs: list[Run], start: float, end: float) -> float | None:
    """The first moment at which the runs justify a warning, even if they mend before anybody has to be told."""
    for at, _ in ended_between(runs, start, end):
        if red_since(runs, at) or without_verdicts_since(runs, start, at) or is_half_red(runs, start, at):
            return at
    return None
