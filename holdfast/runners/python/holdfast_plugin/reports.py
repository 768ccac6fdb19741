"""pytest's reports of one test: the verdict that they add up to, and their short form in a recording."""

import sys
import warnings
from math import isfinite
from typing import Any, Dict, List, Optional, Set

from _pytest.reports import TestReport

from .wire import MAX_MESSAGE, MAX_OUTPUT, last_line, shorten

# A recording leaves out these values, and what the controller knows from its own item.
USUAL: Dict[str, Any] = {
    "$report_type": "TestReport",
    "outcome": "passed",
    "longrepr": None,
    "sections": [],
    "user_properties": [],
}
OF_THE_ITEM = ("nodeid", "location", "keywords")


def is_subtest(report: Any) -> bool:
    return hasattr(report, "context") and type(report).__name__.lower() == "subtestreport"


def verdict(reports: List[Any]) -> Optional[Dict[str, Any]]:
    """How the last attempt ended, or None if the test did not run."""
    seconds = sum(report.duration for report in reports if not is_subtest(report))
    attempt = reports[max((at + 1 for at, report in enumerate(reports) if report.outcome == "rerun"), default=0) :]
    failed = [report for report in attempt if report.failed and not hasattr(report, "wasxfail")]
    decisive = [report for report in attempt if not is_subtest(report) and (report.skipped or report.when == "call")]
    result: Dict[str, Any] = {"seconds": round(seconds, 6) if isfinite(seconds) else 0, "outcome": "passed"}
    if failed:
        crash = getattr(failed[0].longrepr, "reprcrash", None)
        texts = [(f"{each.head_line}\n" if is_subtest(each) else "") + str(each.longrepr or "") for each in failed]
        sections = dict.fromkeys(tuple(section) for report in failed + attempt[-1:] for section in report.sections)
        texts += [f"---- {title} ----\n{content}" for title, content in sections]
        result["outcome"] = "error" if failed[0].when in ("setup", "teardown") else "failed"
        result["message"] = (crash.message if crash else last_line(texts[0]))[:MAX_MESSAGE]
        result["output"] = shorten("\n".join(texts), MAX_OUTPUT)
    elif not decisive:
        return None
    elif not decisive[0].passed:
        result.update(outcome="skipped", message=skip_reason(decisive[0])[:MAX_MESSAGE])
    return result


def skip_reason(report: Any) -> str:
    if hasattr(report, "wasxfail"):
        return "expected failure" + (f": {report.wasxfail}".replace("reason: ", "", 1) if report.wasxfail else "")
    return str(report.longrepr[2]) if isinstance(report.longrepr, tuple) else last_line(str(report.longrepr))


def are_serializable(config: Any) -> bool:
    """Before pytest 4.4 they are not, and the controller makes its reports from the verdicts."""
    return hasattr(config.hook, "pytest_report_to_serializable")


def pack(config: Any, report: Any, known_keywords: Set[str]) -> Dict[str, Any]:
    fields = config.hook.pytest_report_to_serializable(config=config, report=report)
    short = {
        name: round(value, 6) if name in ("start", "stop", "duration") else value
        for name, value in fields.items()
        if name not in OF_THE_ITEM and (name not in USUAL or value != USUAL[name])
    }
    if not known_keywords.issuperset(report.keywords):
        short["keywords"] = list(report.keywords)
    return short


def address(item: Any) -> Dict[str, Any]:
    """Node id and location, with line feeds escaped so that a name can't forge a line of the output."""
    path, line, name = item.location
    nodeid, path, name = (text.replace("\n", "\\n") for text in (item.nodeid, path, name))
    return {"nodeid": nodeid, "location": (path, line, name)}


def unpack(config: Any, short: Dict[str, Any], of_item: Dict[str, Any]) -> Any:
    fields = {**USUAL, **of_item, **short}
    fields["keywords"] = dict.fromkeys(fields["keywords"], 1)
    if "_report_type" in fields:
        del fields["$report_type"]
    report = config.hook.pytest_report_from_serializable(config=config, data=fields)
    if is_subtest(report):
        # pytest would show the repr of each value's repr.
        object.__setattr__(report.context, "kwargs", short["_subtest.context"]["kwargs"])
    return report


def from_verdict(result: Dict[str, Any], of_item: Dict[str, Any]) -> List[Any]:
    """Reports for a test without a recording: it crashed, could not run, or ran on an older worker."""
    message, (path, line, _) = result.get("message", ""), of_item["location"]
    outcome = "failed" if result["outcome"] == "error" else result["outcome"]
    texts = {"failed": f"{message}\n{result.get('output', '')}".strip(), "skipped": (path, (line or 0) + 1, message)}
    call = {"when": "call", "outcome": outcome, "longrepr": texts.get(outcome), "duration": result["seconds"]}
    usual = {**of_item, "keywords": dict.fromkeys(of_item["keywords"], 1), "outcome": "passed", "longrepr": None}
    return [TestReport(**{**usual, **phase}) for phase in ({"when": "setup"}, call, {"when": "teardown"})]


def pack_warning(warning: warnings.WarningMessage) -> List[Any]:
    category = warning.category
    return [str(warning.message), category.__module__, category.__name__, warning.filename, warning.lineno]


def unpack_warning(text: str, module: str, name: str, file: str, line: int) -> warnings.WarningMessage:
    category = getattr(sys.modules.get(module), name, None)
    if not (isinstance(category, type) and issubclass(category, Warning)):
        category = type(name, (Warning,), {"__module__": module})
    return warnings.WarningMessage((category if module == "builtins" else Warning)(text), category, file, line)
