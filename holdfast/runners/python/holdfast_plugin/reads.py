"""Notices which environment variables a suite asks for, so that the client can name those that it has not passed.

Only names are recorded. `os.environ` encodes every key that it is given, so the watch wraps that step. Unlike a wrapper
of `__getitem__`, it then appears in no traceback.
"""

import contextlib
import os
import sys
from resource import RUSAGE_CHILDREN, getrusage
from typing import Any, Dict, Iterator, Optional, Set

from .wire import Journal

MAX_NAMES = 2000
MAX_NAME_CHARS = 100
# The modules through which a lookup passes on its way from the code that asks.
FORWARDERS = ("os", "collections.abc", "_collections_abc", "holdfast_plugin.sharing")
# What these packages read concerns their own output, or is only saved to be restored.
TOOLS = ("_pytest", "pluggy", "holdfast_plugin", "coverage", "pytest_cov", "xdist", "execnet")
STANDARD_LIBRARY = (os.path.dirname(contextlib.__file__), "<frozen")
# The watch runs inside the tests, which may have mocked a builtin.
length = len


def asker(frame: Any) -> Any:
    while frame.f_back and frame.f_globals.get("__name__") in FORWARDERS:
        frame = frame.f_back
    return frame


def is_tool(frame: Any) -> bool:
    return f"{frame.f_globals.get('__name__')}".partition(".")[0] in TOOLS


def page_faults_of_children() -> int:
    """Grows whenever a child process ends."""
    return getrusage(RUSAGE_CHILDREN).ru_minflt


def settings_fields(settings: Any) -> Iterator[str]:
    """The variables behind the subclasses of pydantic's `BaseSettings`, which looks them up in a copy."""
    for model in settings.__subclasses__():
        for name, field in model.model_fields.items():
            alias = field.validation_alias
            yield (alias if isinstance(alias, str) else model.model_config.get("env_prefix", "") + name).upper()
        yield from settings_fields(model)


class Reads:
    def __init__(self) -> None:
        self.names: Set[str] = set()
        self.reported: Set[str] = set()
        # What the suite has set itself does not depend on the developer's shell.
        self.assigned: Set[str] = set()
        # The very objects that the last iteration yielded. Looking one of them up is a part of making a copy.
        self.iterated: Dict[Any, Any] = {}
        # Whether variables may have been read where the watch can't see it: in a copy, or in another process.
        self.is_incomplete = False
        self.children_before: Optional[int] = None
        for environment in os.environ, os.environb:
            self.watch(environment)

    def watch(self, environment: Any) -> None:
        encode, decode, caller = environment.encodekey, environment.decodekey, sys._getframe

        def encodekey(key: Any) -> Any:
            encoded = encode(key)
            self.note(encoded.decode("latin-1"), caller(1), self.iterated.get(encoded) is key)
            return encoded

        def decodekey(encoded: Any) -> Any:
            key = self.iterated[encoded] = decode(encoded)
            frame = asker(caller(1))
            file = frame.f_code.co_filename
            self.is_incomplete |= not ("-packages/" in file or file.startswith(STANDARD_LIBRARY) or is_tool(frame))
            return key

        environment.encodekey, environment.decodekey = encodekey, decodekey

    def note(self, name: str, frame: Any, is_from_iteration: bool) -> None:
        operation = frame.f_code.co_name
        if operation == "__setitem__":
            self.assigned.add(name)
        elif operation == "__delitem__":
            self.assigned.discard(name)
        elif not (is_from_iteration or name in self.names or name in self.assigned or is_tool(asker(frame))):
            if length(name) <= MAX_NAME_CHARS and length(self.names) < MAX_NAMES:
                self.names.add(name)

    def end_collection(self) -> None:
        """Libraries start programs when they are imported, so only the children from here on count."""
        self.children_before = page_faults_of_children()
        with contextlib.suppress(KeyError, AttributeError, TypeError):
            self.names |= set(settings_fields(sys.modules["pydantic_settings"].BaseSettings)) - self.assigned

    def report_new(self, journal: Journal) -> None:
        if self.children_before is not None and page_faults_of_children() > self.children_before:
            self.children_before, self.is_incomplete = None, True
        if self.is_incomplete or len(self.names) > len(self.reported):
            new = self.names - self.reported
            journal.write(read={"names": sorted(new), "is_incomplete": self.is_incomplete})
            self.reported |= new
            self.is_incomplete = False
