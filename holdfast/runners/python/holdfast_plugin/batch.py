"""A batch: runs chosen tests as an xdist worker would, journals each verdict and records the reports.

A process that stays runs one batch after another, and keeps its session fixtures in between.
If the run is detached, nothing is recorded. If an older client started it, there is no `workerinput` either.
"""

import json
import os
import sys
from pathlib import Path
from typing import Any, Dict, List, Optional

import pytest

from . import artifacts, junit, lifetime, passed, reports, skips
from .artifacts import override
from .fixtures import SharedFixtures
from .identity import Identities
from .interruption import Interruption
from .reads import Reads
from .wire import MAX_MESSAGE, Journal, Recording, decode, last_line

GONE = (
    "pytest does not find it on the worker with the name and parameters that it was listed with; "
    "they must be the same in each start and on each machine"
)
ABSENT = "is not on the worker: it is ignored or excluded, or the worker tests a checkout that lacks it"


class RunningTest:
    def __init__(self, item: Any, wanted: Dict[str, Any], position: int) -> None:
        self.item = item
        self.name: str = wanted["name"]
        # A rerun brings the rest of its group along, whose verdicts are known already.
        self.is_asked: bool = wanted["is_asked"]
        self.position = position
        self.keywords = set(item.keywords)
        self.reports: List[Any] = []
        self.warnings: List[Any] = []


class Batch:
    def __init__(self, job: Dict[str, Any]) -> None:
        self.config: Any = None
        self.collected: List[Any] = []
        # The tests of the current batch.
        self.items: List[Any] = []
        self.stays = False
        self.start = lifetime.Start() if job.get("stays", True) else None
        self.junit: Optional[junit.Collector] = None
        self.uncollected: List[str] = []
        self.by_item: Dict[int, RunningTest] = {}
        self.by_nodeid: Dict[str, RunningTest] = {}
        self.current: Optional[RunningTest] = None
        # For each position, the last position of any group that has begun by then.
        self.group_ends: List[int] = []
        self.files: Optional[artifacts.BatchFiles] = None
        self.has_wide_fixtures = False
        passed.capture_output_in(job["folder"])
        self.reads = Reads()
        self.shared_fixtures = SharedFixtures()
        self.open(job)

    def open(self, job: Dict[str, Any]) -> None:
        self.journal = Journal(job["folder"])
        self.interruption = Interruption(self.journal)
        self.run = decode(job["run"]) if job.get("run") else {}
        self.workerinput: Dict[str, Any] = {}
        if self.run:
            own = self.run["own_inputs"][job["worker_number"] % len(self.run["own_inputs"])]
            self.workerinput = {**self.run["common_input"], **own, "workerid": f"gw{job['worker_number']}"}
            os.environ.update(self.run["environment"])
            os.environ["PYTEST_XDIST_WORKER"] = self.workerinput["workerid"]
            os.environ["PYTEST_XDIST_WORKER_COUNT"] = str(self.workerinput["workercount"])
            os.environ["PYTEST_XDIST_TESTRUNUID"] = self.workerinput["testrunuid"]
        self.begin(job)

    def begin(self, job: Dict[str, Any]) -> None:
        self.job = job
        os.environ.update(job.get("variables", {}))
        overflow = self.run.get("overflow")
        self.recording = Recording(self.journal, job["recording_bytes"], overflow) if overflow else None
        if self.recording:
            about = {"sysplatform": sys.platform, "version_info": sys.version_info, "executable": sys.executable}
            self.recording.add("worker", {"id": self.workerinput["workerid"], **about})

    @pytest.hookimpl(hookwrapper=True)
    def pytest_load_initial_conftests(self, early_config: Any) -> Any:
        """pytest-cov starts here. It measures as in a serial run, into a file of this batch."""
        self.config, options = early_config, early_config.known_args_namespace
        artifacts.without_xdist(options)
        if getattr(options, "cov_source", None):
            override(options, cov_report={"": None}, cov_fail_under=0)
            folder = Path(self.job["folder"])
            is_for_user = not self.recording and "tests" in self.job
            data = Path.cwd() / f".coverage.{folder.name}" if is_for_user else folder / "coverage"
            os.environ["COVERAGE_FILE"] = str(data)
        with artifacts.hidden_from_coverage(options):
            yield
        override(early_config.pluginmanager.get_plugin("_cov"), _is_worker=lambda session: False)
        artifacts.expect_partial_coverage(early_config)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config: Any) -> Any:
        options = config.option
        artifacts.without_xdist(options)
        # The controller selects the tests, reports what can't be collected, and writes the reports of the run.
        override(options, lf=False, failedfirst=False, newfirst=False, cacheclear=False, usepdb=False)
        override(options, stepwise=False, stepwise_skip=False, stepwise_reset=False, continue_on_collection_errors=True)
        self.has_junit = bool(getattr(options, "xmlpath", None))
        override(options, xmlpath=None, basetemp=None, durations=None, pastebin=None, clean_alluredir=False)
        override(options, log_file_mode="a")
        self.maxfail, options.maxfail = options.maxfail, 0
        # Like an xdist worker, a batch collects the whole suite, because a test may rely on what another file imports.
        if not options.pyargs:
            # One path that is missing would keep pytest from running any test.
            config.args = [path for path in config.args if self.exists(str(path).partition("::")[0])]
        self.identities = Identities(config)
        config.pluginmanager.register(self.identities)
        self.become_worker()
        yield

    def become_worker(self) -> None:
        self.config.pluginmanager.register(self.interruption)
        self.interruption.listen(self.job["folder"])
        if self.run:
            self.config.workerinput, self.config.workeroutput = self.workerinput, {}
        if self.recording:
            override(self.config.option, max_warnings=sys.maxsize, no_summary=True)
            self.files = artifacts.BatchFiles(self.config, self.job["folder"])
        # pytest-rerunfailures would connect to a port on the controller's machine.
        reruns: Any = sys.modules.get("pytest_rerunfailures")
        override(reruns, ClientStatusDB=lambda *address: reruns.StatusDB())

    @pytest.hookimpl(hookwrapper=True)
    def pytest_sessionstart(self, session: Any) -> Any:
        self.session = session
        self.use_temporary_folder()
        for name in "lfplugin", "nfplugin":
            if self.config.pluginmanager.has_plugin(name):
                self.config.pluginmanager.unregister(name=name)
        yield

    def use_temporary_folder(self) -> None:
        if self.run and hasattr(self.config, "_tmp_path_factory"):
            own = artifacts.temporary_folder(self.run["basetemp"], self.run["id"], self.workerinput["workerid"])
            self.config._tmp_path_factory._basetemp = own

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            self.uncollected.append(f"{report.nodeid} can't be collected here: {last_line(str(report.longrepr))}")
        elif report.skipped:
            self.uncollected.append(f"{report.nodeid} is skipped on the worker: {reports.skip_reason(report)}")

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: List[Any]) -> Any:
        # A plugin that selects by position would drop other tests here than it did in the listing.
        self.collected = list(items)
        yield

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_finish(self) -> Any:
        if self.start:
            self.start.finish()
        if "tests" in self.job:
            self.prepare_tests()
        yield

    def prepare_tests(self) -> None:
        self.reads.end_collection()
        self.collected = list({id(item): item for item in self.session.items + self.collected}.values())
        self.shared_fixtures.suite = self.collected
        self.config.pluginmanager.register(self.shared_fixtures)
        self.junit = junit.Collector.install(self.config, self.has_junit) if self.recording else None
        for fixture in lifetime.output_cleaners(self.session) if self.run.get("has_cleaned") else ():
            fixture.func = lambda **_: None
        # A process that stays shows plugins the whole suite, as an xdist worker does.
        self.stays = self.job["stays"] and not lifetime.has_own_loop(self.config)
        if not self.stays:
            self.items = self.session.items
            self.choose()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: Any) -> Optional[bool]:
        if not self.stays:
            return None
        lifetime.wait_for_other_starts()
        while self.job["tests"]:
            self.choose()
            for following, item in enumerate(self.items, 1):
                nextitem = self.items[following] if following < len(self.items) else lifetime.later_test(item)
                self.config.hook.pytest_runtest_protocol(item=item, nextitem=nextitem)
                if session.shouldfail:
                    raise session.Failed(session.shouldfail)
                if session.shouldstop:
                    raise session.Interrupted(session.shouldstop)
            self.pause()
        # The batches have reported their failures, so the exit code tells only of what happens from here on.
        failure = lifetime.tear_down(session)
        self.journal.write(fixtures=self.shared_fixtures.settle(None, None))
        session.testscollected, session.testsfailed = len(self.collected) or 1, int(bool(failure))
        if failure:
            self.journal.write(trouble=f"the teardown of a session fixture failed: {last_line(failure)}")
            print(failure, file=sys.stderr)
        return True

    def pause(self) -> None:
        """Tells the worker that the batch is done, and waits for the next job."""
        self.interruption.raise_if_requested()
        if self.recording:
            self.recording.add("stays", None)
        folder = Path(self.job["folder"])
        with open(folder / "resume", "rb", buffering=0) as resume:
            (folder / "paused").write_bytes(b".")
            resume.read(1)
        self.begin(json.loads((folder / "job.json").read_bytes()))

    def exists(self, path: str) -> bool:
        return os.path.exists(os.path.join(artifacts.start_folder(self.config), path))

    def absent_file(self, place: str) -> Optional[str]:
        """The file of a test, or a conftest above it, that the client has and this worker lacks."""
        above = [file for file in self.run.get("conftests", ()) if Path(file).parent in Path(place).parents]
        return next((file for file in [*above, place] if not self.exists(file)), None)

    def choose(self) -> None:
        """Finds the tests of the batch, in the order of the listing."""
        items, wanted = self.items, self.job["tests"]
        items.clear()
        self.by_item, self.by_nodeid, self.group_ends = {}, {}, []
        groups = []
        absent = {place: self.absent_file(place) for place in {test["place"] for test in wanted}}
        for test, found in zip(wanted, self.identities.find(wanted, self.collected)):
            lacks = absent[test["place"]]
            # A plugin may make up tests that have no file.
            if lacks and not (found and lacks == test["place"]):
                self.journal.write(trouble=f"{lacks} {ABSENT}")
                continue
            if not found:
                file = test["name"].partition("::")[0]
                causes = (why for why in self.uncollected if file.startswith(why.partition(" ")[0].split("::")[0]))
                self.journal.write(trouble=next(causes, GONE))
            for item in found:
                if id(item) in self.by_item:
                    # It was listed twice, and an item runs only once in a process.
                    self.journal.write(deferred=True)
                    continue
                self.by_item[id(item)] = self.by_nodeid[item.nodeid] = RunningTest(item, test, len(items))
                items.append(item)
                groups.append(test["group"])
        last = {group: at for at, group in enumerate(groups) if group is not None}
        for at, group in enumerate(groups):
            self.group_ends.append(max([last.get(group, at), *self.group_ends[-1:]]))
        self.session.testscollected, self.session.testsfailed = len(items), 0
        self.config.option.maxfail = self.maxfail

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_protocol(self, item: Any) -> Any:
        test = self.current = self.by_item.get(id(item))
        if test:
            self.journal.write(began=test.name)
        outcome = yield
        self.current = None
        if test and not outcome.excinfo:
            self.finish(test)
            self.end_early_if_full(test.position + 1)

    @pytest.hookimpl(tryfirst=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> None:
        self.has_wide_fixtures |= fixturedef.scope != "function"

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: Any, nextitem: Any) -> None:
        """pytest blames the last test of a scope if other tests' fixtures fail to end. Alone, it would pass."""
        test, is_last = self.current, nextitem is None or item.parent not in nextitem.listchain()[-2:-1]
        if test and test.position and is_last and self.has_wide_fixtures:
            if not any(report.failed for report in test.reports):
                self.journal.write(ends_scope=test.name)

    def end_early_if_full(self, following: int) -> None:
        """pytest has kept fixtures for the following test, so that one still runs and tears them down."""
        items = self.items
        if self.recording and self.recording.is_filling_up() and following + 1 < len(items):
            if self.group_ends[following] == following and not self.job["is_repeat"]:
                del items[following + 1 :]
                self.journal.write(deferred=True)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: Any, call: Any) -> Any:
        raised = call.excinfo
        outcome = yield
        # The plugin for unittest may replace the exception, or only now add it.
        raised = raised or call.excinfo
        test = self.by_item.get(id(item))
        if test and not outcome.excinfo and outcome.get_result().skipped:
            clues = skips.clues(item, outcome.get_result(), raised and raised.value)
            self.journal.write(skipping={"test": test.name, **clues})

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: Any) -> None:
        test = self.by_nodeid.get(report.nodeid)
        if self.current and (test is None or self.items[self.current.position].nodeid == report.nodeid):
            test = self.current
        if test is None:
            return
        if report.outcome == "rerun":
            test.reports = [earlier for earlier in test.reports if not reports.is_subtest(earlier)]
        test.reports.append(report)
        # Plugins that run tests concurrently report them outside of their protocol.
        if test is not self.current and report.when == "teardown":
            self.finish(test)

    @pytest.hookimpl(optionalhook=True)
    def pytest_warning_recorded(self, warning_message: Any) -> None:
        # The controller has its own warnings from configuration and collection.
        if self.current:
            self.current.warnings.append(reports.pack_warning(warning_message))

    def finish(self, test: RunningTest) -> None:
        verdict = reports.verdict(test.reports)
        if self.recording and self.junit:
            self.junit.record_new(self.recording, test.name)
        if self.recording and verdict and test.is_asked and reports.are_serializable(self.config):
            packed = [reports.pack(self.config, report, test.keywords) for report in test.reports]
            self.recording.add("test", [test.name, packed, test.warnings])
        if self.recording and self.files:
            self.files.record_new(self.recording, test.is_asked)
        self.reads.report_new(self.journal)
        in_fixtures = self.shared_fixtures.settle(test.item, verdict)
        if in_fixtures:
            self.journal.write(fixtures=in_fixtures)
        self.journal.write(ended=verdict and {"test": test.name, **verdict})

    def pytest_keyboard_interrupt(self, excinfo: Any) -> None:
        is_exit = isinstance(excinfo.value, pytest.exit.Exception)
        reason = f"pytest.exit: {excinfo.value.msg}" if is_exit else excinfo.exconly()
        self.journal.write(exited=reason[:MAX_MESSAGE])

    def pytest_internalerror(self, excrepr: Any) -> None:
        self.journal.write(trouble=f"internal error of pytest: {last_line(str(excrepr))}")

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: Any, exitstatus: int) -> Any:
        self.interruption.stop_listening()
        error = sys.exc_info()[1]
        if isinstance(error, pytest.UsageError):
            self.journal.write(trouble="; ".join(map(str, error.args))[:MAX_MESSAGE])
        output = getattr(self.config, "workeroutput", {})
        output.update(exitstatus=int(exitstatus), shouldfail=session.shouldfail, shouldstop=session.shouldstop)
        outcome = yield
        if not outcome.excinfo:
            self.journal.write(finished=int(session.exitstatus))
        if self.recording and self.junit:
            self.junit.record_new(self.recording, "")
        if self.recording and self.files:
            self.files.record_new(self.recording)
            self.recording.add("workeroutput", output)
            coverage = Path(self.job["folder"], "coverage")
            if coverage.exists():
                self.recording.add("coverage", coverage.read_bytes())

    @pytest.hookimpl(hookwrapper=True)
    def pytest_unconfigure(self) -> Any:
        if self.junit:
            self.junit.uninstall()
        warning = lifetime.forgive_worker_warning((yield))
        if warning and self.recording:
            self.recording.add("late_warning", warning)
