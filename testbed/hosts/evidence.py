"""All that the judge knows of a trial: what was injected, and what the users experienced."""

import re
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from .accounts import facts_of, words_of, workers_in
from .draws import Draw, Fault
from .faults import ANY_CAUSE
from .misses import Miss
from .shared_harm import may_warn_from
from .users import Reading, Users
from .verdicts import Run

# A client that waits this long between two accepted tasks is not served well enough to demand "Serving".
SMOOTH_SECONDS = 2.5
# The causes that say how runs fare, and blame no node or worker.
RUN_CAUSES = ("runs_failing", "tasks_failing", "test_flaky", "test_hangs")


@dataclass
class Paste:
    """A command that was pasted on one machine, and what came of it."""

    line: str
    machine: str
    # None if it was still running when the operator stopped waiting.
    code: int | None = None
    output: str = ""
    # Why it was of no use on the machine that it names.
    failure: str = ""
    harms: list[str] = field(default_factory=list)


@dataclass
class Evidence:
    draw: Draw
    # The node ids, the leader at the start first.
    nodes: list[str]
    users: Users
    began_at: float = 0
    injected_at: float = 0
    # When the judge stopped waiting for what the kind's patience demands, and then for what shared harm does.
    patience_ended_at: float = 0
    watched_until: float = 0
    # When the operator began to act: first with the commands that were offered, then by undoing the fault.
    removed_at: float = 0
    undone_at: float = 0
    # What the commands printed while the fault lasted, and the monitor's verdict before and after them.
    printed: dict[str, str] = field(default_factory=dict)
    around_commands: list[Reading] = field(default_factory=list)
    daemons_causes: list[dict[str, Any]] = field(default_factory=list)
    # What `doctor` said at the end of the fault, and what programs had been waiting for by then.
    doctor: str = ""
    doctor_code: int = 0
    # The exit code of `status --check` at that time.
    status_code: int = 0
    waits: list[str] = field(default_factory=list)
    # The monitor's records at the end of the fault, and once all was calm again.
    records: list[dict[str, Any]] = field(default_factory=list)
    final_records: list[dict[str, Any]] = field(default_factory=list)
    final_records_at: float = 0
    pastes: list[Paste] = field(default_factory=list)
    # Whether the judge has made each kind of change that only it can make.
    has_made: dict[str, bool] = field(default_factory=dict)
    restarted: set[str] = field(default_factory=set)
    steps: list[dict[str, Any]] = field(default_factory=list)
    is_calm_again: bool = False
    lost: set[str] = field(default_factory=set)
    lost_history: str | None = None
    # Counted after a wrong clock: the finished tasks that each node lacks, and how much of each period is measured.
    unstored: dict[str, int] = field(default_factory=dict)
    measured: dict[str, float] = field(default_factory=dict)
    # Some seconds before the fault, each of which had a measurement then.
    measured_period: tuple[float, float] = (0, 0)
    # The CI server's runs, and whether one got a true verdict after the fault.
    runs: list[Run] = field(default_factory=list)
    has_verdicts_again: bool = True
    # What the faults' own rules have found.
    own_misses: list[Miss] = field(default_factory=list)

    def place(self, fault: Fault) -> set[str]:
        return {self.nodes[place] for place in fault.places}

    def grace(self) -> float:
        if self.draw.kind.name in ("workers unfit", "workers relabelled", "proxy pushed", "workers lack the CA"):
            # A worker that fits may be about to start.
            return 30
        return 15 if any(fault.kind.is_gradual or fault.flaps for fault in self.draw.faults) else 10

    def readings(self) -> list[Reading]:
        return [reading for reading in self.users.readings if self.injected_at < reading.at < self.removed_at]

    def has_no_side(self, fault: Fault, incident: dict[str, Any]) -> bool:
        """Whether no observer can tell which of the nodes the fault has hit."""
        # A partition may leave no two nodes linked, and nothing tells which of two configs is the intended one.
        is_shattered = incident["cause"] == "partition" and len(fault.places) == len(self.nodes) - 1
        return is_shattered or incident["cause"] == "settings_differ"

    def is_about(self, fault: Fault, incident: dict[str, Any]) -> bool:
        """Whether the incident names this fault truly, and blames no node that the fault spares."""
        if fault.kind.exact == ANY_CAUSE:
            return names_culprit(fault, incident)

        named, place = set(incident["nodes"]), self.place(fault)
        is_everywhere = len(place) in (0, len(self.nodes))
        is_placed = is_everywhere or self.has_no_side(fault, incident) or (bool(named) and named <= place)
        return is_placed and incident["cause"] in f"{fault.kind.exact} {fault.kind.wider}".split()

    def may_warn_from(self) -> float | None:
        """The first moment at which the runs justified a warning, whatever the fault is."""
        if self.draw.kind.is_announced:
            return None
        return may_warn_from(self.runs, self.injected_at, self.undone_at or self.removed_at)

    def is_about_runs(self, incident: dict[str, Any]) -> bool:
        """Whether the incident says no more than that runs suffer, and they do."""
        return incident["cause"] in RUN_CAUSES and not incident["nodes"] and self.may_warn_from() is not None

    def is_true(self, incident: dict[str, Any]) -> bool:
        return self.is_of_a_fault(incident) or self.is_about_runs(incident)

    def is_of_a_fault(self, incident: dict[str, Any]) -> bool:
        return any(
            self.is_about(fault, incident) or self.is_among(fault.kind.meanwhile, fault, incident)
            for fault in self.draw.faults
        )

    def was_true(self, incident: dict[str, Any]) -> bool:
        """Whether the incident was true while a fault was being made."""
        return any(self.is_among(fault.kind.passing, fault, incident) for fault in self.draw.faults)

    def is_among(self, causes: str, fault: Fault, incident: dict[str, Any]) -> bool:
        return incident["cause"] in causes.split() and set(incident["nodes"]) <= self.place(fault)

    def shown(self, reading: Reading) -> list[dict[str, Any]]:
        """The incidents that count as naming a fault. Whether a person hears of it is a rule of its own."""
        kind = self.draw.kind
        has_to_page_at_once = kind.pages == "must" and kind.harm is None
        is_note_enough = self.draw.family != "infrastructure" and not has_to_page_at_once and not kind.needs_warning
        return reading.incidents + reading.notes * is_note_enough


def names_culprit(fault: Fault, incident: dict[str, Any]) -> bool:
    if fault.workers:
        return bool(workers_in(facts_of(incident)) & fault.workers)
    return bool(re.search(fault.kind.culprit, facts_of(incident)))


def says_enough(fault: Fault, incidents: list[dict[str, Any]]) -> bool:
    """Whether they mention what the kind demands. Where no cause vouches for it, it has to be stated as a fact."""
    read = facts_of if fault.kind.exact == ANY_CAUSE else words_of
    return bool(re.search(fault.kind.says, " ".join(map(read, incidents))))


def gaps(times: list[float], start: float, end: float) -> list[float]:
    return [b - a for a, b in pairwise([start, *(time for time in times if start < time < end), end])]


def longest_gap(times: list[float], start: float, end: float) -> float:
    return max(gaps(times, start, end))


def describe(incident: dict[str, Any]) -> str:
    return f"{incident['cause']}[{','.join(incident['nodes'])}]"
