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
LEADER_TURNS = 4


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

        def core_percent() -> float:
            time.sleep(trial.seconds(1))
            return LeaderMeter(cluster).read(trial.seconds(10)).core_percent

        alone = core_percent()
        cluster.simulate_workers(workers)

        # The machine's speed drifts by more than the task costs, so the two states take turns.
        idle_readings = []
        ratios = []
        for _ in range(LEADER_TURNS):
            idle_readings.append(core_percent())
            task = cluster.ask_leader("/api/tasks", {"type": "noop", "requirements": {"labels": {"pool": "absent"}}})
            ratios.append(core_percent() / idle_readings[-1])
            cluster.ask_leader(f"/api/tasks/{task['task_id']}/cancel", {})

        idle = statistics.median(idle_readings)
        microseconds_each = (idle - alone) / 100 * 1e6 / workers
        trial.report.say(f"the leader uses {alone:.1f} % of a core alone, and {idle:.1f} % with {workers} workers")
        trial.report.sample("processor time for an idle worker", microseconds_each, "µs a second", aim=0.5)

        name = "processor time with one unplaceable task, against none"
        trial.report.ratio(name, statistics.median(ratios), 1.1, f"{min(ratios):.2f} to {max(ratios):.2f}")
