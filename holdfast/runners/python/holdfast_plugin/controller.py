"""The controller: lists the tests, then replays what the batches recorded, so that all reports are pytest's own.

Holdfast sends one JSON line for each batch on standard input, and a last one when the run is over. A failure is held
back until then, because its rerun may pass.
"""

import collections
import gc
import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any, Dict, List, Optional, Set, Tuple

import pytest

from . import artifacts, groups, junit, lifetime, passed, reports, skips
from .artifacts import override
from .identity import Identities, is_named_by_value, place_of, relative
from .nodes import Node, Nodes, sets_up_for_workers
from .reads import Reads
from .wire import MAX_MESSAGE, MAX_OUTPUT, Journal, encode, last_line, records, shorten

XDIST_VARIABLES = ("PYTEST_XDIST_WORKER", "PYTEST_XDIST_WORKER_COUNT", "PYTEST_XDIST_TESTRUNUID")


def settings_files(config: Any) -> List[str]:
    """pytest's configuration file, and the conftests above the working directory. They may lie outside the project."""
    ini = getattr(config, "inipath", None) or getattr(config, "inifile", None)
    above = Path(str(artifacts.start_folder(config))).parents
    conftests = [file for file in lifetime.conftest_files(config) if file.parent in above]
    return [os.path.abspath(str(file)) for file in [ini, *conftests] if file and os.path.isfile(str(file))]


def saved_examples(config: Any) -> List[str]:
    """The folder in which Hypothesis has saved failing inputs, which it would try first in a plain run."""
    folder = Path(str(artifacts.start_folder(config)), ".hypothesis", "examples")
    return [str(folder)] if "hypothesis" in sys.modules and any(folder.glob("*/*")) else []


def misses_unused_snapshots(config: Any, items: List[Any]) -> bool:
    """Older versions of syrupy look for unused snapshots only if one process runs all tests."""
    syrupy = getattr(config, "_syrupy", None)
    if syrupy is None or hasattr(syrupy, "add_worker_report") or config.option.warn_unused_snapshots:
        return False
    return any("snapshot" in getattr(item, "fixturenames", ()) for item in items)


class ReplayLoop:
    """Registered last, so that it comes before any plugin that would run the tests in this process."""

    def __init__(self, controller: "Controller") -> None:
        self.controller = controller

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: Any) -> bool:
        self.controller.run(session)
        return True


class Controller:
    def __init__(self, job: Dict[str, Any]) -> None:
        self.job = job
        # This process runs no test and keeps nearly all that it allocates, so looking for garbage only delays the run.
        gc.set_threshold(200_000)
        self.journal = Journal(job["folder"])
        self.messages = os.dup(0)
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        self.id = os.urandom(16).hex()
        # Position and item of each test that has not been replayed.
        self.pending: Dict[str, Tuple[int, Any]] = {}
        self.held: Dict[str, Tuple[Any, Any, Optional[Node]]] = {}
        self.nodes: Optional[Nodes] = None
        self.overflow = ""
        self.has_ended = False
        self.has_gaps = False
        # Nodes whose process has not yet reported the end of its session.
        self.unended: Set[Optional[Node]] = set()
        self.late_warnings: Set[str] = set()
        for name in XDIST_VARIABLES:
            os.environ.pop(name, None)
        self.reads = Reads()

    @pytest.hookimpl(hookwrapper=True)
    def pytest_load_initial_conftests(self, early_config: Any) -> Any:
        options = early_config.known_args_namespace
        artifacts.without_xdist(options)
        if self.job["is_partial"]:
            override(options, cov_fail_under=0)
        self.covers = bool(getattr(options, "cov_source", None))
        if self.covers:
            for old in Path().glob(".coverage.holdfast-tests-*"):
                old.unlink()
            options.no_cov = options.no_cov or self.job["is_detached"]
        with artifacts.hidden_from_coverage(options):
            yield
        artifacts.expect_partial_coverage(early_config)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config: Any) -> Any:
        self.config, options = config, config.option
        self.environment = dict(os.environ)
        mode = getattr(options, "dist", "no")
        self.is_serial = getattr(options, "numprocesses", None) in (0, 1)
        artifacts.without_xdist(options)
        # With a mode but no `tx`, xdist starts nothing, and `is_xdist_controller` is true.
        override(options, dist="load" if mode == "no" else mode, usepdb=False)
        # Older versions of xdist start with a mode alone.
        for name in "dsession", "terminaldistreporter":
            config.pluginmanager.set_blocked(name)
        override(options, stepwise=False, stepwise_skip=False, stepwise_reset=False)
        self.maxfail, options.maxfail = options.maxfail or 0, 0
        self.junit = getattr(options, "xmlpath", None)
        self.junit = self.junit and os.path.abspath(os.path.expanduser(os.path.expandvars(self.junit)))
        # This process has not the client's streams, so the client writes a report that goes to one.
        if self.junit and (self.junit.startswith("/dev/") or Path(self.junit).is_fifo()):
            options.xmlpath = None
        if self.job["is_detached"]:
            override(options, htmlpath=None)
        self.identities = Identities(config)
        config.pluginmanager.register(self.identities)
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_collection(self) -> Any:
        """With xdist only workers import test modules, so those may rely on a worker's variables."""
        count = self.job["worker_count"]
        self.run_uid = getattr(self.config.option, "testrunuid", None) or self.id
        self.nodes = Nodes(self.config, count, self.run_uid)
        # xdist's workers inherit what the controller's hooks have set. Only projects that count on it send it along.
        changed = os.environ.items() - self.environment.items()
        self.inherited = dict(changed) if sets_up_for_workers(self.config) else {}
        os.environ.update(zip(XDIST_VARIABLES, ("gw0", str(count), self.run_uid)))
        yield
        for name in XDIST_VARIABLES:
            os.environ.pop(name, None)

    def pytest_collectstart(self, collector: Any) -> None:
        if isinstance(collector, pytest.File):
            self.journal.write(collecting=collector.nodeid)

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            text = shorten(str(report.longrepr), MAX_OUTPUT)
            self.journal.write(broken={"place": report.nodeid, "message": last_line(text), "output": text})
        elif report.skipped:
            self.journal.write(skipped=[report.nodeid, reports.skip_reason(report)[:MAX_MESSAGE]])

    def pytest_collection_finish(self) -> None:
        self.config.pluginmanager.register(ReplayLoop(self))

    def run(self, session: Any) -> None:
        assert self.nodes
        self.additions = junit.Additions(self.config, self.journal)
        self.list_tests(session, self.nodes)
        self.nodes.announce([item.nodeid for item in session.items])
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        if terminal:
            terminal.showfspath = False
        is_over, stop_reason = False, "the run has no result here"
        with open(self.messages, "rb") as messages:
            for message in (json.loads(line) for line in messages if line.endswith(b"\n")):
                if "batch" in message:
                    self.take(self.nodes, **message["batch"])
                    continue
                for verdict in message["failures"]:
                    if verdict["test"] not in self.pending:
                        self.additions.add_runner_failure(verdict)
                    self.held.setdefault(verdict["test"], (verdict, None, None))
                is_over, stop_reason = True, message["stop_reason"]
                break
        for name in [name for name in self.pending if name in self.held]:
            self.replay(*self.held[name])
        if not self.job["is_detached"]:
            self.nodes.shut_down()
        self.has_ended = is_over
        if hasattr(gc, "freeze"):
            gc.freeze()
        if stop_reason:
            raise session.Interrupted(stop_reason)
        if self.pending and 0 < self.maxfail <= session.testsfailed:
            session.shouldfail = f"stopping after {session.testsfailed} failures"
            raise session.Failed(session.shouldfail)

    def list_tests(self, session: Any, nodes: Nodes) -> None:
        config, items = self.config, session.items
        tests: List[Dict[str, Any]] = []
        names = [passed.masked_name(item.nodeid).encode("utf-8", "replace").decode() for item in items]
        uses, numbers = collections.Counter(names), dict.fromkeys(names, 1)
        for item, plain, group in zip(items, names, groups.assign(config, items, self.job["worker_count"])):
            name = plain
            while name in self.pending or (name != plain and name in uses):
                numbers[plain] += 1
                name = f"{plain} #{numbers[plain]}"
            self.pending[name] = len(tests), item
            is_masked = passed.masked_name(item.nodeid) != item.nodeid
            is_clear = uses[plain] == 1 and is_named_by_value(item) and not is_masked
            identity = "" if is_clear else " ".join(self.identities.keys(item))
            tests.append({"name": name, "place": place_of(item), "identity": identity, "group": group})
        if not self.job["is_detached"]:
            self.make_overflow_folder()
        has_basetemp = config.option.basetemp and hasattr(config, "_tmp_path_factory")
        basetemp = str(config._tmp_path_factory.getbasetemp()) if has_basetemp else None
        has_junit = hasattr(config.option, "xmlpath")
        run: Dict[str, Any] = {"id": self.id, "overflow": self.overflow}
        run.update(basetemp=basetemp, environment=self.inherited)
        start = artifacts.start_folder(config)
        run.update(conftests=sorted(relative(file, start) for file in lifetime.conftest_files(config)))
        has_session_setup = lifetime.has_session_setup(session)
        for fixture in lifetime.output_cleaners(session):
            fixture.func(config)
        # Without `collects_all`, a worker of an earlier release collects only the files of its batch.
        run.update(collects_all=True, has_cleaned=True)
        listed = {
            "tests": tests,
            "run": encode({**run, **nodes.inputs()}),
            "max_failures": self.maxfail,
            "covers": self.covers,
            "junit": self.junit,
            "writes_junit": bool(has_junit and config.option.xmlpath),
            "suite": config.getini("junit_suite_name") if has_junit else "",
            "class_prefix": getattr(config.option, "junitprefix", None),
            "has_session_setup": has_session_setup,
            "is_serial": self.is_serial,
            "outputs": artifacts.outputs(config),
            "settings_files": settings_files(config),
            "saved_examples": saved_examples(config),
            "declared_skips": [name for name, (_, item) in self.pending.items() if skips.is_declared(item)],
            "misses_unused_snapshots": misses_unused_snapshots(config, items),
        }
        self.reads.end_collection()
        self.reads.report_new(self.journal)
        self.journal.write(listed=listed)

    def make_overflow_folder(self) -> None:
        """For records beyond a result's limit. It is in pytest's cache, which workers that share the project see."""
        try:
            self.overflow = str(self.config.cache.mkdir(f"holdfast-{self.id}"))
            self.config.add_cleanup(lambda: shutil.rmtree(self.overflow, ignore_errors=True))
        except (AttributeError, OSError):
            self.overflow = self.job["folder"]

    def take(self, nodes: Nodes, recording: List[str], verdicts: List[Any], is_rerun: bool) -> None:
        # A rerun counts only if it passes.
        verdicts = [verdict for verdict in verdicts if not is_rerun or verdict["outcome"] == "passed"]
        if is_rerun and not verdicts:
            return
        node, output, recorded, stays = None, None, {}, False
        for kind, content in records(recording, self.overflow):
            if kind == "worker":
                node = nodes.get(content["id"])
                node.workerinfo.update(content)
            elif kind == "test":
                recorded[content[0]] = content[1:]
            elif kind == "workeroutput":
                output = content
            elif kind == "stays":
                stays = True
            elif kind == "junit":
                self.additions.take(*content)
            elif kind == "late_warning":
                self.late_warnings.add(content)
            elif kind == "lost":
                self.journal.write(lost=content)
            else:
                artifacts.restore(self.config, kind, content)
        if stays:
            self.unended.add(node)
        elif verdicts or output is not None:
            self.unended.discard(node)
            self.has_gaps |= output is None
            if node:
                node.outputs.append(output)
        for verdict in verdicts:
            if verdict["outcome"] in ("failed", "error"):
                self.held.setdefault(verdict["test"], (verdict, recorded.get(verdict["test"]), node))
            elif verdict["test"] in self.pending:
                self.replay(verdict, recorded.get(verdict["test"]), node)

    def replay(self, verdict: Dict[str, Any], recorded: Any, node: Optional[Node]) -> None:
        position, item = self.pending.pop(verdict["test"])
        hook, address = self.config.hook, reports.address(item)
        of_item = {**address, "keywords": list(item.keywords), "item_index": position, "testrun_uid": self.run_uid}
        if node:
            of_item.update(node=node, worker_id=node.gateway.id)
        packed, warnings = recorded or ((), ())
        replayed = [reports.unpack(self.config, short, of_item) for short in packed]
        replayed = replayed or reports.from_verdict(verdict, of_item)
        self.additions.add_attributes(verdict["test"], replayed[0])
        hook.pytest_runtest_logstart(**address)
        for report in replayed:
            hook.pytest_runtest_logreport(report=report)
        hook.pytest_runtest_logfinish(**address)
        for warning in warnings if hasattr(hook, "pytest_warning_recorded") else ():
            about = {"when": "runtest", "nodeid": address["nodeid"], "location": None}
            message = reports.unpack_warning(*warning)
            hook.pytest_warning_recorded.call_historic(kwargs={"warning_message": message, **about})
        self.journal_details(verdict, replayed[-1])

    def journal_details(self, verdict: Dict[str, Any], report: Any) -> None:
        """What pytest's own JUnit file has of a test, for the one that Holdfast writes."""
        details: Dict[str, Any] = {"properties": [[str(name), str(value)] for name, value in report.user_properties]}
        if hasattr(self.config.option, "xmlpath") and reports.are_serializable(self.config):
            ini, (file, line, _) = self.config.getini, report.location
            if ini("junit_family") != "xunit2":
                details.update(file=file, line="" if line is None else str(line))
            # The text of a failure has the output already.
            wanted = "no" if "output" in verdict else ini("junit_logging")
            if wanted != "no" and not ini("junit_log_passing_tests"):
                wanted = "no"
            log = report.caplog if wanted in ("log", "all") else ""
            details["out"] = log + (report.capstdout if wanted in ("system-out", "out-err", "all") else "")
            details["err"] = report.capstderr if wanted in ("system-err", "out-err", "all") else ""
        if any(details.values()):
            self.journal.write(details=[verdict["test"], details])

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: Any) -> Any:
        options = self.config.option
        # The rerun that cleared a crash has repeated its process, and a green run must not skip a check.
        minds_gaps = session.testsfailed or getattr(options, "update_snapshots", False)
        if self.pending or (self.has_gaps and minds_gaps) or self.unended or not self.has_ended:
            # syrupy would take the snapshots of unreported tests for unused, and delete them.
            override(options, disable_unused_snapshots=True, warn_unused_snapshots=True, update_snapshots=False)
        if not self.has_ended:
            # A report of half a run would look green.
            override(junit.writer(self.config), logfile=os.devnull)
        outcome = yield
        self.journal.write(replayed=self.has_ended and not outcome.excinfo)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_unconfigure(self) -> Any:
        own = lifetime.forgive_worker_warning((yield))
        for warning in sorted(filter(None, {own, *self.late_warnings})):
            print(f"as with xdist, this warning at the end of pytest is no error: {warning}", file=sys.stderr)
