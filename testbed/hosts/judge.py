"""Whether a trial holds. The judge knows what was injected and what the users experienced, and nothing else."""

import re
from dataclasses import asdict
from itertools import pairwise
from typing import Any

from .accounts import instruction_of, is_mentioned
from .changes import change_misses
from .draws import Fault
from .evidence import SMOOTH_SECONDS, Evidence, describe, longest_gap, says_enough
from .faults import ANY_CAUSE
from .misses import Failure, Miss
from .pages import (
    delivery_misses,
    firing,
    has_heard_cause,
    owed_deliveries,
    pager_misses,
    severity_misses,
)
from .records import record_misses
from .strengths import loudness
from .symptoms import named_at, symptom_misses
from .telling import duty_at, duty_misses, told_at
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
    pages = firing(evidence.users.pages)
    if fault.kind.is_critical and not all(any(one["severity"] == "critical" for one in told) for told in (own, pages)):
        return False
    is_paged = fault.kind.pages != "must" or has_heard_cause(evidence, pages)
    return is_named and is_paged and all(map(firing, owed_deliveries(evidence).values()))


def is_settled(evidence: Evidence, now: float) -> bool:
    """Whether the fault may be removed: nobody has to be told, somebody has been, or the time for it is up."""
    duty = duty_at(evidence, now)
    if not duty or now > duty.due_at:
        return True

    heard = owed_deliveries(evidence).values() or [evidence.users.pages]
    return any(map(firing, heard)) and (evidence.draw.kind.pages != "must" or is_told(evidence))


def headline_misses(evidence: Evidence) -> list[Miss]:
    grace, accepted = evidence.grace(), list(evidence.users.accepted.values())
    # A monitor that can read no node may say that it does not know.
    is_blind = any(
        fault.kind.name in ("monitor-token expired", "watcher-tokens expired")
        or (fault.scope == "all" and fault.kind.name in ("host dead", "clients dead", "power cut"))
        for fault in evidence.draw.faults
    )
    kind = evidence.draw.kind.name
    are_slots_taken = evidence.draw.kind.takes_slots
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
        text = f"headline {reading.headline!r} at {reading.at - evidence.injected_at:.0f} s, but {truth}"
        return [Miss(Failure.FALSE_STATEMENT, text)]
    return []


def false_findings(evidence: Evidence) -> list[Miss]:
    settled_at = evidence.injected_at + evidence.grace()
    early = [incident for reading in evidence.readings() for incident in reading.incidents] + evidence.records
    late = [incident for reading in evidence.readings() if reading.at > settled_at for incident in reading.incidents]
    shown = [incident for incident in early if not evidence.was_true(incident)] + late
    misses = {f"false incident {describe(incident)}" for incident in shown if not evidence.is_true(incident)}
    notes = [note for reading in evidence.readings() for note in reading.notes]
    misses |= {f"false note {describe(n)}" for n in notes if n["cause"] in evidence.draw.kind.untrue_notes.split()}
    misses |= {f"a daemon says {describe(p)}" for p in evidence.daemons_causes if not is_true_on_a_host(evidence, p)}
    return [Miss(Failure.FALSE_STATEMENT, text) for text in sorted(misses)]


def incident_misses(evidence: Evidence) -> list[Miss]:
    shown = [incident for reading in evidence.readings() for incident in evidence.shown(reading)] + evidence.records
    misses = []
    for fault in (fault for fault in evidence.draw.faults if fault.kind.exact):
        own = [incident for incident in shown if evidence.is_about(fault, incident)]
        misses += [Miss(Failure.OMISSION, text) for text in omissions(evidence, fault, own)]

        if len(ids := {incident["id"] for incident in own if incident.get("id")}) > 1:
            misses.append(Miss(Failure.REPEATED, f"{fault} is {len(ids)} incidents"))
        wrong = [instruction_of(i) for i in own if i.get("needs_operator") and not is_remedy(fault, instruction_of(i))]
        if wrong:
            misses.append(Miss(Failure.FALSE_STATEMENT, f"{fault}: the instruction is {wrong[-1]!r}"))
    return misses + second_entries(evidence) + late_naming(evidence)


def omissions(evidence: Evidence, fault: Fault, own: list[dict[str, Any]]) -> list[str]:
    """What the fault's own incidents and `doctor` leave out."""
    named = {node for incident in own for node in incident["nodes"]}
    is_everywhere = len(fault.places) in (0, len(evidence.nodes)) or fault.kind.exact == "settings_differ"

    texts = []
    if not own or not (is_everywhere or named >= evidence.place(fault)):
        texts.append(f"{fault} is not named on all its nodes" if fault.places else f"{fault} is not named")
    if own and not says_enough(fault, own):
        texts.append(f"{fault}: the incident does not mention {fault.kind.says!r}")
    if fault.kind.is_repairable:
        return texts

    if not any(evidence.is_about(fault, incident) for incident in evidence.shown(evidence.readings()[-1])):
        texts.append(f"{fault} lasts, but is not shown in the end")
    if not re.search(fault.kind.says, evidence.doctor):
        texts.append(f"{fault}: doctor does not mention {fault.kind.says!r}")
    return texts


def second_entries(evidence: Evidence) -> list[Miss]:
    """That runs suffer is true, but it is no incident of its own beside the one that says why."""
    for reading in evidence.readings():
        others = [incident for incident in reading.incidents if not evidence.is_of_a_fault(incident)]
        about_runs = [incident for incident in others if evidence.is_about_runs(incident)]
        if about_runs and len(others) < len(reading.incidents):
            return [Miss(Failure.REPEATED, f"{describe(about_runs[0])} is a second incident for the same fault")]
    return []


def late_naming(evidence: Evidence) -> list[Miss]:
    """A trial that goes on until somebody is told gives no more time for naming the fault."""
    kind = evidence.draw.kind
    has_own_limit = kind.patience or kind.harm is None or evidence.draw.family == "infrastructure"
    first_at = named_at(evidence)
    if kind.exact and has_own_limit and first_at and first_at > evidence.patience_ended_at:
        return [Miss(Failure.LATE, f"the fault is named only after {first_at - evidence.injected_at:.0f} s")]
    return []


def is_remedy(fault: Fault, instruction: str) -> bool:
    forbids_it = fault.kind.name.startswith(("host", "process")) and "Restart nothing" in instruction
    return bool(re.search(fault.kind.remedy, instruction)) and not forbids_it


def surface_misses(evidence: Evidence) -> list[Miss]:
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
    return [Miss(Failure.OMISSION, text) for text in misses]


def flood_misses(evidence: Evidence) -> list[Miss]:
    if evidence.draw.kind.name != "flood":
        return []

    readings = evidence.readings()
    flips = sum(a.state != b.state for a, b in pairwise(readings))

    misses = []
    if flips > MOST_FLIPS:
        misses.append(Miss(Failure.FLAPPING, f"the headline flips {flips} times"))
    if any(a.incidents and not b.incidents for a, b in pairwise(readings)):
        misses.append(Miss(Failure.FALSE_ALL_CLEAR, "the incident closes while the flood lasts"))
    return misses


def bad_worker_misses(evidence: Evidence) -> list[Miss]:
    if evidence.draw.kind.name != "bad worker":
        return []

    summaries = " ".join(incident["summary"] for reading in evidence.readings() for incident in reading.incidents)
    blamed = set(re.findall(r"worker-\d", summaries)) - {evidence.draw.kind.says}
    misses = [Miss(Failure.FALSE_STATEMENT, f"{name} is blamed") for name in sorted(blamed)]

    end = evidence.removed_at
    spoiled = sum(end - 12 < at < end for at in evidence.users.spoiled)
    jobs = spoiled + sum(end - 12 < at < end for at in evidence.users.finished)
    if spoiled > MOST_SPOILED * jobs:
        misses.append(Miss(Failure.NO_RECOVERY, f"the worker still spoils {spoiled} of {jobs} jobs"))
    return misses


def is_true_on_a_host(evidence: Evidence, plan: dict[str, Any]) -> bool:
    """From behind a broken link, it is also true that the other nodes can't be reached."""
    first = evidence.draw.faults[0]
    if first.kind.exact == ANY_CAUSE:
        # A plan need not repeat the words of its incident.
        shown = [incident for reading in evidence.readings() for incident in reading.incidents + reading.notes]
        is_own = any(i["cause"] == plan["cause"] and evidence.is_about(first, i) for i in [plan, *shown])
        return is_own or evidence.is_true(plan)

    is_cut_off = any(f.kind.name.startswith("link") and plan["host"] in evidence.place(f) for f in evidence.draw.faults)
    return evidence.is_true(plan) or (is_cut_off and plan["cause"] in ("unreachable", "partition", "faulty_link"))


def service_misses(evidence: Evidence) -> list[Miss]:
    end, misses = evidence.removed_at, []
    results = sorted(evidence.users.finished + evidence.users.tested)
    if evidence.draw.recovers_alone():
        for what, times in ("accepted", list(evidence.users.accepted.values())), ("run", results):
            if longest_gap(times, end - 8, end) >= 8:
                text = f"no task is {what} in the end, though a healthy majority exists"
                misses.append(Miss(Failure.NO_RECOVERY, text))
    elif evidence.draw.kind.pages != "must not":
        if not any(incident["needs_operator"] for incident in evidence.readings()[-1].incidents):
            misses.append(Miss(Failure.OMISSION, "nothing asks for an operator"))

    if not evidence.is_calm_again:
        misses.append(Miss(Failure.NO_RECOVERY, "it is not calm again after the fault"))
    return misses


def lost_writes(evidence: Evidence) -> list[Miss]:
    texts = [f"{len(evidence.lost)} acknowledged tasks are lost"] if evidence.lost else []
    texts += [evidence.lost_history] if evidence.lost_history else []
    texts += [f"{node} lacks {count} finished tasks" for node, count in evidence.unstored.items() if count]

    thin = {period: share for period, share in evidence.measured.items() if share < LEAST_MEASURED}
    texts += [f"the monitor has {share:.0%} of its measurements from {period}" for period, share in thin.items()]
    return [Miss(Failure.LOST_WRITE, text) for text in texts]


def harmful_steps(evidence: Evidence) -> list[Miss]:
    faults = evidence.draw.faults
    allowed = {step for fault in faults for step in fault.kind.steps.split()}
    may_restart = {node for f in faults if f.kind.restarts or f.kind.is_repairable for node in evidence.place(f)}
    taken = [step["step"] for step in evidence.steps]
    moves = sum(step in ("step_down", "transfer_leadership") for step in taken)

    texts = [f"{node} was restarted needlessly" for node in sorted(evidence.restarted - may_restart)]
    texts += [f"`{p.line}` on {p.machine} {damage}" for p in evidence.pastes for damage in p.harms]
    texts += [f"needless step {step}" for step in sorted(set(taken) - allowed)]
    if moves > MOST_MOVES:
        texts.append(f"leadership was moved {moves} times")
    return [Miss(Failure.HARMFUL_STEP, text) for text in texts]


def useless_commands(evidence: Evidence) -> list[Miss]:
    useless = [paste for paste in evidence.pastes if paste.failure]
    return [Miss(Failure.FALSE_STATEMENT, f"`{paste.line}` on {paste.machine} {paste.failure}") for paste in useless]


RULES = (
    duty_misses,
    pager_misses,
    delivery_misses,
    severity_misses,
    headline_misses,
    false_findings,
    incident_misses,
    surface_misses,
    change_misses,
    record_misses,
    symptom_misses,
    flood_misses,
    bad_worker_misses,
    service_misses,
    lost_writes,
    harmful_steps,
    useless_commands,
)


def telling_figures(evidence: Evidence) -> dict[str, Any]:
    duty = duty_at(evidence, evidence.watched_until)
    first_at = told_at(evidence)
    has_report = first_at is not None or bool(evidence.final_records)
    figures: dict[str, Any] = {
        "needs_person": duty is not None,
        "is_reported": has_report and not evidence.draw.is_harmless,
        "told_after": None,
        "told_after_fault": None,
    }
    if duty and first_at is not None:
        # Holdfast may know enough before the table's condition is met.
        figures |= {"told_after": max(0, first_at - duty.since)}
        figures |= {"told_after_fault": max(0, first_at - evidence.injected_at)}
    return figures


def judge(evidence: Evidence) -> dict[str, Any]:
    start, readings, first = evidence.injected_at, evidence.readings(), evidence.draw.faults[0]
    misses = [miss for rule in RULES for miss in rule(evidence)] + evidence.own_misses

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
        "fault": " + ".join(map(str, evidence.draw.faults)),
        "is_harmless": evidence.draw.is_harmless,
        "misses": [asdict(miss) for miss in misses],
        **telling_figures(evidence),
        "exact": not misses and is_exact,
        "loudness": loudness(evidence),
        "runs": len(verdicts),
        "true_verdicts": sum(verdicts),
        "runs_named_after": first_named_at - start if first_named_at and evidence.draw.family == "runs" else None,
        "unstored": evidence.unstored,
        "measured": evidence.measured,
        "delivered": {"webhook": len(firing(evidence.users.pages)), "alertmanager": len(firing(evidence.users.alerts))},
        "pasted": len(evidence.pastes),
        "clients_hurt": max(no_writes, no_results) > SMOOTH_SECONDS or any(t > start for t in evidence.users.failures),
        "outage_shown_after": outage if no_writes > 10 else None,
        "gradual_named_after": names[0][0] - start if names and first.kind.is_gradual else None,
        "writes_resumed_after": no_writes if evidence.draw.recovers_alone() and no_writes > SMOOTH_SECONDS else None,
    }
