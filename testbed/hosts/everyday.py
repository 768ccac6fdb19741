"""What happens around runs of the suite on any day. It must hold no worker, and page nobody unless main stays red."""

import contextlib
import http.client
import re
import secrets
import ssl
import subprocess
import time
from collections.abc import Callable

from .cluster import NODE_PORT, Cluster, signed, worker_host
from .draws import Fault
from .host import SCRIPT_HOST, Host, wait_for
from .injectors import Change, Checked, Undo, repeating
from .misses import Failure, Miss
from .suite import PARTS, Commit, Trigger
from .verdicts import NO_VERDICT, RED
from .workload import close_gate

ON_FIRST_WORKER = f"socket.gethostname() == '{worker_host(1)}'"
COMMITS = {
    "a third of the tests": Commit("assert PART % 3, 'the total is wrong'", truth=(RED,)),
    "every test": Commit("assert False, 'the total is wrong'", truth=(RED,)),
    "the small pool": Commit(f"assert PART % 2 or not {ON_FIRST_WORKER}, 'unknown locale'", truth=None),
    "the large pool": Commit(f"assert PART % 2 or {ON_FIRST_WORKER}, 'unknown locale'", truth=None),
    "one test, often": Commit("assert PART or order or random.random() > 0.4, 'lost a race'", truth=None),
    "every test, seldom": Commit("assert random.random() > 0.04, 'lost a race'", truth=None),
}
# With these seconds added, a test takes twice and four times as long as on the first worker.
EXTRA_SECONDS = {worker_host(2): 0.2, worker_host(3): 0.6}
SCALING_SECONDS = 10


def merge(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    cluster.ci.commit = COMMITS[variant]

    def revert() -> None:
        cluster.ci.commit = Commit()

    return revert


def break_own_environment(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """A developer keeps testing the project that passes in CI, with a virtual environment that is broken."""
    suite = cluster.new_suite("laptop", "bob", Trigger.PERSON)
    suite.commit = Commit(truth=(RED, NO_VERDICT))
    if variant == "a package is missing":
        (suite.packages / "prices.py").unlink()
    else:
        (suite.packages / "pluggy/__init__.py").write_text("raise ImportError('pluggy is half installed')\n")

    suite.start()
    return suite.is_over.set


def use_unequal_machines(cluster: Cluster, _: Fault) -> None:
    cluster.ci.commit = Commit(f"time.sleep({EXTRA_SECONDS}.get(socket.gethostname(), 0))")


def scale(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """Two workers join with empty caches, and then three drain."""
    for number in 4, 5:
        cluster.workers.append(cluster.start_worker(number))
        time.sleep(SCALING_SECONDS)

    for worker in cluster.workers[2:]:
        worker.terminate()
        time.sleep(SCALING_SECONDS)
    return lambda: None


def connect_as_stranger(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """Another site's programs call our nodes: without TLS, with their own CA, and with their own token."""
    ours = (cluster.folder / "worker.token").read_text()
    theirs = signed(ours.rpartition(".")[0], secrets.token_hex(32))
    distrustful = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    source = (SCRIPT_HOST, 0)

    def call(host: Host, tls: ssl.SSLContext | None) -> None:
        connection = http.client.HTTPConnection(host.ip, NODE_PORT, timeout=2, source_address=source)
        if tls:
            connection = http.client.HTTPSConnection(host.ip, NODE_PORT, timeout=2, source_address=source, context=tls)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", "/api/tasks", headers={"authorization": f"Bearer {theirs}"})
            connection.getresponse().read()

    def call_all() -> None:
        for host in cluster.hosts:
            for tls in None, distrustful, cluster.tls:
                call(host, tls)

    return repeating(call_all, 0.5)


def lose_worker_as_run_ends(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """While a run's last test waits, a worker that has done its part is killed."""
    block, open_gate = close_gate(cluster)
    place = cluster.folder / "last-test"
    place.touch()
    cluster.ci.commit = Commit(consumer=f"os.system('uname -n >{place}; {block}')")
    if not wait_for(place.read_text, 60):
        raise RuntimeError("the last test does not start")

    # Some tests may be queued behind the last one in its batch, so this wait may run out.
    cluster.ci.commit = Commit()
    run = cluster.ci.runs[-1]
    wait_for(lambda: len(cluster.ci.tests_that("passed", run)) >= 3 * PARTS, 6)
    time.sleep(1)

    idle = 1 if place.read_text().strip() == worker_host(3) else 3
    cluster.workers[idle - 1].kill()
    open_gate()
    return cluster.start_dead_workers


def mistype_command(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """No running worker can start the command, and a lost one has not tried."""
    cluster.workers[2].kill()
    if not wait_for(lambda: cluster.workers_in_state("lost"), 60, pause=1):
        raise RuntimeError("the killed worker is not listed as lost")

    lines = cluster.folder / "typo.lines"
    lines.write_text("pytset\n")
    log = cluster.folder / "logs/typo.log"
    command = [str(cluster.programs / "holdfast"), "submit", "--cwd", "/", "--wait", str(lines)]
    with log.open("w") as output:
        submit = subprocess.Popen(command, env=cluster.operator_variables(), stdout=output, stderr=output)

    def misses() -> list[Miss]:
        if submit.poll() in (RED, NO_VERDICT) or re.search(r"not found|worker-3|\blost\b", log.read_text()):
            return []
        text = f"submit does not say why the mistyped command waits: {log.read_text()[-200:]!r}"
        return [Miss(Failure.OMISSION, text)]

    return Checked(misses, cluster.start_dead_workers)


PREPARATIONS: dict[str, Callable[[Cluster, Fault], None]] = {"unequal machines": use_unequal_machines}
CHANGES: dict[str, Change] = {
    "red on one pool": merge,
    "flaky test": merge,
    "own environment broken": break_own_environment,
    "unequal machines": lambda *_: lambda: None,
    "scaling": scale,
    "strangers": connect_as_stranger,
    "worker lost as a run ends": lose_worker_as_run_ends,
    "mistyped command": mistype_command,
}
