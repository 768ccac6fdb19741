"""Scenarios at the limits: a very large run, very many workers, and many runs at once."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .cluster import Cluster
from .meters import LeaderMeter, NodeWatch, memory_mib
from .runs import Run
from .suites import Suite, command_suite, mixed_durations, pytest_suite
from .trial import Trial
from .waiting import Failure

WORKERS = 500
SLOTS = 4
TESTS = 100_000
LARGE_RUN_LIMIT_SECONDS = 420
# The kinds of the incidents about workers and their work.
WORKER_KINDS = ("unplaceable_tasks", "worker_held")
# A silent worker counts as lost after 15 seconds, and the daemon holds an alert back for 10.
PAGE_DELAY_SECONDS = 30


def large_suite(trial: Trial, cluster: Cluster, ideal_seconds: float) -> Suite:
    mean_seconds = trial.seconds(ideal_seconds) * WORKERS * SLOTS / TESTS
    return pytest_suite(cluster.home / "large", mixed_durations(trial.count(TESTS), mean_seconds))


def start_later_run(cluster: Cluster, suite: Suite, programs: Path | None = None) -> Run:
    """Starts a run whose durations the cluster knows. It has far more batches than a first run may have."""
    cluster.pool.journal.slowdown = 0
    Run(cluster, suite, programs).finish(LARGE_RUN_LIMIT_SECONDS)

    cluster.pool.journal.slowdown = 1
    return Run(cluster, suite, programs)


def start_small_run(cluster: Cluster, number: int = 0) -> Run:
    return Run(cluster, command_suite(cluster.home / f"small-{number}", [0.1] * 10))


@contextmanager
def watching_nodes(trial: Trial, cluster: Cluster, memory_aim: float) -> Iterator[NodeWatch]:
    """Reports the nodes' peak memory at the end, also if the scenario fails."""
    watch = NodeWatch(cluster)
    try:
        yield watch
    finally:
        watch.note_memory()
        trial.report.ratio("peak memory, against max_memory_mb", watch.peak_share(), memory_aim, watch.describe())


def follow(run: Run, watch: NodeWatch) -> Iterator[float]:
    """Checks the nodes each second until the run ends. Once tests run, yields the seconds since the first began."""
    first_began = None
    while not run.has_ended():
        if time.monotonic() - run.began > LARGE_RUN_LIMIT_SECONDS:
            raise Failure(f"{len(run.verdicts())} verdicts after {LARGE_RUN_LIMIT_SECONDS} s; {run.ending()}")
        watch.check()

        if first_began is None and run.batches():
            first_began = run.first_batch().began
        if first_began is not None:
            yield time.monotonic() - first_began
        time.sleep(1)


def check_large_run(trial: Trial, run: Run) -> None:
    seconds = run.finish()
    start_seconds = run.first_batch().began - run.began
    trial.report.say(f"{len(run.batches())} batches in {seconds:.0f} s, the first after {start_seconds:.0f} s")

    tests = len(run.suite.durations)
    verdicts = run.verdicts()
    passes = run.counted_passes()
    starts = sum(len(task.tests) for task in run.batches())
    figures = f"{verdicts.total()} verdicts for {len(verdicts)} of {tests} tests, {passes} counted, {starts} starts"
    trial.report.check("every test has one verdict", tests == len(verdicts) == verdicts.total() == passes, figures)


def memory(trial: Trial) -> None:
    """The nodes' peak memory while 100,000 tests run twice on 500 workers."""
    with trial.cluster() as cluster, watching_nodes(trial, cluster, memory_aim=0.5) as watch:
        cluster.simulate_workers(trial.count(WORKERS), SLOTS)
        run = start_later_run(cluster, large_suite(trial, cluster, ideal_seconds=40))

        for _ in follow(run, watch):
            pass
        check_large_run(trial, run)


def churn(trial: Trial) -> None:
    """100,000 tests on 500 workers, while a tenth are replaced each minute and the leader is killed once."""
    workers = trial.count(WORKERS)
    tenth = trial.count(WORKERS // 10)
    next_replacement = trial.seconds(10)
    replaced = 0
    has_killed_leader = False
    small_runs: list[Run] = []

    with trial.cluster() as cluster, watching_nodes(trial, cluster, memory_aim=1) as watch:
        cluster.simulate_workers(workers, SLOTS)
        run = Run(cluster, large_suite(trial, cluster, ideal_seconds=125))

        finished_beside = 0
        for seconds in follow(run, watch):
            if seconds >= next_replacement:
                cluster.pool.drain_oldest(tenth)
                cluster.simulate_workers(workers, SLOTS)
                replaced += tenth
                next_replacement += trial.seconds(60)

            if seconds >= trial.seconds(45) and not has_killed_leader:
                os.kill(cluster.leader().pid, signal.SIGKILL)
                has_killed_leader = True

            # The last small run starts early enough to finish before the large one.
            if len(small_runs) < 4 and seconds >= trial.seconds(20) * len(small_runs):
                small_runs.append(start_small_run(cluster, len(small_runs)))
            finished_beside = sum(small.process.poll() == 0 for small in small_runs)

        check_large_run(trial, run)
        trial.report.say(f"{replaced} workers replaced; {len(cluster.nodes())} nodes up, term {cluster.leader().term}")
        check_small_runs(trial, small_runs, finished_beside)
        check_pages(trial, cluster)


def check_small_runs(trial: Trial, runs: list[Run], finished_beside: int) -> None:
    for run in runs:
        run.finish()

    waits = ", ".join(f"{run.first_batch().began - run.began:.1f}" for run in runs)
    figures = f"{finished_beside} of {len(runs)}; their first tests began after {waits} s"
    trial.report.check("small runs finish beside the large one", finished_beside == len(runs), figures)


def check_pages(trial: Trial, cluster: Cluster) -> None:
    time.sleep(trial.seconds(PAGE_DELAY_SECONDS))
    if not cluster.is_daemon_up():
        raise Failure("the recovery daemon has ended, so it could page nobody")

    pages = [page for page in cluster.webhook.told if page["status"] == "firing"]
    is_quiet = not any(page["kind"] in WORKER_KINDS for page in pages)
    causes = ", ".join(page.get("cause") or page["kind"] for page in pages)
    trial.report.check("nobody is paged about the workers", is_quiet, f"all pages: {causes or 'none'}")


def oversized(trial: Trial) -> None:
    """The baseline's client submits 100,000 tests for 500 workers. The nodes should refuse that run alone."""
    with trial.cluster() as cluster, watching_nodes(trial, cluster, memory_aim=1) as watch:
        cluster.simulate_workers(trial.count(WORKERS), SLOTS)
        run = start_later_run(cluster, large_suite(trial, cluster, ideal_seconds=40), trial.baseline)
        # Otherwise the workers finish batches as fast as that client submits them.
        cluster.pool.journal.slowdown = 8

        small_runs: list[Run] = []
        for seconds in follow(run, watch):
            if not small_runs:
                small_runs.append(start_small_run(cluster))
            if seconds > trial.seconds(60):
                break

        # Every test passes, so a client that exits with an error could not get its tests run. If none of them wait,
        # the run was cancelled instead.
        is_refused = run.has_ended() and run.process.returncode > 0 and run.record()["tasks"]["waiting"] > 0
        figures = f"after {time.monotonic() - run.began:.0f} s, {run.ending()}"
        trial.report.check("the large run is refused", is_refused, figures)

        small_runs.append(start_small_run(cluster, len(small_runs)))
        durations = [small.finish() for small in small_runs]
        trial.report.check("small runs still pass", True, f"{len(durations)} runs, the last in {durations[-1]:.1f} s")


def idle(trial: Trial) -> None:
    """What 5,000 idle workers cost the leader, and whether a run starts and finishes."""
    workers = trial.count(5000)
    with trial.cluster() as cluster:
        cluster.simulate_workers(workers)
        time.sleep(trial.seconds(5))

        meter = LeaderMeter(cluster)
        usage = meter.read(trial.seconds(15))
        resident_mib = memory_mib(meter.leader.pid, "VmRSS")
        lost = cluster.metric(meter.leader, "holdfast_workers", 'state="lost"')
        trial.report.say(
            f"the leader of {workers} workers ({lost:.0f} lost): {resident_mib:.0f} MiB, "
            f"{usage.core_percent:.1f} % of a core, {usage.connections:.0f} connections"
        )

        tests = 100
        run = Run(cluster, pytest_suite(cluster.home / "suite", [0.1] * tests))
        seconds = run.finish()
        figures = f"{tests} tests in {seconds:.1f} s, {len(run.tasks())} tasks"
        trial.report.check("a run starts and finishes", len(run.verdicts()) == tests, figures)


def crowd(trial: Trial) -> None:
    """50 runs of the command runner at once, each of 200 tests, on 500 workers."""
    durations = mixed_durations(200, trial.seconds(1))
    with trial.cluster() as cluster, watching_nodes(trial, cluster, memory_aim=1) as watch:
        cluster.simulate_workers(trial.count(WORKERS), SLOTS)
        folders = [cluster.home / f"suite-{number}" for number in range(trial.count(50, least=2))]
        runs = [Run(cluster, command_suite(folder, durations)) for folder in folders]

        for run in runs:
            for _ in follow(run, watch):
                pass
            run.finish()
        seconds = time.monotonic() - runs[0].began

        complete = sum(run.counted_passes() == len(durations) for run in runs)
        tasks = sum(len(run.tasks()) for run in runs)
        figures = f"{complete} of {len(runs)} in {seconds:.0f} s, {tasks} tasks"
        trial.report.check("all runs finish", complete == len(runs), figures)
