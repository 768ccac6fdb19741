"""Whether a trial holds. The judge knows what was injected and what the users experienced, and nothing else."""

import re
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from .faults import Draw, Fault
from .users import Reading, Users

NO_WORK = "No tests are running"
# A client that waits this long between two accepted tasks is not served well enough to demand "Serving".
SMOOTH_SECONDS = 2.5
MOST_MOVES = 2


@dataclass
class Evidence:
    draw: Draw
    # The node ids, the leader at the start first.
    nodes: list[str]
    users: Users
    injected_at: float = 0
    removed_at: float = 0
    # What the commands printed while the fault lasted, and the monitor's verdict before and after them.
    printed: dict[str, str] = field(default_factory=dict)
    around_commands: list[Reading] = field(default_factory=list)
    daemons_causes: list[dict[str, Any]] = field(default_factory=list)
    records: list[dict[str, Any]] = field(default_factory=list)
    restarted: set[str] = field(default_factory=set)
    steps: list[dict[str, Any]] = field(default_factory=list)
    is_calm_again: bool = False
    lost: set[str] = field(default_factory=set)
    lost_history: str | None = None

    def place(self, fault: Fault) -> set[str]:
        return {self.nodes[place] for place in fault.places}

    def grace(self) -> float:
        return 15 if any(fault.kind.is_gradual or fault.flaps for fault in self.draw.faults) else 10

    def readings(self) -> list[Reading]:
        return [reading for reading in self.users.readings if self.injected_at < reading.at < self.removed_at]

    def is_about(self, fault: Fault, incident: dict[str, Any]) -> bool:
        """Whether the incident names this fault truly, and blames no node that the fault spares."""
        named, place = set(incident["nodes"]), self.place(fault)
        is_everywhere = len(place) in (0, len(self.nodes))
        # A partition that leaves no two nodes linked has no side.
        has_no_side = incident["cause"] == "partition" and len(place) == len(self.nodes) - 1
        is_placed = is_everywhere or has_no_side or (bool(named) and named <= place)
        return is_placed and incident["cause"] in f"{fault.kind.exact} {fault.kind.wider}".split()

    def is_true(self, incident: dict[str, Any]) -> bool:
        return any(self.is_about(fault, incident) for fault in self.draw.faults)


def longest_gap(times: list[float], start: float, end: float) -> float:
    return max(b - a for a, b in pairwise([start, *(time for time in times if start < time < end), end]))


def headline_misses(evidence: Evidence) -> list[str]:
    grace, accepted = evidence.grace(), list(evidence.users.accepted.values())
    # A monitor that can read no node may say that it does not know.
    is_blind = any(
        fault.kind.name in ("monitor-token expired", "watcher-tokens expired")
        or (fault.scope == "all" and fault.kind.name in ("host dead", "clients dead"))
        for fault in evidence.draw.faults
    )
    for reading in evidence.readings():
        window = reading.at - grace, reading.at
        no_writes, no_results = longest_gap(accepted, *window), longest_gap(evidence.users.finished, *window)
        is_served, says_serving = no_writes < SMOOTH_SECONDS, reading.state.startswith("serving")
        if reading.state == "unknown" and is_blind:
            continue
        if no_writes >= grace and reading.state != "not_serving":
            truth = "no task was accepted"
        elif is_served and not says_serving and window[0] > evidence.injected_at:
            truth = "tasks were accepted"
        elif is_served and no_results >= grace and NO_WORK not in reading.headline:
            truth = "no task ran"
        elif no_results < SMOOTH_SECONDS and NO_WORK in reading.headline:
            truth = "tasks ran"
        else:
            continue
        return [f"headline {reading.headline!r} at {reading.at - evidence.injected_at:.0f} s, but {truth}"]
    return []


def describe(incident: dict[str, Any]) -> str:
    return f"{incident['cause']}[{','.join(incident['nodes'])}]"


def incident_misses(evidence: Evidence) -> list[str]:
    shown = [incident for reading in evidence.readings() for incident in reading.incidents] + evidence.records
    misses = [f"false incident {name}" for name in sorted({describe(i) for i in shown if not evidence.is_true(i)})]
    for fault in (fault for fault in evidence.draw.faults if fault.kind.exact):
        own = [incident for incident in shown if evidence.is_about(fault, incident)]
        named = {node for incident in own for node in incident["nodes"]}
        is_everywhere = len(fault.places) in (0, len(evidence.nodes))
        if not own or not (is_everywhere or named >= evidence.place(fault)):
            misses.append(f"{fault} is not named on all its nodes")
        if len(ids := {incident["id"] for incident in own if incident.get("id")}) > 1:
            misses.append(f"{fault} is {len(ids)} incidents")
        wrong = [i["instruction"] for i in own if i.get("needs_operator") and not is_remedy(fault, i["instruction"])]
        misses += [f"{fault}: the instruction is {instruction!r}" for instruction in wrong[-1:]]
        is_repairable = fault.kind.name.startswith("process")
        if not is_repairable and not any(evidence.is_about(fault, i) for i in evidence.readings()[-1].incidents):
            misses.append(f"{fault} lasts, but is not shown in the end")
    return misses


def is_remedy(fault: Fault, instruction: str) -> bool:
    forbids_it = fault.kind.name.startswith(("host", "process")) and "Restart nothing" in instruction
    return bool(re.search(fault.kind.remedy, instruction)) and not forbids_it


def surface_misses(evidence: Evidence) -> list[str]:
    """Commands may contradict only a verdict that changed while they ran."""
    verdicts = {(r.state, *(i["summary"] for i in r.incidents)) for r in evidence.around_commands}
    misses = []
    if len(verdicts) == 1:
        _, *summaries = verdicts.pop()
        for command, text in evidence.printed.items():
            absent = [summary for summary in summaries if summary.split(" on ")[0].lower() not in text.lower()]
            misses += [f"{command} omits {summary!r}" for summary in absent]
    untrue = sorted({describe(plan) for plan in evidence.daemons_causes if not is_true_on_a_host(evidence, plan)})
    misses += [f"a daemon says {name}" for name in untrue]
    pages = [page for page in evidence.users.pages if page["status"] == "firing" and page["kind"] != "recovery_halted"]
    # Daemons that can't hear each other each send their own.
    are_apart = any(f.kind.name.startswith(("link", "secret", "certificate", "names")) or "token" in f.kind.name
                    or f.scope == "all" for f in evidence.draw.faults)  # fmt: skip
    if len(pages) > len(evidence.draw.faults) and not are_apart:
        misses.append(f"{len(pages)} pages")
    return misses


def is_true_on_a_host(evidence: Evidence, plan: dict[str, Any]) -> bool:
    """From behind a broken link, it is also true that the other nodes can't be reached."""
    is_cut_off = any(f.kind.name.startswith("link") and plan["host"] in evidence.place(f) for f in evidence.draw.faults)
    return evidence.is_true(plan) or (is_cut_off and plan["cause"] in ("unreachable", "partition", "faulty_link"))


def service_misses(evidence: Evidence) -> list[str]:
    end, misses = evidence.removed_at, []
    if evidence.draw.recovers_alone():
        for what, times in ("accepted", list(evidence.users.accepted.values())), ("run", evidence.users.finished):
            if longest_gap(times, end - 8, end) >= 8:
                misses.append(f"no task is {what} in the end, though a healthy majority exists")
    elif not evidence.users.is_served(1e9) or not any(i["needs_operator"] for i in evidence.readings()[-1].incidents):
        misses.append("nothing asks for an operator")
    return misses + ["it is not calm again after the fault"] * (not evidence.is_calm_again)


def harm(evidence: Evidence) -> list[str]:
    faults = evidence.draw.faults
    allowed = {step for fault in faults for step in fault.kind.steps.split()}
    may_restart = {
        n for f in faults if f.kind.name.startswith(("process", "host", "secret")) for n in evidence.place(f)
    }
    misses = [f"{len(evidence.lost)} acknowledged tasks are lost"] * bool(evidence.lost)
    misses += [evidence.lost_history] if evidence.lost_history else []
    misses += [f"{node} was restarted needlessly" for node in sorted(evidence.restarted - may_restart)]
    return misses + [f"needless step {step}" for step in sorted({s["step"] for s in evidence.steps} - allowed)]


def judge(evidence: Evidence) -> dict[str, Any]:
    start, readings, first = evidence.injected_at, evidence.readings(), evidence.draw.faults[0]
    moves = sum(step["step"] in ("step_down", "transfer_leadership") for step in evidence.steps)
    misses = headline_misses(evidence) + incident_misses(evidence) + surface_misses(evidence)
    misses += service_misses(evidence) + harm(evidence) + [f"leadership was moved {moves} times"] * (moves > MOST_MOVES)
    names = [(reading.at, i) for reading in readings for i in reading.incidents if evidence.is_about(first, i)]
    causes = [incident["cause"] for _, incident in names] or [record["cause"] for record in evidence.records]
    no_writes = longest_gap(list(evidence.users.accepted.values()), start, evidence.removed_at)
    no_results = longest_gap(evidence.users.finished, start, evidence.removed_at)
    outage = next((reading.at - start for reading in readings if reading.state == "not_serving"), None)
    return {
        "misses": misses,
        "exact": not misses and any(cause in first.kind.exact.split() for cause in causes[-1:]),
        "harmed": bool(harm(evidence)),
        "clients_hurt": max(no_writes, no_results) > SMOOTH_SECONDS or any(t > start for t in evidence.users.failures),
        "outage_shown_after": outage if no_writes > 10 else None,
        "gradual_named_after": names[0][0] - start if names and first.kind.is_gradual else None,
        "writes_resumed_after": no_writes if evidence.draw.recovers_alone() and no_writes > SMOOTH_SECONDS else None,
    }
