"""Scenarios on whether a run's cost, and the leader's, depends on the size of the fleet."""

import statistics
import time
from collections.abc import Callable

from .cluster import Cluster
from .meters import LeaderMeter, bytes_per_second
from .runs import Run
from .suites import command_suite, pytest_suite
from .trial import Trial
from .waiting import Failure

TENFOLD_AIM = 1.2


def compare_tenfold(trial: Trial, name: str, workers: int, measure: Callable[[Cluster], float]) -> None:
    def measure_with(count: int) -> float:
        with trial.cluster() as cluster:
            cluster.simulate_workers(count)
            return measure(cluster)

    few = trial.count(workers)
    with_few = measure_with(few)
    with_many = measure_with(10 * few)

    figures = f"{with_few:,.0f} with {few} workers, {with_many:,.0f} with {10 * few}"
    trial.report.ratio(f"{name}, with ten times the workers", with_many / with_few, TENFOLD_AIM, figures)


def batch(trial: Trial) -> None:
    """The bytes of a batch as a worker gets it, on 50 and on 500 workers."""

    def measure(cluster: Cluster) -> float:
        cluster.pool.journal.keeps_configs = True
        run = Run(cluster, pytest_suite(cluster.home / "suite", [0.05] * trial.count(1000)))
        run.finish()

        # A larger fleet gets fewer tests in each batch, which would hide the growth of everything else.
        return statistics.mean(task.overhead_bytes() for task in run.batches())

    compare_tenfold(trial, "a batch's bytes apart from its tests", 50, measure)


def copies(trial: Trial) -> None:
    """The workers that get any task of a run of one test, and so would fetch its project, of 10 and of 100."""

    def measure(cluster: Cluster) -> float:
        run = Run(cluster, pytest_suite(cluster.home / "suite", [trial.seconds(2)]))
        run.finish()
        return len({task.worker_id for task in run.tasks()})

    compare_tenfold(trial, "copies for one test", 10, measure)


def traffic(trial: Trial) -> None:
    """The traffic of a client that waits for one long test, beside 100 and 1,000 workers."""

    def measure(cluster: Cluster) -> float:
        run = Run(cluster, command_suite(cluster.home / "suite", [300]))
        run.first_batch()
        time.sleep(trial.seconds(3))

        rate = bytes_per_second(run.process.pid, trial.seconds(15))
        if run.has_ended():
            raise Failure(run.ending())
        return rate

    compare_tenfold(trial, "a waiting run's bytes a second", 100, measure)


def leader(trial: Trial) -> None:
    """The leader's processor time without workers, with 1,000 idle ones, and with an unplaceable task too."""
    workers = trial.count(1000)

    with trial.cluster() as cluster:

        def core_percent(seconds: float) -> float:
            time.sleep(trial.seconds(3))
            return LeaderMeter(cluster).read(trial.seconds(seconds)).core_percent

        alone = core_percent(8)
        cluster.simulate_workers(workers)
        idle = core_percent(20)

        microseconds_each = (idle - alone) / 100 * 1e6 / workers
        trial.report.say(f"the leader uses {alone:.1f} % of a core alone, and {idle:.1f} % with {workers} workers")
        trial.report.sample("processor time for an idle worker", microseconds_each, "µs a second", aim=0.5)

        cluster.ask_leader("/api/tasks", {"type": "noop", "requirements": {"labels": {"pool": "absent"}}})
        blocked = core_percent(20)
        figures = f"{blocked:.1f} against {idle:.1f} % of a core"
        trial.report.ratio("processor time with one unplaceable task, against none", blocked / idle, 1.1, figures)
