"""Whether a trial holds. The judge knows what was injected and what the users experienced, and nothing else."""

import re
from itertools import pairwise
from typing import Any

from .accounts import instruction_of, is_mentioned
from .changes import change_misses
from .draws import Fault
from .evidence import SMOOTH_SECONDS, Evidence, describe, longest_gap, says_enough
from .faults import ANY_CAUSE
from .pages import (
    delivery_misses,
    firing,
    has_heard_cause,
    needless_pages,
    owed_deliveries,
    pager_misses,
    severity_misses,
)
from .records import record_misses
from .strengths import loudness
from .symptoms import named_at, symptom_misses
from .verdicts import outcomes

NO_WORK = "No tests are running"
MOST_MOVES = 2
# How often the headline may change during a flood.
MOST_FLIPS = 2
# The share of the jobs that a held worker may still spoil, while it is on trial.
MOST_SPOILED = 0.05
# The share of the seconds for which the monitor must have a measurement. On a busy machine, some rounds are late.
LEAST_MEASURED = 0.7


def is_told(evidence: Evidence) -> bool:
    """Whether the operator has by now been told what the first fault demands."""
    fault = evidence.draw.faults[0]
    own = [incident for incident in evidence.shown(evidence.users.readings[-1]) if evidence.is_about(fault, incident)]
    is_named = not fault.kind.exact or any(says_enough(fault, [incident]) for incident in own)
    if fault.kind.is_critical and not any(incident["severity"] == "critical" for incident in own):
        return False
    is_paged = fault.kind.pages != "must" or has_heard_cause(evidence, firing(evidence.users.pages))
    return is_named and is_paged and all(map(firing, owed_deliveries(evidence).values()))


def headline_misses(evidence: Evidence) -> list[str]:
    grace, accepted = evidence.grace(), list(evidence.users.accepted.values())
    # A monitor that can read no node may say that it does not know.
    is_blind = any(
        fault.kind.name in ("monitor-token expired", "watcher-tokens expired")
        or (fault.scope == "all" and fault.kind.name in ("host dead", "clients dead", "power cut"))
        for fault in evidence.draw.faults
    )
    kind = evidence.draw.kind.name
    are_slots_taken = kind in ("jobs hung", "long jobs", "test hangs")
    results = sorted(evidence.users.finished + evidence.users.tested)
    for reading in evidence.readings():
        window = reading.at - grace, reading.at
        no_writes, no_results = longest_gap(accepted, *window), longest_gap(results, *window)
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


def false_findings(evidence: Evidence) -> list[str]:
    settled_at = evidence.injected_at + evidence.grace()
    early = [incident for reading in evidence.readings() for incident in reading.incidents] + evidence.records
    late = [incident for reading in evidence.readings() if reading.at > settled_at for incident in reading.incidents]
    shown = [incident for incident in early if not evidence.was_true(incident)] + late
    misses = {f"false incident {describe(incident)}" for incident in shown if not evidence.is_true(incident)}
    notes = [note for reading in evidence.readings() for note in reading.notes]
    misses |= {f"false note {describe(n)}" for n in notes if n["cause"] in evidence.draw.kind.untrue_notes.split()}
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
            misses.append(f"{fault} is not named on all its nodes" if fault.places else f"{fault} is not named")
        if len(ids := {incident["id"] for incident in own if incident.get("id")}) > 1:
            misses.append(f"{fault} is {len(ids)} incidents")
        wrong = [instruction_of(i) for i in own if i.get("needs_operator") and not is_remedy(fault, instruction_of(i))]
        misses += [f"{fault}: the instruction is {instruction!r}" for instruction in wrong[-1:]]
        if own and not says_enough(fault, own):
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
        # An incident's title may have changed although its summary has not, so any version of it will do.
        versions = list(zip(*(reading.incidents for reading in evidence.around_commands), strict=True))
        for command, text in evidence.printed.items():
            absent = [same[0] for same in versions if not any(is_mentioned(incident, text) for incident in same)]
            misses += [f"{command} omits {incident['summary']!r}" for incident in absent]
    if "no problems found" in evidence.doctor:
        misses += [f"doctor finds nothing, but for 30 s {wait}" for wait in evidence.waits]
    return misses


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
    first = evidence.draw.faults[0]
    if first.kind.exact == ANY_CAUSE:
        # A plan need not repeat the words of its incident.
        shown = [incident for reading in evidence.readings() for incident in reading.incidents + reading.notes]
        return any(i["cause"] == plan["cause"] and evidence.is_about(first, i) for i in [plan, *shown])

    is_cut_off = any(f.kind.name.startswith("link") and plan["host"] in evidence.place(f) for f in evidence.draw.faults)
    return evidence.is_true(plan) or (is_cut_off and plan["cause"] in ("unreachable", "partition", "faulty_link"))


def service_misses(evidence: Evidence) -> list[str]:
    end, misses = evidence.removed_at, []
    results = sorted(evidence.users.finished + evidence.users.tested)
    if evidence.draw.recovers_alone():
        for what, times in ("accepted", list(evidence.users.accepted.values())), ("run", results):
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
    misses += [f"`{p.line}` on {p.machine} {damage}" for p in evidence.pastes for damage in p.harms]
    return misses + [f"needless step {step}" for step in sorted({s["step"] for s in evidence.steps} - allowed)]


def judge(evidence: Evidence) -> dict[str, Any]:
    start, readings, first = evidence.injected_at, evidence.readings(), evidence.draw.faults[0]
    moves = sum(step["step"] in ("step_down", "transfer_leadership") for step in evidence.steps)
    misses = headline_misses(evidence) + false_findings(evidence) + incident_misses(evidence) + surface_misses(evidence)
    misses += pager_misses(evidence) + delivery_misses(evidence) + severity_misses(evidence) + workload_misses(evidence)
    misses += service_misses(evidence) + harm(evidence) + [f"leadership was moved {moves} times"] * (moves > MOST_MOVES)
    misses += change_misses(evidence) + record_misses(evidence) + symptom_misses(evidence) + evidence.own_misses
    misses += [f"`{paste.line}` on {paste.machine} {paste.failure}" for paste in evidence.pastes if paste.failure]

    # The gravest incident of the last reading gives the name.
    names = [(r.at, i) for r in readings for i in reversed(evidence.shown(r)) if evidence.is_about(first, i)]
    causes = [incident["cause"] for _, incident in names] or [record["cause"] for record in evidence.final_records]
    no_writes = longest_gap(list(evidence.users.accepted.values()), start, evidence.removed_at)
    no_results = longest_gap(evidence.users.finished, start, evidence.removed_at)
    outage = next((reading.at - start for reading in readings if reading.state == "not_serving"), None)
    is_exact = first.kind.exact in ("", ANY_CAUSE) or any(c in first.kind.exact.split() for c in causes[-1:])
    verdicts = [is_true for _, is_true in outcomes(evidence.runs, start, evidence.removed_at)]
    first_named_at = named_at(evidence)
    return {
        "misses": misses,
        "exact": not misses and is_exact,
        "loudness": loudness(evidence),
        "runs": len(verdicts),
        "true_verdicts": sum(verdicts),
        "runs_named_after": first_named_at - start if first_named_at and evidence.draw.family == "runs" else None,
        "unstored": evidence.unstored,
        "measured": evidence.measured,
        "delivered": {"webhook": len(firing(evidence.users.pages)), "alertmanager": len(firing(evidence.users.alerts))},
        "needless_pages": len(needless_pages(evidence)),
        "pasted": len(evidence.pastes),
        "has_false_finding": bool(false_findings(evidence)),
        "harmed": bool(harm(evidence)),
        "clients_hurt": max(no_writes, no_results) > SMOOTH_SECONDS or any(t > start for t in evidence.users.failures),
        "outage_shown_after": outage if no_writes > 10 else None,
        "gradual_named_after": names[0][0] - start if names and first.kind.is_gradual else None,
        "writes_resumed_after": no_writes if evidence.draw.recovers_alone() and no_writes > SMOOTH_SECONDS else None,
    }
