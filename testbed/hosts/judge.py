"""Whether a trial holds. The judge knows what was injected and what the users experienced, and nothing else."""

import json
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
# How often the headline may change during a flood.
MOST_FLIPS = 2
# The share of the jobs that a held worker may still spoil, while it is on trial.
MOST_SPOILED = 0.05
# Observers look at different moments, so their severities are compared over this many seconds either way.
SEVERITY_SECONDS = 5
# The share of the seconds for which the monitor must have a measurement. On a busy machine, some rounds are late.
LEAST_MEASURED = 0.7
# The kind of the page about the dead workers that follow a wrong clock.
PAGED_KIND = "unplaceable_tasks"


@dataclass
class Evidence:
    draw: Draw
    # The node ids, the leader at the start first.
    nodes: list[str]
    users: Users
    began_at: float = 0
    injected_at: float = 0
    removed_at: float = 0
    # What the commands printed while the fault lasted, and the monitor's verdict before and after them.
    printed: dict[str, str] = field(default_factory=dict)
    around_commands: list[Reading] = field(default_factory=list)
    daemons_causes: list[dict[str, Any]] = field(default_factory=list)
    # What `doctor` said at the end of the fault, and what programs had been waiting for by then.
    doctor: str = ""
    doctor_code: int = 0
    waits: list[str] = field(default_factory=list)
    records: list[dict[str, Any]] = field(default_factory=list)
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

    def place(self, fault: Fault) -> set[str]:
        return {self.nodes[place] for place in fault.places}

    def grace(self) -> float:
        if self.draw.kind.name == "workers unfit":
            # A worker that fits may be about to start.
            return 30
        return 15 if any(fault.kind.is_gradual or fault.flaps for fault in self.draw.faults) else 10

    def readings(self) -> list[Reading]:
        return [reading for reading in self.users.readings if self.injected_at < reading.at < self.removed_at]

    def is_about(self, fault: Fault, incident: dict[str, Any]) -> bool:
        """Whether the incident names this fault truly, and blames no node that the fault spares."""
        named, place = set(incident["nodes"]), self.place(fault)
        is_everywhere = len(place) in (0, len(self.nodes))
        # A partition that leaves no two nodes linked has no side.
        has_no_side = incident["cause"] == "partition" and len(place) == len(self.nodes) - 1
        # Nothing tells an observer which of two differing configs is the intended one.
        has_no_side |= incident["cause"] == "settings_differ"
        is_placed = is_everywhere or has_no_side or (bool(named) and named <= place)
        return is_placed and incident["cause"] in f"{fault.kind.exact} {fault.kind.wider}".split()

    def is_true(self, incident: dict[str, Any]) -> bool:
        return any(self.is_about(fault, incident) for fault in self.draw.faults)

    def was_true(self, incident: dict[str, Any]) -> bool:
        """Whether the incident was true while a fault was being made."""
        return any(
            incident["cause"] in fault.kind.passing.split() and set(incident["nodes"]) <= self.place(fault)
            for fault in self.draw.faults
        )

    def shown(self, reading: Reading) -> list[dict[str, Any]]:
        """The incidents that count as naming a fault. A note is enough for one that need not page."""
        is_note_enough = self.draw.family != "infrastructure" and self.draw.kind.pages != "must"
        return reading.incidents + reading.notes * is_note_enough


def firing(told: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [one for one in told if one["status"] == "firing"]


def is_told(evidence: Evidence) -> bool:
    """Whether the operator has by now been told what the first fault demands."""
    fault = evidence.draw.faults[0]
    is_named = any(evidence.is_about(fault, incident) for incident in evidence.shown(evidence.users.readings[-1]))
    return is_named and (fault.kind.pages != "must" or bool(firing(evidence.users.pages)))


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
    kind = evidence.draw.kind.name
    are_slots_taken = kind in ("jobs hung", "long jobs")
    for reading in evidence.readings():
        window = reading.at - grace, reading.at
        no_writes, no_results = longest_gap(accepted, *window), longest_gap(evidence.users.finished, *window)
        is_served, says_serving = no_writes < SMOOTH_SECONDS, reading.state.startswith("serving")
        if reading.state == "unknown" and is_blind:
            continue
        if kind == "flood" and any(window[0] < at < window[1] for at in evidence.users.failures):
            is_served = False
        if kind == "maintenance":
            if reading.state == "maintenance" or (says_serving and window[0] < evidence.injected_at):
                continue
            truth = "the cluster is in maintenance"
        elif no_writes >= grace and reading.state != "not_serving":
            truth = "no task was accepted"
        elif is_served and not says_serving and window[0] > evidence.injected_at:
            truth = "tasks were accepted"
        elif is_served and no_results >= grace and NO_WORK not in reading.headline and not are_slots_taken:
            truth = "no task ran"
        elif (no_results < SMOOTH_SECONDS or are_slots_taken) and NO_WORK in reading.headline:
            truth = "tasks ran"
        else:
            continue
        return [f"headline {reading.headline!r} at {reading.at - evidence.injected_at:.0f} s, but {truth}"]
    return []


def describe(incident: dict[str, Any]) -> str:
    return f"{incident['cause']}[{','.join(incident['nodes'])}]"


def false_findings(evidence: Evidence) -> list[str]:
    settled_at = evidence.injected_at + evidence.grace()
    early = [incident for reading in evidence.readings() for incident in reading.incidents] + evidence.records
    late = [incident for reading in evidence.readings() if reading.at > settled_at for incident in reading.incidents]
    shown = [incident for incident in early if not evidence.was_true(incident)] + late
    misses = {f"false incident {describe(incident)}" for incident in shown if not evidence.is_true(incident)}
    misses |= {f"a daemon says {describe(p)}" for p in evidence.daemons_causes if not is_true_on_a_host(evidence, p)}
    return sorted(misses)


def incident_misses(evidence: Evidence) -> list[str]:
    shown = [incident for reading in evidence.readings() for incident in evidence.shown(reading)] + evidence.records
    misses = []
    for fault in (fault for fault in evidence.draw.faults if fault.kind.exact):
        own = [incident for incident in shown if evidence.is_about(fault, incident)]
        named = {node for incident in own for node in incident["nodes"]}
        is_everywhere = len(fault.places) in (0, len(evidence.nodes)) or fault.kind.exact == "settings_differ"
        if not own or not (is_everywhere or named >= evidence.place(fault)):
            misses.append(f"{fault} is not named on all its nodes")
        if len(ids := {incident["id"] for incident in own if incident.get("id")}) > 1:
            misses.append(f"{fault} is {len(ids)} incidents")
        wrong = [i["instruction"] for i in own if i.get("needs_operator") and not is_remedy(fault, i["instruction"])]
        misses += [f"{fault}: the instruction is {instruction!r}" for instruction in wrong[-1:]]
        if own and not re.search(fault.kind.says, json.dumps(own)):
            misses.append(f"{fault}: the incident does not mention {fault.kind.says!r}")
        if fault.kind.is_repairable:
            continue
        if not any(evidence.is_about(fault, incident) for incident in evidence.shown(evidence.readings()[-1])):
            misses.append(f"{fault} lasts, but is not shown in the end")
        if not re.search(fault.kind.says, evidence.doctor):
            misses.append(f"{fault}: doctor does not mention {fault.kind.says!r}")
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
    if "no problems found" in evidence.doctor:
        misses += [f"doctor finds nothing, but for 30 s {wait}" for wait in evidence.waits]
    return misses


def needless_pages(evidence: Evidence) -> list[dict[str, Any]]:
    if evidence.draw.kind.pages != "must not":
        return []
    return firing(evidence.users.pages) or firing(evidence.users.alerts)


def pager_misses(evidence: Evidence) -> list[str]:
    kind = evidence.draw.kind
    if kind.pages == "must not":
        misses = [f"needless page {page['kind']}[{','.join(page['nodes'])}]" for page in needless_pages(evidence)]
        shown = [incident for reading in evidence.readings() for incident in reading.incidents]
        misses += [f"{describe(i)} asks for an operator" for i in shown if i["needs_operator"]]
        misses += [f"{describe(i)} is critical" for i in shown if i["severity"] == "critical"]
        misses += [f"doctor exits with {evidence.doctor_code}"] * bool(evidence.doctor_code and not kind.restarts)
        return sorted(set(misses))
    pages = [page for page in firing(evidence.users.pages) if page["kind"] != "recovery_halted"]
    misses = ["nobody is paged"] * (kind.pages == "must" and not any(p["at"] < evidence.removed_at for p in pages))
    # Daemons that can't hear each other each send their own.
    are_apart = any(f.kind.name.startswith(("link", "secret", "certificate", "names")) or "token" in f.kind.name
                    or f.scope == "all" for f in evidence.draw.faults)  # fmt: skip
    if len(pages) > len(evidence.draw.faults) and not are_apart:
        misses.append(f"{len(pages)} pages")
    return misses


def delivery_misses(evidence: Evidence) -> list[str]:
    """Whatever the clocks say, both receivers hear of the second fault while it lasts, and then of its end."""
    if evidence.draw.family != "clocks":
        return []

    misses = []
    for receiver, told in ("the webhook", evidence.users.pages), ("Alertmanager", evidence.users.alerts):
        own = [one for one in told if one["kind"] == PAGED_KIND]
        if not any(one["at"] < evidence.removed_at for one in firing(own)):
            misses.append(f"no page is delivered to {receiver}")
        elif own[-1]["status"] != "resolved":
            misses.append(f"the page is never resolved at {receiver}")
        if refused := sum(one["status"] == "refused" for one in told):
            misses.append(f"{receiver} refuses {refused} alerts")
    return misses


def severity_misses(evidence: Evidence) -> list[str]:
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
    receivers = {"the webhook": firing(users.pages), "Alertmanager": firing(users.alerts)}
    for surface, said in {**receivers, "repair status": evidence.daemons_causes}.items():
        graded = [told for told in said if told.get("severity") and told["at"] < end]
        for told in graded:
            severities = on_monitor(told, told["at"] - SEVERITY_SECONDS, told["at"] + SEVERITY_SECONDS)
            was_raised = any(is_same_trouble(told, other) and other["severity"] == "critical" for other in graded)
            if surface in receivers and not was_raised and on_monitor(told, end - 15, end) == {"critical"}:
                severities = {"critical"}
            if severities and told["severity"] not in severities:
                misses.add(f"{told['kind']} is {min(severities)} on the monitor, but {told['severity']} in {surface}")
    return sorted(misses)


def is_same_trouble(one: dict[str, Any], other: dict[str, Any]) -> bool:
    is_alike = any(one.get(key) and one[key] == other.get(key) for key in ("kind", "cause"))
    ours, theirs = set(one["nodes"]), set(other["nodes"])
    return is_alike and bool(ours & theirs or not ours or not theirs)


def workload_misses(evidence: Evidence) -> list[str]:
    readings, users, end = evidence.readings(), evidence.users, evidence.removed_at
    if evidence.draw.kind.name == "flood":
        flips = sum(a.state != b.state for a, b in pairwise(readings))
        gaps = sum(bool(a.incidents) and not b.incidents for a, b in pairwise(readings))
        return [f"the headline flips {flips} times"] * (flips > MOST_FLIPS) + ["the incident flaps"] * (gaps > 0)
    if evidence.draw.kind.name == "bad worker":
        spoiled, run = (sum(end - 12 < at < end for at in times) for times in (users.spoiled, users.finished))
        blamed = {name for r in readings for i in r.incidents for name in re.findall(r"worker-\d", i["summary"])}
        misses = [f"{name} is blamed" for name in sorted(blamed - {evidence.draw.kind.says})]
        is_held = spoiled <= MOST_SPOILED * (spoiled + run)
        return misses + [f"the worker still spoils {spoiled} of {spoiled + run} jobs"] * (not is_held)
    return []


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
    elif evidence.draw.kind.pages != "must not":
        is_asked = any(incident["needs_operator"] for incident in evidence.readings()[-1].incidents)
        misses += ["nothing asks for an operator"] * (not is_asked)
    return misses + ["it is not calm again after the fault"] * (not evidence.is_calm_again)


def harm(evidence: Evidence) -> list[str]:
    faults = evidence.draw.faults
    allowed = {step for fault in faults for step in fault.kind.steps.split()}
    may_restart = {node for f in faults if f.kind.restarts or f.kind.is_repairable for node in evidence.place(f)}
    misses = [f"{len(evidence.lost)} acknowledged tasks are lost"] * bool(evidence.lost)
    misses += [evidence.lost_history] if evidence.lost_history else []
    misses += [f"{node} lacks {count} finished tasks" for node, count in evidence.unstored.items() if count]
    thin = {period: share for period, share in evidence.measured.items() if share < LEAST_MEASURED}
    misses += [f"the monitor has {share:.0%} of its measurements from {period}" for period, share in thin.items()]
    misses += [f"{node} was restarted needlessly" for node in sorted(evidence.restarted - may_restart)]
    return misses + [f"needless step {step}" for step in sorted({s["step"] for s in evidence.steps} - allowed)]


def judge(evidence: Evidence) -> dict[str, Any]:
    start, readings, first = evidence.injected_at, evidence.readings(), evidence.draw.faults[0]
    moves = sum(step["step"] in ("step_down", "transfer_leadership") for step in evidence.steps)
    misses = headline_misses(evidence) + false_findings(evidence) + incident_misses(evidence) + surface_misses(evidence)
    misses += pager_misses(evidence) + delivery_misses(evidence) + severity_misses(evidence) + workload_misses(evidence)
    misses += service_misses(evidence) + harm(evidence) + [f"leadership was moved {moves} times"] * (moves > MOST_MOVES)
    names = [(r.at, i) for r in readings for i in evidence.shown(r) if evidence.is_about(first, i)]
    causes = [incident["cause"] for _, incident in names] or [record["cause"] for record in evidence.records]
    no_writes = longest_gap(list(evidence.users.accepted.values()), start, evidence.removed_at)
    no_results = longest_gap(evidence.users.finished, start, evidence.removed_at)
    outage = next((reading.at - start for reading in readings if reading.state == "not_serving"), None)
    return {
        "misses": misses,
        "exact": not misses and (not first.kind.exact or any(c in first.kind.exact.split() for c in causes[-1:])),
        "unstored": evidence.unstored,
        "measured": evidence.measured,
        "delivered": {"webhook": len(firing(evidence.users.pages)), "alertmanager": len(firing(evidence.users.alerts))},
        "needless_pages": len(needless_pages(evidence)),
        "has_false_finding": bool(false_findings(evidence)),
        "harmed": bool(harm(evidence)),
        "clients_hurt": max(no_writes, no_results) > SMOOTH_SECONDS or any(t > start for t in evidence.users.failures),
        "outage_shown_after": outage if no_writes > 10 else None,
        "gradual_named_after": names[0][0] - start if names and first.kind.is_gradual else None,
        "writes_resumed_after": no_writes if evidence.draw.recovers_alone() and no_writes > SMOOTH_SECONDS else None,
    }
