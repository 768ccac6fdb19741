"""One event under load, and the rules that hold for every event."""

import contextlib
import enum
import json
import re
import subprocess
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from . import lab
from .installations import HOLDFAST, Chart, Installation, Strict, describe, record_path, remove_installation
from .lab import Object
from .pager import Pager
from .users import CiJob, Client
from .waiting import Failure, attempt, ending_of, repeating, wait_until

# How long no task may be accepted: during planned work, and when a node fails.
PLANNED_SECONDS = 4
FAILOVER_SECONDS = 15
# kubeadm's value. Most events keep the lab's 5 s, with which they end sooner.
USUAL_DNS_TTL = 30
SHORT_DNS_TTL = 5
# Commands whose exit code 1 is itself the result.
CHECK = re.compile(r"holdfast (doctor|status|health)")


class Pages(enum.Enum):
    NEVER = enum.auto()
    MAY = enum.auto()
    MUST = enum.auto()


@dataclass(frozen=True)
class Event:
    # Its name is the event's, and its docstring says what has to hold.
    act: Callable[["Trial"], None]
    pages: Pages = Pages.NEVER
    # None for an event that stops the service. The CI job then runs only afterwards.
    pause_seconds: float | None = PLANNED_SECONDS
    installation: type[Installation] = Chart
    # Whether the event begins with the installation itself, so that what happens meanwhile counts.
    is_first: bool = False
    # Whether it leaves the installation unfit for other events.
    is_last: bool = False
    # Whether it takes so long that it runs only if it is named.
    is_on_request: bool = False

    @property
    def name(self) -> str:
        prefix = "strict-" if self.installation is Strict else ""
        return prefix + self.act.__name__.replace("_", "-")

    @property
    def summary(self) -> str:
        return (self.act.__doc__ or "").partition("\n")[0]


def facts_of(incident: Object) -> str:
    """What an incident states as known. Its advice is left out, because that may be a list of guesses."""
    account = incident.get("account") or {}
    parts = [incident["summary"], account.get("title", ""), *account.get("place", []), *account.get("evidence", [])]
    return " ".join(parts + incident.get("evidence", []))


class Trial:
    def __init__(self, event: Event, installation: Installation, pager: Pager, folder: Path) -> None:
        self.event = event
        self.installation = installation
        self.pager = pager
        # For the story of the event, the pods' logs, and the event's own files.
        self.folder = folder
        self.began = time.monotonic()
        self.client = Client(installation, self.log)
        self.ci = CiJob(installation, self.log)
        # What puts the lab back as it was. It also runs after a failure.
        self.undo = contextlib.ExitStack()
        self.misses: list[str] = []
        self.figures: list[str] = []
        self.earlier_pages: set[str] = set()
        # The latest form of each incident that the monitor has shown, by its description.
        self.shown: dict[str, Object] = {}
        self.headline = ""

    @property
    def chart(self) -> Chart:
        if not isinstance(self.installation, Chart):
            raise Failure("this event needs the chart")
        return self.installation

    def log(self, text: str) -> None:
        with (self.folder / "story.log").open("a") as story:
            print(f"{time.strftime('%T')} {time.monotonic() - self.began:4.0f} s  {text.strip()}", file=story)

    def expect(self, holds: object, otherwise: str) -> None:
        if not holds and otherwise not in self.misses:
            self.log(f"MISS: {otherwise}")
            self.misses.append(otherwise)

    def read_monitor(self) -> None:
        try:
            verdict = self.installation.monitor().ask("/api/incidents", seconds=2)
        except Failure as failure:
            verdict = {"service": {"headline": f"no answer: {failure}"}, "incidents": []}

        if verdict["service"]["headline"] != self.headline:
            self.headline = verdict["service"]["headline"]
            self.log(f"the monitor says: {self.headline}")
        for incident in verdict["incidents"]:
            if describe(incident) not in self.shown:
                self.log(f"the monitor shows: {incident['severity']} {describe(incident)}")
            self.shown[describe(incident)] = incident

    def await_incident(self, causes: str, *quotes: str, seconds: float = 90) -> Object:
        """Waits for an open incident with one of the causes, whose facts match all the quoted patterns."""

        def find() -> Object:
            incidents: list[Object] = self.installation.monitor().ask("/api/incidents")["incidents"]
            for incident in incidents:
                if incident["cause"] in causes.split():
                    if lacking := [quote for quote in quotes if not re.search(quote, facts_of(incident))]:
                        raise Failure(f"{describe(incident)} does not quote {lacking}")
                    return incident
            raise Failure(f"the monitor shows {', '.join(map(describe, incidents)) or 'none'}")

        began = time.monotonic()
        incident = wait_until(find, f"an incident with the cause {' or '.join(causes.split())}", seconds)
        self.figures.append(f"named after {time.monotonic() - began:.0f} s")
        self.log(f"the incident: {json.dumps(incident.get('account'), indent=2)}")
        return incident

    def forbid(self, causes: str) -> None:
        """The monitor must not have shown any of these causes so far."""
        for description, incident in list(self.shown.items()):
            self.expect(incident["cause"] not in causes.split(), f"the monitor wrongly shows {description}")

    def new_pages(self) -> list[Object]:
        return [page for key, page in list(self.pager.pages.items()) if key not in self.earlier_pages]

    def await_page(self, seconds: float = 120) -> None:
        wait_until(self.new_pages, "a page", seconds)

    def paste(self, line: str, folder: Path | None = None) -> "subprocess.CompletedProcess[str]":
        """Runs the line on the operator's machine, which has kubectl, helm and holdfast."""
        done = attempt("env", "-C", folder or self.folder, "bash", "-o", "pipefail", "-ec", line)
        self.log(f"$ {line}\n{done.stdout}{done.stderr}")
        is_result = done.returncode == 1 and CHECK.search(line) and done.stdout
        self.expect(done.returncode == 0 or is_result, f"`{line}` {ending_of(done)}")
        return done

    def follow_advice(self, incident: Object) -> None:
        command = incident["account"]["next_step"].get("command")
        if not command:
            raise Failure(f"{describe(incident)} offers no command")
        self.expect(not command.get("host"), f"`{command['line']}` belongs on {command.get('host')}")
        self.paste(command["line"])

    def prepare(self) -> None:
        """Installs Holdfast, unless the event before has left it in order."""
        if self.installation.is_reusable() and not self.event.is_first:
            with contextlib.suppress(Failure):
                self.installation.await_calm(20)
                self.earlier_pages = set(self.pager.pages)
                return

        self.log("installing")
        remove_installation()
        self.earlier_pages = set(self.pager.pages)
        lab.script("dns-ttl", str(USUAL_DNS_TTL if self.event.is_first else SHORT_DNS_TTL))
        self.installation.create()
        lab.script("dns-ttl", str(SHORT_DNS_TTL))
        if not self.event.is_first:
            self.earlier_pages = set(self.pager.pages)

    def act(self) -> None:
        self.log("the event begins")
        try:
            with self.undo:
                try:
                    self.event.act(self)
                except Failure:
                    self.save_state("at-failure")
                    raise
        except Failure as failure:
            self.expect(False, str(failure))
        self.log("the event is over")

    def act_under_load(self) -> None:
        is_complete = self.installation.is_complete
        limit = self.event.pause_seconds
        with contextlib.ExitStack() as load:
            if is_complete:
                load.enter_context(repeating(self.read_monitor, 1))
            if is_complete and limit and self.installation.runs_suites:
                load.enter_context(repeating(self.ci.run_suite, 2))
            with repeating(self.client.try_to_submit, 0.3):
                began = time.monotonic()
                wait_until(lambda: len(self.client.acknowledged) >= 3, "the first tasks", 30)
                self.act()
                self.installation.await_calm()
                ended = time.monotonic()

        pause = self.client.longest_pause(began, ended)
        self.figures.append(f"longest pause {pause:.1f} s")
        self.expect(not limit or pause <= limit, f"no task is accepted for {pause:.1f} s")
        if is_complete and not limit:
            self.ci.run_suite()

    def judge(self) -> None:
        lost = self.client.lost_tasks()
        self.expect(not lost, f"{len(lost)} acknowledged tasks are lost, such as {lost[:3]}")
        for failure in self.ci.failures:
            self.expect(False, failure)

        pages = self.new_pages()
        if self.event.pages is Pages.NEVER:
            self.expect(not pages, f"needless page: {', '.join(map(describe, pages))}")
        if self.event.pages is Pages.MUST:
            self.expect(pages, "nobody is paged")
        self.figures += [f"{len(self.client.acknowledged)} tasks", f"{self.ci.green_runs} runs", f"{len(pages)} pages"]

    def save_state(self, name: str) -> None:
        """Saves what Kubernetes knows, and the pods' logs."""
        folder = self.folder / name
        folder.mkdir(exist_ok=True)
        listings = {"pods": ("get", "pods", "--output", "wide"), "events": ("events",)}
        for pod in HOLDFAST.pods():
            listings[pod.name] = "logs", pod.name, "--all-containers", "--ignore-errors", "--request-timeout=5s"
        for file, words in listings.items():
            done = attempt(*HOLDFAST.command(*words))
            (folder / f"{file}.log").write_text(done.stdout + done.stderr)

    def run(self) -> None:
        try:
            self.prepare()
            # An installation in which an event was cut short is not used again.
            record_path().unlink(missing_ok=True)
            self.act_under_load()
            self.judge()
            if not self.event.is_last:
                record_path().write_text(self.installation.fingerprint())
        except Failure as failure:
            self.expect(False, str(failure))
        except (LookupError, TypeError, ValueError):
            # An answer had another form than the event expects. That must not cost the other events.
            self.expect(False, traceback.format_exc(limit=-2))

        (self.folder / "shown.json").write_text(json.dumps({"pages": self.new_pages(), **self.shown}, indent=2))
        if self.misses:
            self.save_state("at-end")
