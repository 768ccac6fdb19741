"""Reads what an incident, a page or a record says. Programs of 0.2.0 and earlier send no `account`."""

import re
from dataclasses import dataclass
from typing import Any

from .cluster import LARGE_POOL, SMALL_POOL

# Fields that are not the operator's reading: identifiers, and the message for all the alerts that went together.
# Changes are evidence of timing, and do not name a cause.
UNREAD = ("id", "incident", "repair_ids", "kind", "cause", "changes", "text")
# How an instruction without an account says where its command belongs.
RUN_ON = re.compile(r"\(run on (?:the host of |the daemon's host, )([^)]+)\)")
ANY_DAEMON = "(run on the daemon's host)"


@dataclass(frozen=True)
class Command:
    line: str
    # The name of a node or a host; None for any machine.
    host: str | None


def account_of(told: dict[str, Any]) -> dict[str, Any]:
    return told.get("account") or {}


def instruction_of(told: dict[str, Any]) -> str:
    """The next step with its command."""
    step = account_of(told).get("next_step")
    if not step:
        return told.get("instruction") or ""
    line = (step.get("command") or {}).get("line", "")
    return str(step["text"]) if line in step["text"] else f"{step['text']} `{line}`"


def command_of(told: dict[str, Any], daemon_host: str) -> Command | None:
    """The command that is offered for copying. `daemon_host` stands in for a daemon's host that has no name."""
    if account_of(told):
        command = (account_of(told).get("next_step") or {}).get("command")
        return Command(command["line"], command.get("host")) if command else None
    if not told.get("command"):
        return None

    if place := RUN_ON.search(told["instruction"]):
        return Command(told["command"], place[1])
    return Command(told["command"], daemon_host if ANY_DAEMON in told["instruction"] else None)


def changes_of(told: dict[str, Any]) -> list[dict[str, Any]]:
    return account_of(told).get("changes") or told.get("changes") or []


def words_of(told: dict[str, Any]) -> str:
    """All the text that it has."""

    def texts(value: object) -> list[str]:
        if isinstance(value, dict):
            return texts([inner for key, inner in value.items() if key not in UNREAD])
        if isinstance(value, list):
            return [text for inner in value for text in texts(inner)]
        return [value] if isinstance(value, str) else []

    return " ".join([*texts(told), instruction_of(told)])


def heading_of(told: dict[str, Any]) -> str:
    """The words that say what is wrong, and where."""
    account = account_of(told)
    titles = [told.get("summary"), told.get("title"), account.get("title"), *account.get("place", [])]
    return " ".join(filter(None, titles))


def facts_of(told: dict[str, Any]) -> str:
    """What it states as known. Its advice is left out, because that may be a list of guesses."""
    account = account_of(told)
    seen = words_of({"facts": [told.get("evidence"), account.get("evidence"), account.get("impact")]})
    return f"{heading_of(told)} {seen}"


def workers_in(text: str) -> set[int]:
    """The numbers of the workers that a text names: by their ids, their hosts or their pool's label."""
    numbers = {int(number) for number in re.findall(r"\b(?:worker|runner)-(\d+)", text)}
    for label, members in (SMALL_POOL, {1}), (LARGE_POOL, {2, 3}):
        if label in text:
            numbers |= members
    return numbers


def is_mentioned(incident: dict[str, Any], printed: str) -> bool:
    """Whether a command has printed the incident's title or summary. Figures may differ, and lines may be wrapped."""

    def letters(text: str) -> str:
        return re.sub("[^a-z]", "", text.lower())

    names = [incident["summary"].split(" on ")[0], account_of(incident).get("title")]
    return any(letters(name) in letters(printed) for name in names if name)
