"""The life of a worker process: what a project expects to happen once in it, at its start and at its end."""

import contextlib
import copy
import fcntl
import os
import re
import sys
import time
import traceback
from pathlib import Path
from typing import Any, Iterator, List, Optional

import pytest
from _pytest.warnings import catch_warnings_for_item

from .nodes import mentions_workers

SESSION_HOOKS = ("pytest_sessionstart", "pytest_sessionfinish", "pytest_unconfigure", "pytest_runtestloop")
# Plugins whose hooks and fixtures don't mind how many processes a run has.
INDIFFERENT = ("_pytest.", "holdfast_plugin.", "_hypothesis_pytestplugin")
PLAYWRIGHT = "pytest_playwright"
MAX_START_WAIT_SECONDS = 10
# Our own processes hold the exclusive lock only for a moment.
MAX_SHARED_LOCK_WAIT_SECONDS = 1
POLL_SECONDS = 0.01


def session_hooks(config: Any) -> Iterator[Any]:
    """The hooks with which the project and its plugins begin or end something with a session."""
    hooks = (hook for name in SESSION_HOOKS for hook in getattr(config.hook, name).get_hookimpls())
    return (hook for hook in hooks if not hook.function.__module__.startswith(INDIFFERENT))


def session_fixtures(session: Any) -> List[Any]:
    """The session fixtures that the tests name, directly or through other fixtures."""
    by_function = {id(item._fixtureinfo): item._fixtureinfo for item in session.items if hasattr(item, "_fixtureinfo")}
    used = (named[-1] for each in by_function.values() for named in each.name2fixturedefs.values() if named)
    return list({id(fixture): fixture for fixture in used if fixture.scope == "session"}.values())


def module_of(fixture: Any) -> str:
    return getattr(fixture.func, "__module__", None) or ""


def conftest_files(config: Any) -> List[Path]:
    files = (str(getattr(plugin, "__file__", "")) for plugin in config.pluginmanager.get_plugins())
    return [Path(file) for file in files if file.endswith("conftest.py") and os.path.isfile(file)]


def has_session_setup(session: Any) -> bool:
    """Whether the suite could tell a process for each batch from a process for each slot."""
    if any(not module_of(fixture).startswith((*INDIFFERENT, "xdist.")) for fixture in session_fixtures(session)):
        return True
    conftests = conftest_files(session.config)
    # Tests may also ask for a fixture only while they run.
    defines_fixture = any(re.search(rb"scope *= *.session", file.read_bytes()) for file in conftests)
    return defines_fixture or any(session_hooks(session.config)) or any(map(mentions_workers, conftests))


def has_own_loop(config: Any) -> bool:
    """Whether a plugin replaces pytest's loop over the tests. Such a loop runs only once in a process."""
    loops = (hook for hook in config.hook.pytest_runtestloop.get_hookimpls() if hook in list(session_hooks(config)))
    return any(not (hook.hookwrapper or getattr(hook, "wrapper", False)) for hook in loops)


def output_cleaners(session: Any) -> List[Any]:
    """pytest-playwright's fixture that empties the folder of artifacts. Only the controller runs it."""
    fixtures = session_fixtures(session) if PLAYWRIGHT in sys.modules else ()
    return [each for each in fixtures if each.argname == "delete_output_dir" and module_of(each).startswith(PLAYWRIGHT)]


def lock_within(seconds: float, folder: int, kind: int) -> None:
    """Locks an open folder, or gives up. Any program may hold its lock for good, as `flock . make test` does."""
    for _ in range(int(seconds / POLL_SECONDS)):
        with contextlib.suppress(BlockingIOError):
            return fcntl.flock(folder, kind | fcntl.LOCK_NB)
        time.sleep(POLL_SECONDS)


class Start:
    """Shows the other processes on this machine, by a shared lock on the working directory, that this one starts."""

    def __init__(self) -> None:
        self.lock: Optional[int] = None
        with contextlib.suppress(OSError):
            self.lock = os.open(".", os.O_RDONLY)
            lock_within(MAX_SHARED_LOCK_WAIT_SECONDS, self.lock, fcntl.LOCK_SH)

    def finish(self) -> None:
        if self.lock is not None:
            with contextlib.suppress(OSError):
                fcntl.flock(self.lock, fcntl.LOCK_UN)
                os.close(self.lock)
        self.lock = None


def wait_for_other_starts() -> None:
    """xdist runs no test until every worker has collected, so a worker's hooks may clear what tests write."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        lock = os.open(".", os.O_RDONLY)
        stack.callback(os.close, lock)
        lock_within(MAX_START_WAIT_SECONDS, lock, fcntl.LOCK_EX)


def later_test(item: Any) -> Any:
    """Stands for the unknown test after a batch's last one. pytest keeps only the session set up for it."""
    later = copy.copy(item)
    later.listchain = lambda: [item.session]
    return later


def tear_down(session: Any) -> Optional[str]:
    """Ends the session fixtures. Returns the traceback if that fails."""
    state, config = session._setupstate, session.config
    try:
        with contextlib.ExitStack() as stack:
            if config.pluginmanager.has_plugin("warnings"):
                stack.enter_context(catch_warnings_for_item(config, config.hook, "runtest", None))
            state.teardown_all() if hasattr(state, "teardown_all") else state.teardown_exact(None)
    except pytest.skip.Exception:
        pass
    except BaseException:
        return traceback.format_exc()
    return None


def forgive_worker_warning(outcome: Any) -> Optional[str]:
    """Takes back the error of `pytest_unconfigure`, and returns it, if it is a warning from code that knows xdist.

    pytest-benchmark warns there that it measures nothing beside xdist. With `filterwarnings = error` that is an
    exception which a serial run never sees, and which xdist ignores because the worker has reported already.
    """
    error = outcome.excinfo and outcome.excinfo[1]
    if not isinstance(error, Warning):
        return None
    files = (Path(frame.f_code.co_filename) for frame, _ in traceback.walk_tb(error.__traceback__))
    foreign = (file for file in files if not {"_pytest", "pluggy", "holdfast_plugin"} & set(file.parts))
    if not any(map(mentions_workers, foreign)):
        return None
    outcome.force_result([])
    return f"{type(error).__name__}: {error}"
