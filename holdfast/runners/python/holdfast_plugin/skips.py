"""Finds out why a test is skipped, so that Holdfast can tell whether it would run on the client."""

import linecache
import os
import re
import traceback
from typing import Any, Dict, List

from _pytest import skipping

# A guard's condition is within this many lines above its call of `skip`.
GUARD_LINES = 6
MAX_CONTEXT = 2000
MAX_CHAIN = 6


def is_declared(item: Any) -> bool:
    """Whether a mark or a decorator of unittest skips the test on this machine."""
    try:
        holders = getattr(item, "cls", None), getattr(item, "function", None)
        if any(getattr(holder, "__unittest_skip__", False) for holder in holders):
            return True
        if hasattr(skipping, "evaluate_skip_marks"):
            return skipping.evaluate_skip_marks(item) is not None
        marks = [*item.iter_markers("skip"), *item.iter_markers("skipif")]
        return any(mark.name == "skip" or any(condition is True for condition in mark.args) for mark in marks)
    except BaseException:
        # pytest reports a condition that can't be evaluated when the test runs.
        return False


def guard_source(error: BaseException) -> str:
    """The lines that lead up to the call of `skip`."""
    lines: List[str] = []
    entry = error.__traceback__
    while entry:
        frame, last = entry.tb_frame, entry.tb_lineno
        if f"{frame.f_globals.get('__name__')}".partition(".")[0] not in ("_pytest", "pluggy", "unittest"):
            first = max(frame.f_code.co_firstlineno, last - GUARD_LINES)
            lines = [linecache.getline(frame.f_code.co_filename, number) for number in range(first, last + 1)]
        entry = entry.tb_next
    return "".join(lines)


def with_contexts(error: Any) -> List[BaseException]:
    """The error, and those during whose handling it was raised. pytest raises a skip of its own for one of unittest."""
    chain: List[BaseException] = []
    while error is not None and len(chain) < MAX_CHAIN:
        chain.append(error)
        error = error.__context__
    return chain


def last_words(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(type(error), error))[:MAX_CONTEXT]


def clues(item: Any, report: Any, error: Any) -> Dict[str, Any]:
    """What the guard that has raised `error` may have missed."""
    chain = with_contexts(error)
    skips = [each for each in chain if type(each).__name__ in ("Skipped", "SkipTest")]
    caught = [each for each in chain if each not in skips and not isinstance(each, ImportError)]

    source = "".join(map(guard_source, skips))
    programs = re.findall(r"""(?:which|find_executable|run|call|output|Popen)\(\s*\[?["']([\w.+-]+)""", source)
    missing = [each.filename for each in caught if isinstance(each, FileNotFoundError)]
    programs += [os.path.basename(file) for file in missing if isinstance(file, str)]
    return {
        "is_expected_failure": hasattr(report, "wasxfail"),
        "is_declared": is_declared(item),
        "programs": programs,
        "has_caught": bool(caught),
        "context": " ".join([source, *map(last_words, caught)]),
    }
