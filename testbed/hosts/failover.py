"""Times what people wait for when the leader freezes or its host loses power, with the shipped programs."""

import itertools
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from .cluster import Cluster, Layout, Programs
from .host import wait_for
from .injectors import INJECTORS

FAULTS = "process frozen", "host dead"
WAITS = {
    "submit": "One short command with `holdfast submit --wait`",
    "test": "From a run's last test until `holdfast test` exits",
    "worker": "A busy worker's longest time without starting a task",
}
REPORT = '<testsuite><testcase name="last"/></testsuite>'


def fault_of(seed: int) -> str:
    return FAULTS[seed % len(FAULTS)]


def measure(cluster: Cluster, folder: Path, inject: Callable[[], object]) -> dict[str, float]:
    """Returns the seconds of each wait, counted from just before the fault."""
    folder.mkdir()
    starts, gate = folder / "starts", folder / "gate"
    starts.touch()
    (folder / "one").write_text("true\n")
    # A task's parent is its reaper, whose parent is the worker.
    note_start = f"read -r _ _ _ worker _ < /proc/$PPID/stat; echo $worker $(date +%s.%N) >> {starts}"
    (folder / "many").write_text(f"{note_start}; sleep 0.05\n" * 250)
    (folder / "report.xml").write_text(REPORT)
    last_test = f": {{tests}}; cd {folder}; touch runs; until [ -e gate ]; do sleep 0.01; done; cp report.xml {{batch}}"

    def end_of(*words: str) -> float:
        cluster.command(*words).check_returncode()
        return time.time()

    with ThreadPoolExecutor() as pool:
        test = pool.submit(end_of, "test", "command", "--list", "echo last", "--run", last_test)
        if not wait_for((folder / "runs").exists, 30, pause=0.05):
            raise RuntimeError("the test did not start")
        backlog = pool.submit(end_of, "submit", "--wait", "--priority", "0", str(folder / "many"))
        time.sleep(1.5)
        began = time.time()
        inject()
        gate.touch()
        submit = pool.submit(end_of, "submit", "--wait", "--priority", "9", str(folder / "one"))
    backlog.result()
    by_worker: dict[str, list[float]] = {}
    for worker, at in map(str.split, starts.read_text().splitlines()):
        by_worker.setdefault(worker, []).append(float(at))
    if len(by_worker) != len(cluster.workers):
        raise RuntimeError(f"{len(by_worker)} workers ran tasks, not {len(cluster.workers)}")
    # A worker that never came back has paused until the others had finished the backlog.
    end = max(map(max, by_worker.values()))
    pauses = (b - a for times in by_worker.values() for a, b in itertools.pairwise([*sorted(times), end]) if b > began)
    return {"submit": submit.result() - began, "test": test.result() - began, "worker": max(pauses)}


def trial(layout: Layout, fault: str, programs: Programs, folder: Path) -> dict[str, Any]:
    cluster = Cluster(layout, programs, folder)
    try:
        cluster.start()
        calm = measure(cluster, folder / "calm", lambda: None)
        leader = cluster.leader()
        if not leader:
            raise RuntimeError("there is no leader")
        faulty = measure(cluster, folder / "fault", lambda: INJECTORS[fault](cluster, [leader]))
        return {"no fault": calm, fault: faulty}
    except subprocess.CalledProcessError as failed:
        raise RuntimeError(f"{failed}: {failed.stderr}") from None
    finally:
        cluster.stop()


def print_medians(results: list[dict[str, Any]]) -> None:
    print("| The leader's fault | Wait | Median | Longest | Trials |\n|---|---|---|---|---|")
    for case in "no fault", *FAULTS:
        trials = [result[case] for result in results if case in result]
        for key, words in WAITS.items() if trials else []:
            times = [one[key] for one in trials]
            median = statistics.median(times)
            print(f"| {case} | {words} | {median:.2f} s | {max(times):.2f} s | {len(times)} |")
