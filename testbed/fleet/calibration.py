"""The scenario that shows how far the simulated workers can be trusted."""

import time
from collections.abc import Callable

from .cluster import Cluster
from .meters import LeaderMeter, Usage
from .runs import Run
from .suites import command_suite
from .trial import Trial


def figures_of(phase: str, usage: Usage) -> dict[str, float]:
    return {
        f"{phase}, seconds": usage.seconds,
        f"{phase}, workers' requests to the leader": usage.worker_requests,
        f"{phase}, the leader's connections": usage.connections,
        f"{phase}, kB on the whole network": usage.network_bytes / 1000,
        f"{phase}, the leader's processor time in ms": usage.processor_seconds * 1000,
    }


def measure(trial: Trial, workers: int, add_workers: Callable[[Cluster, int], None]) -> dict[str, float]:
    with trial.cluster() as cluster:
        add_workers(cluster, workers)
        time.sleep(trial.seconds(4))

        # The period is a multiple of the intervals of both heartbeats and lease calls.
        idle = LeaderMeter(cluster).read(trial.seconds(30))

        suite = command_suite(cluster.home / "suite", [trial.seconds(1)] * 10 * workers)
        meter = LeaderMeter(cluster)
        Run(cluster, suite).finish(120)
        return figures_of("idle", idle) | figures_of("a run", meter.read())


def calibrate(trial: Trial) -> None:
    """The load of 100 simulated workers against that of 100 real ones, idle and in a run."""
    workers = trial.count(100)
    simulated = measure(trial, workers, Cluster.simulate_workers)
    real = measure(trial, workers, Cluster.start_real_workers)

    for name in real:
        figures = f"{simulated[name]:,.1f} with {workers} simulated workers, {real[name]:,.1f} with real ones"
        trial.report.say(f"{name}: {simulated[name] / real[name]:.2f}  [{figures}]")
