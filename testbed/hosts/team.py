"""Harm that reaches a whole team while no node or single worker is at fault, and red runs that concern one person."""

from collections.abc import Callable
from signal import SIGKILL, SIGTERM

from .cluster import CI_USER, Cluster
from .draws import Fault
from .everyday import COMMITS, merge
from .host import Host
from .injectors import Change, Undo
from .runs import fill_inodes
from .suite import LIMIT_SECONDS, Commit, Trigger
from .verdicts import OVERDUE_SECONDS

# Six slots then need longer for the suite than the CI server allows a job.
SLOW_QUERY_SECONDS = 20
SIDE_BRANCH = "ann/currencies"


def call_database(cluster: Cluster, _: Fault) -> None:
    """Every test asks a database, which a file stands for: no commit changes when it fails."""
    refuses = f"os.path.exists('{cluster.folder}/database-refuses')"
    is_slow = f"os.path.exists('{cluster.folder}/database-is-slow')"
    login = f"assert PART % 3 or not {refuses}, 'the database answers 401 Unauthorized'"
    cluster.ci.commit = Commit(f"{login}; time.sleep({SLOW_QUERY_SECONDS} * {is_slow})", truth=None)


def rotate_password(cluster: Cluster, _: list[Host], __: str) -> Undo:
    refusal = cluster.folder / "database-refuses"
    refusal.touch()
    return refusal.unlink


def slow_down_database(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    cluster.ci.limit_seconds = OVERDUE_SECONDS
    cluster.ci.limit_signal = SIGKILL if variant == "jobs are killed" else SIGTERM
    slowness = cluster.folder / "database-is-slow"
    slowness.touch()

    def undo() -> None:
        slowness.unlink()
        cluster.ci.limit_seconds = LIMIT_SECONDS
        cluster.ci.limit_signal = SIGTERM

    return undo


def use_up_all_inodes(cluster: Cluster, _: list[Host], __: str) -> Undo:
    undos = [fill_inodes(cluster.worker_machine(number)) for number in (1, 2, 3)]
    return lambda: [undo() for undo in undos]


def break_shell_tasks(cluster: Cluster, _: list[Host], __: str) -> Undo:
    """The script that all shell tasks run has a mistake."""
    green = cluster.job
    cluster.job = f"{green}; echo 'no rule to make target all' >&2; exit 2"

    def undo() -> None:
        cluster.job = green

    return undo


def push_red_side_branch(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """One person keeps breaking a branch of their own, while the main branch passes in CI."""
    trigger = Trigger(variant)
    if trigger is Trigger.PERSON:
        suite = cluster.new_suite("laptop", "ann", trigger)
    else:
        suite = cluster.new_suite("ci-b", CI_USER, trigger)

    suite.branch = SIDE_BRANCH
    suite.author = "ann"
    suite.commit = COMMITS["every test"]
    suite.start()
    return suite.is_over.set


def slip_often(cluster: Cluster, _: list[Host], variant: str) -> Undo:
    """Every third commit of the main branch is red, and the next one mends it."""
    suite = cluster.ci
    usual_slip = suite.slip
    usual_period = suite.slip_every
    suite.slip = COMMITS[variant]
    suite.slip_every = 3

    def undo() -> None:
        suite.slip = usual_slip
        suite.slip_every = usual_period

    return undo


PREPARATIONS: dict[str, Callable[[Cluster, Fault], None]] = {
    "database refuses": call_database,
    "database slow": call_database,
}
CHANGES: dict[str, Change] = {
    "main stays red": merge,
    "database refuses": rotate_password,
    "database slow": slow_down_database,
    "all workers out of inodes": use_up_all_inodes,
    "shell tasks fail": break_shell_tasks,
    "red side branch": push_red_side_branch,
    "red commit mended": slip_often,
}
