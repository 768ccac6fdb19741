"""A collection that the batches of a run share: one process collects, and each batch is a fork of it.

This hides the cost of starting pytest, but a fork must behave like a process of its own. So the collection is given up
at the first sign that it would not, and each batch starts pytest afresh. In particular, a collection has no worker id:
code that asks for one never gets an answer.
"""

import atexit
import contextlib
import gc
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import uuid
import weakref
from typing import Any, Dict, Iterator, Mapping, NoReturn, Optional, Tuple

import pytest

from . import artifacts, lifetime
from .batch import Batch
from .nodes import sets_up_for_workers

# What is made with these during collection, all forks would have in common.
PER_PROCESS = (
    (atexit, "register"),
    (tempfile, "mkdtemp"),
    (tempfile, "mkstemp"),
    (uuid, "uuid1"),
    (uuid, "uuid4"),
    (os, "getpid"),
    (os, "system"),
    (os, "urandom"),
    (random, "_urandom"),
    (socket.socket, "bind"),
    (subprocess.Popen, "__init__"),
)
LAST_CHECKS = {"unraisableexception": "collect_unraisable", "threadexception": "collect_thread_exception"}
PER_BATCH_VARIABLES = ("PYTEST_XDIST_WORKER", "PYTEST_XDIST_TESTRUNUID", "HOLDFAST_TASK_ID")
PR_SET_CHILD_SUBREAPER = 36


def open_files() -> Iterator[Tuple[int, str]]:
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):
            yield int(name), os.readlink(f"/proc/self/fd/{name}")


def is_unnamed_file(target: str) -> bool:
    """pytest captures output in such files. Each fork gets its own copy."""
    return target.startswith("/") and target.endswith(" (deleted)")


def is_trusted(frame: Any, trusts_libraries: bool) -> bool:
    """Whether only code that is known to survive a fork led to this frame, since the last import or call by pytest."""
    while frame:
        file, package = frame.f_code.co_filename, frame.f_globals.get("__name__", "").partition(".")[0]
        if package in ("_pytest", "importlib", "execnet", "hypothesis"):
            return True
        if "-packages/" in file:
            if not trusts_libraries:
                return False
        elif package != __package__ and not file.startswith((os.path.dirname(random.__file__), "<frozen")):
            return False
        frame = frame.f_back
    return True


class UnknownInput(Mapping[str, Any]):
    def __init__(self, collection: "SharedCollection") -> None:
        self.collection = collection

    def refuse(self, *_: Any) -> NoReturn:
        self.collection.give_up("workerinput was read during collection")

    __getitem__ = __iter__ = __len__ = refuse


class SharedCollection(Batch):
    def __init__(self, job: Dict[str, Any]) -> None:
        super().__init__(job)
        self.open_before = {target for _, target in open_files()}
        self.is_fork = self.has_given_up = False
        self.is_watching = True
        self.random_state = random.getstate()
        self.patches = contextlib.ExitStack()
        for owner, name in PER_PROCESS:
            self.watch(owner, name)
        self.watch_environment()

    def give_up(self, why: str) -> NoReturn:
        self.has_given_up = True
        self.journal.write(unshareable=why)
        raise KeyboardInterrupt(why)

    def replace(self, owner: Any, name: str, function: Any) -> None:
        self.patches.callback(setattr, owner, name, getattr(owner, name))
        setattr(owner, name, function)

    def watch(self, owner: Any, name: str) -> None:
        original = getattr(owner, name)
        # When libraries are imported, they start programs to look at the system, and register their own cleanup.
        trusts_libraries = owner in (subprocess.Popen, atexit)

        def watched(*arguments: Any, **keywords: Any) -> Any:
            if self.is_watching and not is_trusted(sys._getframe(1), trusts_libraries):
                self.give_up(f"{owner.__name__}.{name} was called during collection")
            return original(*arguments, **keywords)

        self.replace(owner, name, watched)

    def watch_environment(self) -> None:
        """A copy of the environment reads HOLDFAST_TASK_ID, so that is noticed too."""
        original = type(os.environ).__getitem__

        def watched(environment: Any, name: Any) -> Any:
            if os.fsdecode(name).startswith(PER_BATCH_VARIABLES):
                self.give_up(f"{os.fsdecode(name)} was read during collection")
            return original(environment, name)

        self.replace(type(os.environ), "__getitem__", watched)

    def become_worker(self) -> None:
        if self.is_fork:
            super().become_worker()
            return
        self.check_plugins()
        if artifacts.log_file(self.config) or getattr(self.config.option, "allure_report_dir", None):
            self.give_up("each batch writes files of its own")
        if self.job["has_controller"]:
            if sets_up_for_workers(self.config):
                self.give_up("workers may need variables that the controller has not set yet")
            self.config.workerinput, self.config.workeroutput = UnknownInput(self), {}

    def check_plugins(self) -> None:
        """What begins with a session would exist once for all forks, and the first one to end would end it."""
        for hook in lifetime.session_hooks(self.config):
            self.give_up(f"{hook.function.__module__} has the hook {hook.function.__name__}")

    def check_process(self) -> None:
        if self.has_given_up or getattr(self.config, "workeroutput", None):
            self.give_up("the project acted as a worker during collection")
        # A fork loses the seed of `random`, and repeats NumPy's numbers.
        if random.getstate() != self.random_state or "numpy.random" in sys.modules:
            self.give_up("random numbers were seeded or drawn during collection")
        if len(os.listdir("/proc/self/task")) > 1:
            self.give_up("threads run after collection")
        if getattr(getattr(self.config, "_tmp_path_factory", None), "_basetemp", None):
            self.give_up("its temporary folder was made during collection")
        for _, target in open_files():
            if target not in self.open_before and not is_unnamed_file(target) and not target.startswith("/dev/"):
                self.give_up(f"{target} is open after collection")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: Any) -> Optional[bool]:
        """Forks for each batch that needs a new process. The fork goes on with the tests of that batch."""
        self.is_watching = False
        self.patches.close()
        self.check_plugins()
        self.check_process()
        sys.stdout.flush()
        sys.stderr.flush()
        # Open for writing as well, the pipe never comes to an end.
        with open(os.open(os.path.join(self.job["folder"], "jobs"), os.O_RDWR), "rb") as jobs:
            for line in iter(jobs.readline, b"end\n"):
                leader, folder = os.fsdecode(line[:-1]).split(" ", 1)
                if os.fork() == 0:
                    supervise(int(leader), folder)
                    self.become_batch(int(leader), folder)
                    return super().pytest_runtestloop(session)
                with contextlib.suppress(ChildProcessError):
                    while os.waitpid(-1, os.WNOHANG)[0]:
                        pass
        return True

    def become_batch(self, leader: int, folder: str) -> None:
        self.is_fork = True
        # What the collecting process registered, it cleans up itself.
        atexit._clear()
        artifacts.override(weakref.finalize, _registry={}, _registered_with_atexit=False)
        take_own_files(leader, folder)
        os.environ.pop("TRACEPARENT", None)
        with open(f"/proc/{leader}/environ", "rb") as file:
            for name, _, value in (pair.partition(b"=") for pair in file.read().split(b"\0")):
                if name.startswith((b"HOLDFAST_", b"TRACEPARENT")):
                    os.environb[name] = value
        with open(os.path.join(folder, "job.json"), "rb") as file:
            self.open(json.load(file))
        self.become_worker()
        self.use_temporary_folder()
        self.prepare_tests()
        self.config.pluginmanager.register(ForkExit(self.session))


class ForkExit:
    """Ends a fork when pytest is done, before it cleans up what belongs to the collecting process."""

    def __init__(self, session: Any) -> None:
        self.session = session

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        # Some versions of pytest look for errors in destructors and threads only in their final cleanup.
        gc.collect(1)
        for module, name in LAST_CHECKS.items():
            check = getattr(sys.modules.get(f"_pytest.{module}"), name, None)
            if check and self.session.config.pluginmanager.has_plugin(module):
                check(self.session.config)
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(int(self.session.exitstatus))


def supervise(leader: int, folder: str) -> None:
    """Returns in a new process of the group that `leader` leads. The calling process reports how that one ended."""
    try:
        os.setpgid(0, leader)
    except OSError:
        os._exit(0)  # the batch was ended before it began
    adopt_orphans()
    child = os.fork()
    if child:
        exited = 0
        while exited != child:
            exited, status, usage = os.wait4(-1, 0)
        ended = f"signal {os.WTERMSIG(status)}" if os.WIFSIGNALED(status) else f"code {os.WEXITSTATUS(status)}"
        with contextlib.suppress(OSError), open(os.path.join(folder, "ended"), "wb") as file:
            # Whatever is in the group when its leader exits counts as left behind by the tests.
            os.setpgid(0, 0)
            file.write(f"{ended} {(usage.ru_utime + usage.ru_stime) * 1000:.0f}\n".encode())
        os._exit(0)


def adopt_orphans() -> None:
    """Keeps the daemons that tests start below this process, where the worker finds them if it stops the batch."""
    with contextlib.suppress(ImportError, OSError, AttributeError):
        import ctypes  # Some builds of Python lack it.

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))


def take_own_files(leader: int, folder: str) -> None:
    """Output goes to the batch's own pipes, and unnamed files are copied, because a fork shares their position."""
    pipes = {
        os.readlink(f"/proc/self/fd/{own}"): os.open(f"/proc/{leader}/fd/{lent}", os.O_WRONLY)
        for own, lent in ((2, 4), (1, 3))
    }
    for fd, target in list(open_files()):
        if is_unnamed_file(target):
            with tempfile.TemporaryFile(buffering=0, dir=folder) as own:
                own.write(os.pread(fd, os.fstat(fd).st_size, 0))
                own.seek(os.lseek(fd, 0, os.SEEK_CUR))
                os.dup2(own.fileno(), fd, os.get_inheritable(fd))
        elif target in pipes:
            os.dup2(pipes[target], fd, os.get_inheritable(fd))
    for fd in pipes.values():
        os.close(fd)
