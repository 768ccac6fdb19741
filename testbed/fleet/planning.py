"""Scenarios on how well a run uses its slots."""

import subprocess
import time

from .runs import Run
from .suites import mixed_durations, pytest_suite
from .trial import Trial
from .waiting import wait_until

FIRST_RUN_AIM = 1.3
LATER_RUN_AIM = 1.1
# A run is given up once it has taken this many times its ideal.
HOPELESS_RATIO = 4
# Two builds of equal speed differ by about this much.
NO_SLOWER_AIM = 1.05
SLOW_IMPORTS = "import time\n\ntime.sleep({seconds})\n"
SESSION_FIXTURE = """\
import pytest


@pytest.fixture(autouse=True, scope="session")
def service():
    yield "started"
"""


def compare_with_ideal(trial: Trial, name: str, run: Run, slots: int, aim: float) -> bool:
    """Times a run from its first batch to its last result. Returns false if the run was given up."""
    ideal = run.suite.ideal_seconds(slots)
    setting = f"ideal {ideal:.1f} s, {len(run.suite.durations)} tests on {slots} slots"
    began = run.first_batch().began

    try:
        run.process.wait(HOPELESS_RATIO * ideal)
    except subprocess.TimeoutExpired:
        longest = max(task.seconds for task in run.batches())
        figures = f"given up; the longest batch needs {longest:.0f} s, {setting}"
        trial.report.check(f"{name}, against the ideal: over {HOPELESS_RATIO}, aim {aim}", False, figures)
        return False

    command_seconds = run.finish()
    seconds = max(task.accepted for task in run.batches() if task.accepted) - began
    figures = f"{seconds:.1f} s, {setting}, {len(run.batches())} batches; the command took {command_seconds:.1f} s"
    trial.report.ratio(f"{name}, against the ideal", seconds / ideal, aim, figures)
    return True


def slow(trial: Trial) -> None:
    """A first run of 500 slow tests on 500 slots, against the ideal."""
    slots = trial.count(500)
    with trial.cluster() as cluster:
        cluster.simulate_workers(slots)

        # A runner that is slow to start tempts the client to make few, large batches.
        conftest = SLOW_IMPORTS.format(seconds=trial.seconds(3))
        suite = pytest_suite(cluster.home / "suite", [trial.seconds(10)] * slots, conftest)
        compare_with_ideal(trial, "a first run of slow tests", Run(cluster, suite), slots, FIRST_RUN_AIM)


def mixed(trial: Trial) -> None:
    """A first and a later run of 10,000 tests of mixed lengths on 500 slots, against the ideal."""
    slots = trial.count(500)
    with trial.cluster() as cluster:
        cluster.simulate_workers(slots)
        suite = pytest_suite(cluster.home / "suite", mixed_durations(20 * slots, trial.seconds(1.25)))

        if not compare_with_ideal(trial, "a first run", Run(cluster, suite), slots, FIRST_RUN_AIM):
            trial.report.fail("a later run needs the history of a complete first run")
            return
        compare_with_ideal(trial, "a later run", Run(cluster, suite), slots, LATER_RUN_AIM)


def executions(trial: Trial) -> None:
    """How often tests with a session fixture start, while 4 real workers become 8 and the first 4 then drain."""
    workers = trial.count(4, least=2)
    tests = trial.count(400, least=100)

    with trial.cluster() as cluster:
        cluster.start_real_workers(workers)
        suite = pytest_suite(cluster.home / "suite", [0.2] * tests, SESSION_FIXTURE)
        run = Run(cluster, suite)

        wait_until(lambda: suite.real_starts() >= tests / 10 or run.has_ended(), "a tenth of the tests")
        cluster.start_real_workers(workers)

        wait_until(lambda: suite.real_starts() >= tests / 2 or run.has_ended(), "half of the tests")
        for worker in cluster.workers[:workers]:
            worker.terminate()

        run.finish(120)
        starts = suite.real_starts()
        figures = f"{starts} starts of {tests} tests"
        trial.report.check(f"executions for each test: {starts / tests:.3f}, aim 1", starts == tests, figures)


def small(trial: Trial) -> None:
    """First and later runs of small pytest suites on two real slots, against the baseline."""
    shapes = {
        "one test": [0.0],
        "300 instant tests": [0.0] * 300,
        "40 tests of about 0.1 s": mixed_durations(40, 0.1),
    }

    with trial.cluster() as cluster:
        cluster.start_real_workers(1, slots=2)
        Run(cluster, pytest_suite(cluster.home / "warm-up", [0.0])).finish()

        for name, durations in shapes.items():
            suite = pytest_suite(cluster.home / f"suite-{len(durations)}", durations)
            for turn in ("first", "later"):
                # The worker is still ending the runners of the run before.
                time.sleep(0.2)
                trial.report.sample(f"{name}, {turn} run", Run(cluster, suite).finish(), "s", NO_SLOWER_AIM)
