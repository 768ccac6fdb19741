"""Files that belong to the whole run: coverage data, the log file, Allure results and the temporary folder.

A batch writes the first three into its own folder and records them. The controller puts them where the user asked.
"""

import contextlib
import fcntl
import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any, Iterator, List, Optional

from .wire import Recording

KEPT_TEMPORARY_FOLDERS = 3


def override(options: Any, **values: Any) -> None:
    """Sets those of the options that this pytest and its plugins have."""
    for name, value in values.items():
        if hasattr(options, name):
            setattr(options, name, value)


def without_xdist(options: Any) -> None:
    override(options, numprocesses=None, maxprocesses=None, distload=False, dist="no", tx=[], looponfail=False)


def start_folder(config: Any) -> Any:
    return config.invocation_params.dir if hasattr(config, "invocation_params") else config.invocation_dir


def coverage_of(config: Any) -> Any:
    return getattr(config.pluginmanager.get_plugin("_cov"), "cov_controller", None)


@contextlib.contextmanager
def hidden_from_coverage(options: Any) -> Iterator[None]:
    """Keeps this plugin out of a measurement that starts meanwhile. A bare `--cov` would count it as the project's."""
    if not getattr(options, "cov_source", None):
        yield
        return

    measurement = __import__("coverage").Coverage
    start = measurement.start

    def start_without_plugin(self: Any) -> Any:
        self.set_option("run:omit", [*(self.get_option("run:omit") or ()), "*/holdfast_plugin/*"])
        return start(self)

    measurement.start = start_without_plugin
    try:
        yield
    finally:
        measurement.start = start


def expect_partial_coverage(config: Any) -> None:
    if coverage_of(config):
        override(coverage_of(config).cov, _warn_no_data=False, _warn_unimported_source=False)


def log_file(config: Any) -> Any:
    return hasattr(config.option, "log_file") and (config.option.log_file or config.getini("log_file"))


def outputs(config: Any) -> List[str]:
    """The files and folders to which the run's options send reports."""
    named = [getattr(config.option, name, None) for name in ("allure_report_dir", "basetemp", "htmlpath")]
    named += [log_file(config), "pytest_playwright" in sys.modules and config.getoption("--output", None)]
    return [os.path.abspath(os.path.join(str(start_folder(config)), str(path))) for path in named if path]


class BatchFiles:
    def __init__(self, config: Any, folder: str) -> None:
        self.log = Path(folder, "log") if log_file(config) else None
        self.allure = Path(folder, "allure") if getattr(config.option, "allure_report_dir", None) else None
        self.log_offset = 0
        override(config.option, log_file=self.log and str(self.log), allure_report_dir=self.allure and str(self.allure))

    def record_new(self, recording: Recording, is_wanted: bool = True) -> None:
        if self.log and self.log.exists():
            with self.log.open("rb") as file:
                file.seek(self.log_offset)
                lines = file.read()
            self.log_offset += len(lines)
            if lines and is_wanted:
                recording.add("log", lines.decode("utf-8", "replace"))
        for result in list(self.allure.glob("*")) if self.allure else ():
            if is_wanted:
                recording.add("allure", [result.name, result.read_bytes()])
            result.unlink()


def restore(config: Any, kind: str, content: Any) -> None:
    """Adds a batch's file to those of the controller."""
    if kind == "log":
        handler = config.pluginmanager.get_plugin("logging-plugin").log_file_handler
        # `logging.config`, as Django uses it, closes every handler.
        handler.stream = handler.stream or open(handler.baseFilename, "a", encoding="utf-8")
        handler.stream.write(content)
    elif kind == "allure":
        folder = Path(start_folder(config), config.option.allure_report_dir)
        folder.joinpath(os.path.basename(content[0])).write_bytes(content[1])
    elif kind == "coverage" and coverage_of(config):
        Path(f"{coverage_of(config).combining_cov.config.data_file}.{os.urandom(8).hex()}").write_bytes(content)


def temporary_folder(given: Optional[str], run: str, worker: str) -> Path:
    """A batch's `basetemp`. As with xdist, its parent is new in each run and shared by the batches on this machine."""
    parent = Path(given) if given and os.access(given, os.W_OK) else folder_of_run(run)
    own = parent / f"popen-{worker}"
    try:
        own.mkdir(mode=0o700)
    except FileExistsError:
        own = Path(tempfile.mkdtemp(prefix=f"{own.name}-", dir=parent))
    return own.resolve()


def folder_of_run(run: str) -> Path:
    # The names are short, because tests put Unix sockets below them, whose paths have at most 107 bytes.
    root = Path(tempfile.gettempdir(), f"hf-pytest-{os.getuid()}")
    run = run[:6]
    root.mkdir(mode=0o700, exist_ok=True)
    if root.lstat().st_uid != os.getuid():
        raise OSError(f"{root} belongs to another user: remove it, or set TMPDIR for the worker")
    (root / run).mkdir(exist_ok=True)
    # Held until this process ends, so that no other run removes the folder.
    fcntl.flock(os.open(root / run, os.O_RDONLY), fcntl.LOCK_SH)
    with contextlib.suppress(FileNotFoundError):
        for old in sorted(root.glob("[0-9a-f]" * len(run)), key=os.path.getmtime)[:-KEPT_TEMPORARY_FOLDERS]:
            lock = os.open(old, os.O_RDONLY)
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(old, ignore_errors=True)
            os.close(lock)
    return root / run
