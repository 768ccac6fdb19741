"""A pytest project on a machine of its own, whose owner tests one commit after another. No worker has its files."""

import contextlib
import os
import secrets
import shutil
import subprocess
import threading
import time
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from signal import SIGKILL, SIGTERM

from .host import Host, wait_for
from .verdicts import GREEN, NO_VERDICT, RED, Run, truth_of_tries

# The system's own interpreter, which is not sent.
PYTHON = "/usr/bin/python3"
PYTEST_ENVIRONMENT = Path(__file__).resolve().parents[2] / ".tools/pytest"
# A library of the system, on each machine's disk.
LIBRARY = "libledger.so"
PAUSE_SECONDS = 2
MOST_RUNS_AT_ONCE = 8
# One in this many commits is a slip, which the next one mends. So every trial can show a wrong green.
SLIP_EVERY = 5
# The CI server signals a job after the first time, and kills what is left of it after the second.
LIMIT_SECONDS, GRACE_SECONDS = 60, 5
MAIN_BRANCH = "main"
REPOSITORY = "example/shop"
PULL_REQUEST = 12
PARTS = 6

# The tests tell the judge of each try, so that it need not believe Holdfast.
CONFTEST = """from pathlib import Path


def pytest_runtest_logreport(report):
    if report.when == "call":
        commit = Path(__file__).with_name("commit.txt").read_text().split()[0]
        with open(f"{tries}/{{commit}}.{{report.outcome}}", "a") as tries:
            print(report.nodeid, file=tries)
        with open("{tally}", "a") as tally:
            tally.write(".")
"""
# Short sleeps stand for work: they load no processor, but take longer in a process that seldom gets one.
PART = """import ctypes, os, random, socket, time
import pytest

PART = {part}


@pytest.mark.parametrize("order", range(3))
def test_order(order, tmp_path):
    import prices

    began = time.monotonic()
    (tmp_path / "order").write_text("paid")
    for _ in range(20):
        time.sleep(0.01)
    {check}
"""


@dataclass(frozen=True)
class Commit:
    # The last statement of each of the 18 tests.
    check: str = "pass"
    # The body of one more test.
    consumer: str = ""
    # The true exit codes. None if they depend on how the tries went.
    truth: tuple[int, ...] | None = (GREEN,)
    # The sum that one further test expects.
    total: int = 4


class Trigger(Enum):
    """What starts a run."""

    PUSH = "pushes"
    PULL_REQUEST = "a pull request"
    PERSON = "on a laptop"


def git(folder: Path, *words: str, author: str = "team") -> str:
    """Runs git without the config of the real machine."""
    variables = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    command = ["git", "-c", f"user.name={author}", "-c", f"user.email={author}@shop.example", *words]
    return subprocess.run(command, cwd=folder, env=variables, text=True, capture_output=True, check=True).stdout.strip()


def ci_variables(trigger: Trigger, branch: str, author: str, run: Run) -> dict[str, str]:
    """What GitHub Actions tells a job."""
    if trigger is Trigger.PERSON:
        return {}

    variables = {
        "CI": "true",
        "GITHUB_ACTIONS": "true",
        "GITHUB_REPOSITORY": REPOSITORY,
        "GITHUB_ACTOR": author,
        "GITHUB_RUN_ID": run.name.rpartition("-")[2],
        "GITHUB_SHA": run.commit,
        "GITHUB_EVENT_NAME": "push",
        "GITHUB_REF": f"refs/heads/{branch}",
        "GITHUB_REF_NAME": branch,
        "GITHUB_REF_TYPE": "branch",
        "GITHUB_HEAD_REF": "",
        "GITHUB_BASE_REF": "",
    }
    if trigger is Trigger.PULL_REQUEST:
        variables |= {
            "GITHUB_EVENT_NAME": "pull_request",
            "GITHUB_REF": f"refs/pull/{PULL_REQUEST}/merge",
            "GITHUB_REF_NAME": f"{PULL_REQUEST}/merge",
            "GITHUB_HEAD_REF": branch,
            "GITHUB_BASE_REF": MAIN_BRANCH,
        }
    return variables


def await_job(job: "subprocess.Popen[bytes]", limit_seconds: float | None, signal: int) -> int | None:
    """The exit code of a job that leads its process group, or None if it had to be ended at its time limit."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        return job.wait(limit_seconds)

    # The group's leader only waits for the command, and may end long before it.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(job.pid, signal)
        time.sleep(GRACE_SECONDS if signal != SIGKILL else 0)
        os.killpg(job.pid, SIGKILL)
    job.wait()
    return None


class Suite:
    def __init__(
        self, host: Host, command: list[str], variables: dict[str, str], tally: Path, trigger: Trigger
    ) -> None:
        self.host = host
        self.command = command
        self.variables = variables
        self.trigger = trigger
        self.project = host.disk / "shop"
        self.tries = tally.with_name(f"tries-{host.name}")
        # What the next runs test.
        self.branch = MAIN_BRANCH
        self.author = variables["USER"] if trigger is Trigger.PERSON else "team"
        self.commit = Commit()
        # What stands in for a green commit now and then. None breaks just one test of it.
        self.slip: Commit | None = None
        self.slip_every = SLIP_EVERY
        # The next run begins after this time, even if the last has not ended.
        self.patience_seconds = 20
        self.limit_seconds = None if trigger is Trigger.PERSON else LIMIT_SECONDS
        self.limit_signal = SIGTERM
        self.runs: list[Run] = []
        self.is_over = threading.Event()

        self.tries.mkdir()
        self.packages = self.create_environment()
        (self.project / "pyproject.toml").write_text("[tool.pytest.ini_options]\n")
        (self.project / ".gitignore").write_text("__pycache__/\n")
        (self.project / "conftest.py").write_text(CONFTEST.format(tries=self.tries, tally=tally))
        git(self.project, "init", "--quiet")

    def create_environment(self) -> Path:
        """Returns the folder of its packages."""
        installed = next(PYTEST_ENVIRONMENT.glob("lib/*/site-packages"), None)
        if not installed:
            raise RuntimeError(f"{PYTEST_ENVIRONMENT} has no pytest; `./dev chaos hosts` installs it")

        environment = self.host.mount_point / "venv"
        self.project.mkdir()
        self.host.run(PYTHON, "-m", "venv", "--without-pip", str(environment))
        (packages,) = self.host.disk.glob("venv/lib/*/site-packages")
        unused = shutil.ignore_patterns("pip", "pip-*", "setuptools*", "pkg_resources", "*distutils*", "__pycache__")
        shutil.copytree(installed, packages, ignore=unused, dirs_exist_ok=True)
        (packages / "prices.py").touch()

        script = self.host.disk / "venv/bin/pytest"
        script.write_text(f"#!{environment}/bin/python\nimport sys, pytest\nsys.exit(pytest.main())\n")
        script.chmod(0o755)
        self.variables |= {"VIRTUAL_ENV": str(environment), "PATH": f"{environment}/bin:/usr/bin:/bin"}
        return packages

    def start(self) -> None:
        threading.Thread(target=self.keep_testing, daemon=True).start()

    def keep_testing(self) -> None:
        while not self.is_over.is_set():
            if sum(run.code is None for run in self.runs) < MOST_RUNS_AT_ONCE:
                job = threading.Thread(target=self.test, args=self.push(), daemon=True)
                job.start()
                job.join(self.patience_seconds)
            self.is_over.wait(PAUSE_SECONDS)

    def push(self) -> tuple[Commit, Run]:
        """Makes the next commit, and returns it with the run that is to test it."""
        number = len(self.runs) + 1
        name = f"{self.host.name}-{number}"
        commit = self.commit

        # Two slips in a row would not be mended by the next commit.
        follows_slip = any(run.is_slip for run in self.runs[-2:])
        is_slip = commit.truth == (GREEN,) and number % self.slip_every == 0 and not follows_slip
        if is_slip:
            commit = self.slip or replace(commit, total=5, truth=(RED,))

        self.write_files(name, commit)
        git(self.project, "add", "--all")
        git(self.project, "commit", "--quiet", "--message", name, author=self.author)
        commit_id = git(self.project, "rev-parse", "HEAD")
        self.check_out(self.host.disk / name)

        run = Run(name, time.monotonic(), set(commit.truth or ()), commit=commit_id, is_slip=is_slip)
        self.runs.append(run)
        return commit, run

    def write_files(self, name: str, commit: Commit) -> None:
        folder = self.project
        (folder / "commit.txt").write_text(f"{name} {secrets.token_hex(20_000)}\n")
        (folder / "test_total.py").write_text(f"def test_total():\n    assert 2 + 2 == {commit.total}\n")
        for part in range(PARTS):
            (folder / f"test_part{part}.py").write_text(PART.format(part=part, check=commit.check))

        (folder / "test_queue.py").unlink(missing_ok=True)
        if commit.consumer:
            (folder / "test_queue.py").write_text(f"import os\n\n\ndef test_consumer():\n    {commit.consumer}\n")

    def check_out(self, folder: Path) -> None:
        """A CI job gets a shallow, detached checkout, and generates a file in it. A person is on their branch."""
        folder.mkdir()
        git(folder, "init", "--quiet")
        git(folder, "fetch", "--quiet", "--depth=1", str(self.project), f"HEAD:refs/remotes/origin/{self.branch}")

        if self.trigger is Trigger.PERSON:
            git(folder, "checkout", "--quiet", "-B", self.branch, "FETCH_HEAD")
        else:
            git(folder, "checkout", "--quiet", "--detach", "FETCH_HEAD")
            (folder / "version.txt").write_text(f"{folder.name}\n")

    def test(self, commit: Commit, run: Run) -> None:
        # As in CI containers, each job has its own checkout at the same path. So no job's files change under it.
        script = f'cd {self.host.mount_point}; mount --bind {run.name} shop; cd shop; exec "$@"'
        command = [*self.host.enter(), "unshare", "--mount", "sh", "-ec", script, "sh", *self.command]
        variables = self.variables | ci_variables(self.trigger, self.branch, self.author, run)

        log = self.host.logs / f"{run.name}.log"
        with log.open("w") as output:
            # Linux may share the processors by session. In the judge's, all runs together would get one node's share.
            job = subprocess.Popen(
                command, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
        code = await_job(job, self.limit_seconds, self.limit_signal)

        if commit.truth is None:
            run.truth = truth_of_tries(self.tests_that("passed", run), self.tests_that("failed", run))
        run.calls_a_test_flaky = "FLAKY" in log.read_text(errors="replace")
        run.is_killed = code is None
        run.code = NO_VERDICT if code is None else code
        run.ended_at = time.monotonic()

    def tests_that(self, outcome: str, run: Run) -> list[str]:
        listed = self.tries / f"{run.name}.{outcome}"
        return listed.read_text().splitlines() if listed.exists() else []

    def await_true_verdicts(self, count: int, since: float, seconds: float) -> bool:
        return wait_for(lambda: sum(run.is_true for run in self.runs if run.began_at > since) >= count, seconds)
