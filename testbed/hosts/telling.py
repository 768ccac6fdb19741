"""Whether a person had to be told, from when on, and whether that happened in time and in the right form."""

from dataclasses import dataclass
from typing import Any

from .accounts import words_of
from .evidence import Evidence, describe
from .faults import Harm
from .misses import Failure, Miss
from .pages import firing, has_heard_cause, open_pages, owed_deliveries
from .shared_harm import red_since, red_streak, third_run_ended_at, without_verdicts_since
from .verdicts import OVERDUE_SECONDS

# A person has to be told within this time after the harm has become shared.
TELL_SECONDS = 120
# Git's shortest name for a commit.
SHORT_COMMIT = 7
# The monitor knows of a run's end a little before the CI server does.
SLACK_SECONDS = 3
UNTROUBLED_HEADLINE = "Serving"


@dataclass(frozen=True)
class Duty:
    """Somebody has to be told."""

    since: float
    # None if the fault itself needs a person, whatever happens to the work.
    harm: Harm | None

    @property
    def due_at(self) -> float:
        return self.since + TELL_SECONDS


def duty_at(evidence: Evidence, at: float) -> Duty | None:
    """The duty that stands at that moment. Runs can bring one about in any trial, and lift it again by mending."""
    draw, start = evidence.draw, evidence.injected_at
    if draw.needs_person():
        return Duty(onset_of_fault(evidence, at), draw.kind.harm)
    if draw.kind.is_announced:
        return None

    if since := without_verdicts_since(evidence.runs, start, at):
        return Duty(since, Harm.NO_VERDICT)
    if since := red_since(evidence.runs, at):
        return Duty(since, Harm.RED_RUNS)
    return None


def onset_of_fault(evidence: Evidence, at: float) -> float:
    """When a fault that always needs a person has met its row of the table."""
    harm, runs, start = evidence.draw.kind.harm, evidence.runs, evidence.injected_at
    if harm is None:
        return start

    seen_at = None
    if harm is Harm.RED_RUNS:
        seen_at = red_since(runs, at)
    elif harm is Harm.NO_VERDICT:
        seen_at = without_verdicts_since(runs, start, at)
    elif harm is Harm.USELESS_WORKER and evidence.draw.family == "runs":
        seen_at = third_run_ended_at(runs, start, at)

    # Shell tasks and submissions are not counted in runs. Their trouble is lasting once a run would be overdue.
    return seen_at or start + OVERDUE_SECONDS


def told_at(evidence: Evidence) -> float | None:
    """When the first notification came, if the fault still lasted then."""
    heard = [one for told in owed_deliveries(evidence).values() for one in told] or evidence.users.pages
    return min((one["at"] for one in firing(heard) if one["at"] < evidence.removed_at), default=None)


def pages_in_time(evidence: Evidence) -> list[dict[str, Any]]:
    return [page for page in firing(evidence.users.pages) if page["at"] < evidence.removed_at]


def duty_misses(evidence: Evidence) -> list[Miss]:
    duty = duty_at(evidence, evidence.watched_until)
    if not duty:
        return []

    misses = promptness_misses(evidence, duty) + content_misses(evidence) + all_clear_misses(evidence)
    if duty.harm is Harm.RED_RUNS:
        return misses + project_misses(evidence)

    # The daemon sends what the monitor shows, so the headline is due when the notification is.
    if duty.harm and evidence.readings()[-1].headline == UNTROUBLED_HEADLINE:
        misses.append(Miss(Failure.FALSE_STATEMENT, f"the headline says just {UNTROUBLED_HEADLINE!r}: {duty.harm}"))
    return misses


def promptness_misses(evidence: Evidence, duty: Duty) -> list[Miss]:
    kind = evidence.draw.kind
    first_at = told_at(evidence)
    if first_at is None:
        return [Miss(Failure.UNTOLD, f"nobody is told: {duty.harm or 'the fault needs a person'}")]

    # A fault that shows at once has the patience of its kind, which is shorter than the table's.
    has_own_limit = kind.pages == "must" and kind.harm is None
    limit = min(duty.due_at, evidence.patience_ended_at) if has_own_limit else duty.due_at
    if first_at > limit:
        return [Miss(Failure.LATE, f"somebody is told only after {first_at - duty.since:.0f} s")]
    return []


def content_misses(evidence: Evidence) -> list[Miss]:
    kind = evidence.draw.kind
    pages = pages_in_time(evidence)
    if not pages or kind.pages != "must":
        return []

    misses = []
    if not has_heard_cause(evidence, pages):
        text = f"the pager hears {describe(pages[-1])}, but not the cause with {kind.pager_says!r}"
        misses.append(Miss(Failure.OMISSION, text))
    if kind.is_critical and not any(page["severity"] == "critical" for page in pages):
        misses.append(Miss(Failure.TOO_MILD, "the pager hears nothing critical"))
    return misses


def all_clear_misses(evidence: Evidence) -> list[Miss]:
    """A fault that waits for a person keeps some page open. One that has to look steady has a stricter rule."""
    draw = evidence.draw
    if not draw.needs_person() or draw.kind.is_steady:
        return []

    told = [page for page in evidence.users.pages if page["at"] < evidence.removed_at]
    for moment in sorted({page["at"] for page in told if page["status"] == "resolved"}):
        if not open_pages([page for page in told if page["at"] <= moment]):
            return [Miss(Failure.FALSE_ALL_CLEAR, "the webhook gets an all-clear while the fault lasts")]
    return []


def project_misses(evidence: Evidence) -> list[Miss]:
    """A warning about red runs is for the project's developers. It says where to look, and alarms no operator."""
    if evidence.draw.kind.harm is not Harm.RED_RUNS and not evidence.draw.is_harmless:
        return []

    misses = []
    if evidence.doctor_code or evidence.status_code:
        text = f"red runs make doctor exit with {evidence.doctor_code}, and status --check with {evidence.status_code}"
        misses.append(Miss(Failure.NEEDLESS, text))

    pages = pages_in_time(evidence)
    if not pages:
        return misses

    if any(page["severity"] == "critical" for page in pages):
        misses.append(Miss(Failure.NEEDLESS, "red runs are critical"))
    may_warn_from = evidence.may_warn_from()
    if may_warn_from is None or pages[0]["at"] + SLACK_SECONDS < may_warn_from:
        misses.append(Miss(Failure.NEEDLESS, "the warning comes before the third red commit"))

    # If the branch was green in between, an earlier streak may be the one that the warning is about.
    streaks = [red_streak(evidence.runs, at) for at in (pages[0]["at"], evidence.watched_until)]
    first_commits = [streak[0].commit[:SHORT_COMMIT] for streak in streaks if streak]
    words = " ".join(map(words_of, pages))
    if first_commits and not any(commit in words for commit in first_commits):
        misses.append(Miss(Failure.OMISSION, f"the warning does not name the first red commit, {first_commits[-1]}"))
    if any(not alert.get("project") for alert in firing(evidence.users.alerts)):
        misses.append(Miss(Failure.OMISSION, "an alert about red runs has no project label"))
    return misses
