"""The rules for what the webhook and Alertmanager hear."""

import math
import re
from typing import Any

from .accounts import words_of
from .evidence import Evidence, describe
from .misses import Failure, Miss
from .receivers import ALERTMANAGER, WEBHOOK

# Observers look at different moments, so their severities are compared over this many seconds either way.
SEVERITY_SECONDS = 5
# The kind of the page about the dead workers that follow a wrong clock or a broken receiver.
PAGED_KIND = "unplaceable_tasks"
MOST_UPDATES = 3


def firing(told: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [one for one in told if one["status"] == "firing"]


def is_update(page: dict[str, Any], earlier: dict[str, Any]) -> bool:
    """Whether a message adds to an open page of the same id. A repetition is a second page, whoever sends it."""
    if earlier["status"] != "firing":
        return False
    if any(page.get(key) != earlier.get(key) for key in ("cause", "severity")):
        return True
    has_news = any(page.get(key) != earlier.get(key) for key in ("nodes", "why", "evidence", "account"))
    return has_news and page["sender"] == earlier["sender"]


def first_pages(told: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The messages that wake somebody."""
    pages = []
    latest: dict[str, dict[str, Any]] = {}
    for page in told:
        if page["status"] == "firing" and not (page["id"] in latest and is_update(page, latest[page["id"]])):
            pages.append(page)
        latest[page["id"]] = page
    return pages


def open_pages(told: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The latest version of each page that has not been resolved."""
    return firing(list({page["id"]: page for page in told}.values()))


def has_heard_cause(evidence: Evidence, pages: list[dict[str, Any]]) -> bool:
    fault = evidence.draw.faults[0]
    if not fault.kind.pager_says:
        return bool(pages)
    own = [page for page in pages if evidence.is_about(fault, page)]
    return any(re.search(fault.kind.pager_says, words_of(page)) for page in own)


def needless_pages(evidence: Evidence) -> list[dict[str, Any]]:
    """The notifications of a harmless event, except those about runs that had by then gone wrong for everybody."""
    if evidence.draw.kind.pages != "must not":
        return []

    may_warn_from = evidence.may_warn_from() or math.inf
    pages = firing(evidence.users.pages)
    if pages:
        return [page for page in pages if page["at"] < may_warn_from or not evidence.is_about_runs(page)]
    # An alert for Alertmanager has no cause.
    return [alert for alert in firing(evidence.users.alerts) if alert["at"] < may_warn_from]


def pager_misses(evidence: Evidence) -> list[Miss]:
    kind = evidence.draw.kind
    if kind.pages != "must not":
        return noise_misses(evidence)

    shown = [incident for reading in evidence.readings() for incident in reading.incidents]
    asking = [incident for incident in shown if incident["needs_operator"] and not evidence.is_about_runs(incident)]

    texts = {f"the page {page['kind']}[{','.join(page['nodes'])}]" for page in needless_pages(evidence)}
    texts |= {f"{describe(incident)} asks for an operator" for incident in asking}
    texts |= {f"{describe(incident)} is critical" for incident in shown if incident["severity"] == "critical"}
    if evidence.doctor_code and not kind.restarts:
        texts.add(f"doctor exits with {evidence.doctor_code}")
    return [Miss(Failure.NEEDLESS, text) for text in sorted(texts)]


def noise_misses(evidence: Evidence) -> list[Miss]:
    """A fault is one page, with a few updates at most."""
    faults, is_one_page = evidence.draw.faults, evidence.draw.kind.is_one_page
    # Daemons that can't hear each other each send their own.
    are_apart = any(f.kind.name.startswith(("link", "secret", "certificate", "names", "one name"))
                    or "token" in f.kind.name or f.scope == "all" for f in faults)  # fmt: skip
    if are_apart and not is_one_page:
        return []

    told = [page for page in evidence.users.pages if is_one_page or page["kind"] != "recovery_halted"]
    pages = len(first_pages(told))
    updates = len(firing(told)) - pages

    misses = []
    if pages > len(faults):
        misses.append(Miss(Failure.REPEATED, f"{pages} pages"))
    if updates > MOST_UPDATES:
        misses.append(Miss(Failure.REPEATED, f"{updates} updates of a page"))
    return misses


def owed_deliveries(evidence: Evidence) -> dict[str, list[dict[str, Any]]]:
    """The receivers that have to hear of the dead workers, each with what it has heard of them."""
    kind = evidence.draw.kind
    if evidence.draw.family != "clocks" and not kind.receiver:
        return {}

    told = {WEBHOOK: evidence.users.pages, ALERTMANAGER: evidence.users.alerts}
    # A receiver that has to be named accepts nothing.
    working = [receiver for receiver in told if receiver != kind.receiver or not kind.exact]
    return {receiver: [one for one in told[receiver] if one["kind"] == PAGED_KIND] for receiver in working}


def delivery_misses(evidence: Evidence) -> list[Miss]:
    """Whatever the clocks or the other receiver do, a receiver hears of the second fault while it lasts."""
    misses = []
    for receiver, told in owed_deliveries(evidence).items():
        if not any(one["at"] < evidence.removed_at for one in firing(told)):
            misses.append(Miss(Failure.UNTOLD, f"no page is delivered to the {receiver}"))
        elif evidence.draw.family == "clocks" and told[-1]["status"] != "resolved":
            # Only these trials go on for long enough to see the end.
            misses.append(Miss(Failure.NO_RECOVERY, f"the page is never resolved at the {receiver}"))

    if refused := sum(alert["status"] == "refused" for alert in evidence.users.alerts):
        misses.append(Miss(Failure.OMISSION, f"Alertmanager refuses {refused} alerts"))
    return misses


def without_outranked(alerts: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Leaves out a warning that comes in one message with its critical alert. Its end would be an all-clear."""

    def message_and_place(alert: dict[str, Any]) -> tuple[Any, ...]:
        return alert["at"], alert["sender"], alert.get("kind"), alert.get("node")

    critical = {message_and_place(alert) for alert in alerts if alert.get("severity") == "critical"}
    return [alert for alert in alerts if alert.get("severity") != "warning" or message_and_place(alert) not in critical]


def severity_misses(evidence: Evidence) -> list[Miss]:
    """Daemons and pager give the monitor's severity, and the pager hears when an incident has become critical."""

    def on_monitor(told: dict[str, Any], start: float, end: float) -> set[str]:
        return {
            incident["severity"]
            for reading in evidence.users.readings
            if start < reading.at < end
            for incident in reading.incidents + reading.notes
            if is_same_trouble(told, incident)
        }

    users, end, misses = evidence.users, evidence.removed_at, set()
    receivers = {"the webhook": firing(users.pages), "Alertmanager": without_outranked(firing(users.alerts))}
    for surface, said in {**receivers, "repair status": evidence.daemons_causes}.items():
        graded = [told for told in said if told.get("severity") and told["at"] < end]
        for told in graded:
            severities = on_monitor(told, told["at"] - SEVERITY_SECONDS, told["at"] + SEVERITY_SECONDS)
            was_raised = any(is_same_trouble(told, other) and other["severity"] == "critical" for other in graded)
            # An alert's `severity` keeps its peak.
            stated = told.get("present_severity") or told["severity"]
            if surface in receivers and not was_raised and on_monitor(told, end - 15, end) == {"critical"}:
                severities = {"critical"}
                stated = told["severity"]
            if severities and stated not in severities:
                misses.add(f"{told['kind']} is {min(severities)} on the monitor, but {stated} in {surface}")
    return [Miss(Failure.FALSE_STATEMENT, text) for text in sorted(misses)]


def is_same_trouble(one: dict[str, Any], other: dict[str, Any]) -> bool:
    is_alike = any(one.get(key) and one[key] == other.get(key) for key in ("kind", "cause"))
    ours, theirs = set(one["nodes"]), set(other["nodes"])
    return is_alike and bool(ours & theirs or not ours or not theirs)


