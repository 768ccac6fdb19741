"""One trial, inside namespaces of its own: build the site, inject, watch, and remove the fault."""

import functools
import json
import shutil
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

from . import alarms, clocks, dependencies, everyday, fleet, harmless, people, rollouts, runs, team, upkeep, workload
from .cluster import Cluster
from .draws import Draw, Fault
from .evidence import Evidence
from .faults import Harm
from .host import Host, wait_for
from .injectors import INJECTORS, Checked, FixThenStart, Undo
from .judge import is_settled, is_told
from .misses import Failure, Miss
from .pages import open_pages
from .pasting import paste_commands
from .suite import Commit
from .users import Users
from .waits import long_waits

CHANGES = workload.CHANGES | people.CHANGES | harmless.CHANGES | clocks.CHANGES
CHANGES |= dependencies.CHANGES | rollouts.CHANGES | fleet.CHANGES | upkeep.CHANGES
CHANGES |= runs.CHANGES | team.CHANGES | everyday.CHANGES | alarms.CHANGES
GRADED = runs.GRADED | alarms.GRADED
PREPARATIONS = runs.PREPARATIONS | team.PREPARATIONS | everyday.PREPARATIONS
# The commands are run this long after the injection, and the fault lasts until the second time at least.
COMMANDS_AT, FAULT_SECONDS = 24, 34
# A harmless change is watched from its beginning, and for at least this long after its last step.
AFTERMATH_SECONDS = 15
# A link that flaps is down and up for this long.
FLAP_SECONDS = 5, 3
# Any other fault that flickers is there and gone for this long, so that a whole run may fall into either period.
FLICKER_SECONDS = 15, 6
# The runs that pass before the fault, and show what is usual.
FIRST_RUNS = 3
# All has to be calm this long after the fault. An incident that must not flicker gets longer to end.
CALM_SECONDS, STEADY_CALM_SECONDS = 60, 180
# The monitor may take this long to end and save a record.
RECORD_SECONDS = 5
# A page has to be resolved this long after all is calm again.
RESOLVE_SECONDS = 60


def inject(cluster: Cluster, fault: Fault, hosts: list[Host]) -> Undo:
    if fault.kind.name in CHANGES:
        return CHANGES[fault.kind.name](cluster, [hosts[place] for place in fault.places], fault.variant)
    if fault.kind.name in GRADED:
        return inject_graded(cluster, fault, [hosts[place] for place in fault.places])

    def make() -> Undo:
        return INJECTORS[fault.kind.name](cluster, [hosts[place] for place in fault.places])

    return flickering(make, *FLAP_SECONDS) if fault.flaps else make()


def inject_graded(cluster: Cluster, fault: Fault, hosts: list[Host]) -> Undo:
    def make() -> Undo:
        return GRADED[fault.kind.name](cluster, hosts, fault)

    def release_workers() -> None:
        for number in fault.workers:
            cluster.command("workers", "release", f"worker-{number}")

    remove = flickering(make, *FLICKER_SECONDS) if fault.flaps else make()
    return FixThenStart(functools.cache(remove), release_workers)


def flickering(make: Callable[[], Undo], bad_seconds: float, good_seconds: float) -> Undo:
    def flap(is_over: threading.Event) -> None:
        while not is_over.is_set():
            undo = make()
            is_over.wait(bad_seconds)
            undo()
            is_over.wait(good_seconds)

    return fleet.in_background(flap)


def inject_all(cluster: Cluster, draw: Draw, hosts: list[Host]) -> list[Undo]:
    if draw.family != "clocks":
        # The monitor goes first, so that it sees nothing of the other fault. A wrong fix follows its fault.
        return [inject(cluster, fault, hosts) for fault in reversed(draw.faults)]

    wrong_clock, paged = draw.faults
    correct_clock = inject(cluster, wrong_clock, hosts)
    time.sleep(clocks.WORKING_SECONDS)
    return [correct_clock, inject(cluster, paged, hosts)]


def outlast_retention(cluster: Cluster, evidence: Evidence) -> None:
    """Leaves the clock wrong until every program has deleted by it, and counts what the monitor measured meanwhile."""
    time.sleep(max(0, evidence.injected_at + clocks.RETENTION_SECONDS - time.monotonic()))
    error = evidence.draw.clock_error * (evidence.draw.kind.name in ("monitor clock", "time server"))
    evidence.measured["during the fault"] = clocks.measured_share(
        cluster, evidence.injected_at, time.monotonic(), error
    )


def count_what_is_kept(cluster: Cluster, evidence: Evidence) -> None:
    """Waits until every program has deleted by the corrected clock too, and counts history and measurements."""
    undone_at = evidence.undone_at
    time.sleep(max(0, undone_at + clocks.RETENTION_SECONDS - time.monotonic()))

    finished = {task for task, at in list(evidence.users.accepted.items()) if at < undone_at}
    evidence.unstored = {host.name: len(finished - clocks.stored_tasks(cluster, host)) for host in cluster.hosts}
    evidence.measured["before the fault"] = clocks.measured_share(cluster, *evidence.measured_period)
    evidence.measured["after the fault"] = clocks.measured_share(cluster, undone_at + 2, undone_at + 30)


def run_commands(cluster: Cluster, evidence: Evidence) -> None:
    first = len(evidence.users.readings) - 1
    hosts = [host for host in cluster.hosts if any(is_awake(pid) for pid in host.pids("recovery"))]
    with ThreadPoolExecutor(8) as pool:
        printed = {
            words[0]: pool.submit(cluster.holdfast, *words) for words in (["status"], ["doctor", "--no-archive"])
        }
        plans = {host.name: pool.submit(cluster.holdfast, "repair", "status", "--json", on=host) for host in hosts}
    evidence.printed = {command: text.result() for command, text in printed.items()}
    # A verdict may have changed since the last reading.
    time.sleep(0.7)
    evidence.around_commands = evidence.users.readings[first:]
    for host, text in plans.items():
        evidence.daemons_causes += [
            {**plan, "host": host, "at": time.monotonic()}
            for plan in json.loads(text.result() or "{}").get("faults", [])
        ]


def ask_doctor(cluster: Cluster, evidence: Evidence) -> None:
    """Asks `doctor` at the end of the fault, and notes the waits that lasted from before that until after it."""
    waits = long_waits(evidence.draw.clock_error)
    if waits or evidence.draw.family != "infrastructure":
        done = cluster.command("doctor", "--no-archive")
        evidence.doctor, evidence.doctor_code = done.stdout, done.returncode
    if evidence.draw.kind.harm is Harm.RED_RUNS or evidence.draw.family == "everyday":
        evidence.status_code = cluster.command("status", "--check").returncode
    evidence.waits = sorted(waits & long_waits(evidence.draw.clock_error))


def is_awake(pid: int) -> bool:
    return "\nState:\tT" not in Path(f"/proc/{pid}/status").read_text()


def await_calm(cluster: Cluster, users: Users) -> list[Host]:
    """Returns the hosts in the order of places: the leader's first."""
    # Links of processes younger than 5 s are not judged, and a daemon has to have seen its node run.
    time.sleep(7)
    leader = cluster.await_leader(10) if wait_for(users.is_calm, 60) else None
    if not leader:
        shown = [(last.headline, [i["summary"] for i in last.incidents]) for last in users.readings[-1:]]
        raise RuntimeError(f"not calm before the fault: {shown}")
    return sorted(cluster.hosts, key=lambda host: host is not leader)


def start_suite(cluster: Cluster, fault: Fault) -> None:
    if prepare := PREPARATIONS.get(fault.kind.name):
        prepare(cluster, fault)

    cluster.ci.start()
    if not cluster.ci.await_true_verdicts(FIRST_RUNS, 0, 120):
        raise RuntimeError(f"the runs before the fault exit with {[run.code for run in cluster.ci.runs]}")

    # Only a worker without namespaces leaves the files at the project's own path.
    in_place = [number for number in (1, 2) if (cluster.worker_machine(number).disk / "shop/conftest.py").exists()]
    if in_place != [2]:
        raise RuntimeError(f"only worker 2 should unpack the files in place, but these do: {in_place}")


def let_fault_last(cluster: Cluster, evidence: Evidence) -> None:
    """Waits from the moment at which the fault is made until the operator has been told, or has waited long enough."""
    made_at, start = time.monotonic(), evidence.injected_at
    time.sleep(max(5, start + COMMANDS_AT - time.monotonic()))
    run_commands(cluster, evidence)

    time.sleep(max(0, max(start + FAULT_SECONDS, made_at + AFTERMATH_SECONDS) - time.monotonic()))
    time.sleep(max(0, start + evidence.draw.kind.lasts - time.monotonic()))
    wait_for(lambda: is_told(evidence), start + evidence.draw.kind.patience - time.monotonic())
    evidence.patience_ended_at = evidence.watched_until = time.monotonic()

    # A duty that the runs bring about is judged as it stood at the last look, because the next run may change it.
    while not is_settled(evidence, evidence.watched_until):
        time.sleep(0.5)
        evidence.watched_until = time.monotonic()

    if evidence.draw.family == "clocks":
        outlast_retention(cluster, evidence)
    ask_doctor(cluster, evidence)


def read_final_records(cluster: Cluster, evidence: Evidence, earlier: set[str]) -> None:
    lingering = evidence.draw.kind.lingering.split()

    def have_ended() -> bool:
        evidence.final_records = records(cluster, earlier)
        evidence.final_records_at = time.monotonic()
        return all(record["ended_at"] or record["cause"] in lingering for record in evidence.final_records)

    wait_for(have_ended, RECORD_SECONDS)


def watch(cluster: Cluster, users: Users, draw: Draw) -> Evidence:
    hosts = await_calm(cluster, users)
    evidence = Evidence(draw, [host.name for host in hosts], users)
    if draw.layout.has_suite:
        evidence.runs = cluster.ci.runs
    pids = {host.name: host.pids("coordinator") for host in hosts}
    if draw.family == "clocks":
        evidence.measured_period = clocks.await_measured_period(cluster)
    users.pages.clear()
    users.alerts.clear()
    earlier = {record["id"] for record in records(cluster, set())}

    evidence.began_at = time.monotonic()
    undos = inject_all(cluster, draw, hosts)
    evidence.injected_at = evidence.began_at if draw.is_harmless else time.monotonic()
    let_fault_last(cluster, evidence)
    evidence.own_misses = [miss for undo in undos if isinstance(undo, Checked) for miss in undo.misses()]
    evidence.records = records(cluster, earlier)
    evidence.restarted = {host.name for host in hosts if host.pids("coordinator") != pids[host.name]}

    evidence.removed_at = time.monotonic()
    paste_commands(cluster, evidence, undos)
    evidence.undone_at = time.monotonic()
    for undo in reversed(undos):
        undo()
    calm_seconds = STEADY_CALM_SECONDS if draw.kind.is_steady else CALM_SECONDS
    evidence.is_calm_again = wait_for(lambda: users.is_calm(draw.kind.lingering), calm_seconds)
    if draw.layout.has_suite:
        evidence.has_verdicts_again = cluster.ci.await_true_verdicts(1, evidence.undone_at, 90)
        # These are copies, because the end of the trial kills the runs that are left.
        evidence.runs = [replace(run) for run in cluster.ci.runs]

    read_final_records(cluster, evidence, earlier)
    if draw.family == "clocks":
        count_what_is_kept(cluster, evidence)
    # A new machine's first boot counts too.
    has_booted = sum(host.boots for host in cluster.machines) > len(hosts)
    evidence.has_made = {"program": cluster.is_upgraded, "reboot": has_booted}
    evidence.steps = cluster.steps_taken()
    if leader := cluster.await_leader(10):
        evidence.lost = users.lost_tasks(leader)
        evidence.lost_history = cluster.history("check")
    evidence.users = users.snapshot()
    return evidence


def watch_sequel(cluster: Cluster, users: Users, fault: Fault, first: Evidence) -> Evidence | None:
    """Makes the next fault on the same site. Returns None if the site has not got over the first one."""
    if not first.is_calm_again or not first.has_verdicts_again:
        return None
    if not wait_for(lambda: not open_pages(users.pages), RESOLVE_SECONDS):
        first.own_misses.append(Miss(Failure.NO_RECOVERY, "the page is never resolved"))
        return None

    # What was prepared for the first fault would change the meaning of the second.
    cluster.ci.commit = Commit()
    cluster.task["requirements"] = {"labels": {"pool": "main"}}
    recovered_at = time.monotonic()
    if not cluster.ci.await_true_verdicts(FIRST_RUNS, recovered_at, 120):
        first.own_misses.append(Miss(Failure.NO_RECOVERY, "runs go wrong again after the fault"))
        return None

    evidence = watch(cluster, users, Draw(first.draw.layout, [fault]))
    evidence.runs = [run for run in evidence.runs if run.began_at > recovered_at]
    evidence.steps = [step for step in evidence.steps if step not in first.steps]
    return evidence


def records(cluster: Cluster, earlier: set[str]) -> list[dict[str, Any]]:
    """The monitor's records, except those with the `earlier` ids."""
    listed = (cluster.ask(None, "/api/history/incidents", seconds=5) or {}).get("incidents", [])
    return [record for record in listed if record["id"] not in earlier]


def keep_logs(cluster: Cluster, folder: Path) -> None:
    shutil.copytree(cluster.folder / "logs", folder, dirs_exist_ok=True)
    for host in cluster.machines:
        for audit in host.disk.glob("recovery/audit*"):
            shutil.copy(audit, folder / f"{host.disk.name}-{audit.name}")


def shown_text(evidence: Evidence) -> str:
    """All that the operator was shown."""
    lines, last = [f"{evidence.draw}; in the order of places: {evidence.nodes}"], None
    for reading in evidence.users.readings:
        incidents = reading.incidents + reading.notes
        shown = reading.headline, [(i.get("id"), i["summary"], i["severity"], i["needs_operator"]) for i in incidents]
        if shown != last:
            lines += [f"{reading.at - evidence.injected_at:6.1f} {reading.headline}"]
            for i in incidents:
                lines += [f"         {i.get('id')} {i['severity']} {i['summary']}: {i['evidence']}"]
                lines += [f"           do: {i['instruction']}"] * i["needs_operator"]
                lines += [f"           account: {json.dumps(i['account'])}"] if i.get("account") else []
        last = shown
    lines += [f"{evidence.removed_at - evidence.injected_at:6.1f} is when the fault was removed"]
    lines += [*evidence.printed.values(), evidence.doctor, *evidence.waits]
    for run in evidence.runs:
        how = "is killed" if run.is_killed else f"exits with {run.code}"
        end = f"{how} after {run.ended_at - run.began_at:.0f} s" if run.ended_at else "does not end"
        began = run.began_at - evidence.injected_at
        lines += [f"{began:6.1f} run {run.name} of {run.commit[:7]} {end}; true: {sorted(run.truth)}"]
    for paste in evidence.pastes:
        lines += [f"{paste.machine}$ {paste.line}", paste.output.rstrip(), f"(exit code {paste.code})"]
    lines += [f"record: {json.dumps(record)}" for record in evidence.final_records]
    for told in evidence.daemons_causes + evidence.users.pages + evidence.users.alerts:
        lines += [json.dumps({**told, "at": round(told["at"] - evidence.injected_at, 1)})]
    return "\n".join(lines) + "\n"


def trial(draw: Draw, cluster: Cluster, keep_in: Path | None) -> list[Evidence]:
    """Returns the evidence of the drawn faults, and then that of their sequel."""
    try:
        cluster.start()
        users = Users(cluster)
        users.start()
        if draw.layout.has_suite:
            start_suite(cluster, draw.faults[0])

        watched = [watch(cluster, users, draw)]
        if draw.sequel and (sequel := watch_sequel(cluster, users, draw.sequel, watched[0])):
            watched.append(sequel)

        users.is_over.set()
        (cluster.folder / "logs" / "shown.txt").write_text("\n".join(map(shown_text, watched)))
        return watched
    finally:
        cluster.stop()
        if keep_in:
            keep_logs(cluster, keep_in)
