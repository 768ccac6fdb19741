"""The cluster view beside a large fleet and large runs."""

import html
import re
import statistics
import time

from .cluster import MONITOR_OFFSET, Cluster
from .load import LARGE_RUN_LIMIT_SECONDS, large_suite
from .runs import Run
from .trial import Trial
from .waiting import Failure

WORKERS = 1000
RUNS = 2
REQUESTS = 7
AIM_MS = 200
AIM_KB = 300
LISTS = ("/", "/nodes", "/workers", "/tasks", "/runs", "/projects", "/incidents", "/logs", "/report", "/find?q=test_1")
RUN_TABS = ("slowest", "all", "workers")


def pages(trial: Trial) -> None:
    """The time and size of the monitor's pages with 1,000 workers, after two runs of 100,000 tests."""
    with trial.cluster() as cluster:
        cluster.simulate_workers(trial.count(WORKERS), slots=2)
        suite = large_suite(trial, cluster, ideal_seconds=10)
        for _ in range(RUNS):
            run = Run(cluster, suite)
            run.finish(LARGE_RUN_LIMIT_SECONDS)

        run_page = f"/runs/{run.record()['run']}"
        for path in (*LISTS, run_page, *(f"{run_page}?show={tab}" for tab in RUN_TABS)):
            measure(trial, cluster, path)

        links = [("/projects", "/projects?"), ("/workers", "/workers/"), (f"{run_page}?show=all", f"{run_page}/test")]
        for page, beginning in links:
            measure(trial, cluster, first_link(cluster, page, beginning))


def first_link(cluster: Cluster, page: str, beginning: str) -> str:
    links = re.findall(f'href="({re.escape(beginning)}[^"]+)"', cluster.request(MONITOR_OFFSET, page))
    if not links:
        raise Failure(f"{page} has no link that begins with {beginning}")
    return html.unescape(str(links[0]))


def measure(trial: Trial, cluster: Cluster, path: str) -> None:
    """Judges the slowest request, because the first one finds nothing in the monitor's caches."""
    times_ms = []
    for _ in range(REQUESTS):
        began = time.monotonic()
        page = cluster.request(MONITOR_OFFSET, path)
        times_ms.append(1000 * (time.monotonic() - began))

    size_kb = len(page.encode()) / 1000
    figures = f"first {times_ms[0]:.0f} ms, median {statistics.median(times_ms):.0f}, most {max(times_ms):.0f}"
    claim = f"{path[:40]} within {AIM_MS} ms and {AIM_KB} kB"
    trial.report.check(claim, max(times_ms) <= AIM_MS and size_kb <= AIM_KB, f"{figures}; {size_kb:.0f} kB")
