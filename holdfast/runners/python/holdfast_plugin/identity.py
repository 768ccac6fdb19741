"""Finds a listed test in another process, where its name may stand for another parameter.

`test[file0]` is whatever came first in a set or a directory. So the variants of one function, a family, are sorted by
their values, and a test is known by its place in that order together with a digest of the whole family. Values such as
`datetime.now()` differ in every process, so there are three digests, from strict to lenient: of everything, of the
texts alone, and of the project's files alone. The first that two processes share pairs their tests one to one.
"""

import collections
import contextlib
import functools
import hashlib
import itertools
import os
import re
import types
from typing import Any, Counter, Dict, Iterator, List, Tuple

import pytest

from .artifacts import start_folder

NUMBER, TEXT, FILE = range(3)
MAX_PARTS = 500
MAX_OBJECT_DEPTH = 2
PLAIN = (str, int, float, bool, type(None))
# Other objects are never asked for their repr, which may query a database.
SAFE_REPR = ("builtins", "datetime", "decimal", "numpy", "operator", "re", "zoneinfo")


def without_addresses(text: str) -> str:
    return re.sub("0x[0-9a-f]{6,}", "0x", text) if "0x" in text else text


def digest(*parts: object) -> str:
    return hashlib.blake2b(ascii(parts).encode(), digest_size=6).hexdigest()


def attributes(value: Any) -> Iterator[Any]:
    """The values that an object holds, read without running its code."""
    with contextlib.suppress(AttributeError):
        yield from list(object.__getattribute__(value, "__dict__").values())
    for kind in type(value).__mro__:
        for slot in vars(kind).values():
            if isinstance(slot, types.MemberDescriptorType):
                with contextlib.suppress(AttributeError):
                    yield slot.__get__(value)


def describe(value: Any, root: str) -> Iterator[Tuple[int, object]]:
    """The first parts of a value, breadth first, each with the most lenient digest that it belongs to."""
    queue = [(value, 0)]
    for part, depth in queue:
        kind = type(part)
        inner: Any = ()
        if kind is str or issubclass(kind, os.PathLike):
            text = os.fsdecode(part)
            could_be_file = depth < MAX_OBJECT_DEPTH and (text is not part or "." in text or "/" in text)
            is_file = could_be_file and os.path.exists(text) and os.path.abspath(text).startswith(root)
            yield FILE if is_file else TEXT, text
        elif kind is int:
            yield NUMBER, hex(part)
        elif issubclass(kind, dict):
            inner = itertools.chain.from_iterable(dict.items(part))
        elif issubclass(kind, tuple) or kind in (list, set, frozenset):
            inner = part
        elif issubclass(kind, type):
            yield TEXT, type.__repr__(part)
        elif kind is types.FunctionType:
            yield TEXT, (part.__module__, part.__qualname__, part.__code__.co_firstlineno)
            inner, depth = [part.__defaults__, *(cell.cell_contents for cell in part.__closure__ or ())], depth + 1
        elif kind.__module__ in SAFE_REPR and kind is not types.MethodType:
            yield TEXT if kind is bytes else NUMBER, without_addresses(repr(part))
        else:
            yield TEXT, kind.__qualname__
            inner, depth = attributes(part), depth + 1
        if depth <= MAX_OBJECT_DEPTH:
            queue.extend((each, depth) for each in itertools.islice(inner, MAX_PARTS - len(queue)))


def parameters(item: Any) -> Dict[str, Any]:
    return item.callspec.params if hasattr(item, "callspec") else {}


def variant(item: Any) -> str:
    return item.callspec.id if hasattr(item, "callspec") else ""


def is_named_by_value(item: Any) -> bool:
    values = parameters(item).values()
    if not all(type(value) in PLAIN and not (type(value) is int and value.bit_length() > 999) for value in values):
        return False
    return sorted("-".join(map(str, values)).split("-")) == sorted(variant(item).split("-"))


def function_name(item: Any) -> str:
    return str(getattr(item, "originalname", None) or item.name)


@functools.lru_cache(maxsize=None)
def relative(path: object, start: object) -> str:
    return os.path.relpath(str(path), str(start)).encode("utf-8", "replace").decode()


@functools.lru_cache(maxsize=None)
def tag(function: str) -> str:
    """Begins an identity, so that a batch inspects only the families that it needs."""
    return digest(function)[:4]


def place_of(item: Any) -> str:
    return relative(getattr(item, "path", None) or item.fspath, start_folder(item.config))


def name_in_file(nodeid: str) -> str:
    """Outside of the root directory, the first part of a node id depends on pytest's arguments."""
    return without_addresses(nodeid.split("::", 1)[-1].encode("utf-8", "replace").decode())


class Identities:
    """A plugin that sees each family whole, before anything is deselected."""

    def __init__(self, config: Any) -> None:
        self.root = os.path.join(getattr(config, "rootpath", None) or config.rootdir, "")
        # All by `id`: items of one name may compare equal, and values need not be hashable.
        self.families: Dict[int, List[Any]] = {}
        self.known: Dict[int, List[str]] = {}
        self.values: Dict[int, List[str]] = {}

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_make_collect_report(self) -> Any:
        outcome = yield
        families = collections.defaultdict(list)
        for node in () if outcome.excinfo else outcome.get_result().result:
            if isinstance(node, pytest.Item):
                families[function_name(node)].append(node)
                self.families[id(node)] = families[function_name(node)]

    def keys(self, item: Any) -> List[str]:
        """What to look for in another process, best first."""
        if id(item) not in self.known:
            self.identify(self.families.get(id(item), [item]))
        return self.known[id(item)]

    def identify(self, family: List[Any]) -> None:
        first = family[0]
        function = place_of(first), first.parent.nodeid.partition("::")[2], function_name(first)
        names = [without_addresses(variant(item)) for item in family]
        values = [[self.digests(value) for _, value in sorted(parameters(item).items())] for item in family]
        for level in NUMBER, TEXT, FILE:
            own = [[digests[level] for digests in each] for each in values]
            prefix = f"{tag(function_name(first))}-" if level == NUMBER else ""
            whole = digest(function, level, sorted(own), sorted(names))
            for rank, (_, _, at) in enumerate(sorted(zip(own, names, itertools.count()))):
                self.known.setdefault(id(family[at]), []).append(prefix + digest(whole, rank))
        # If the families differ, a test with the same name and the same values is still the same test.
        seen: Counter[str] = collections.Counter()
        for item, name, each in zip(family, names, values):
            exact = digest(function, name, each)
            seen[exact] += 1
            self.known[id(item)].append(digest(exact, seen[exact]))

    def digests(self, value: Any) -> List[str]:
        if id(value) not in self.values:
            parts: List[Tuple[int, object]] = []
            # An object that can't be inspected is known by what was read up to there.
            with contextlib.suppress(Exception):
                parts.extend(describe(value, self.root))
            levels = NUMBER, TEXT, FILE
            self.values[id(value)] = [digest([part for own, part in parts if own >= level]) for level in levels]
        return self.values[id(value)]

    def find(self, wanted: List[Dict[str, Any]], items: List[Any]) -> Iterator[List[Any]]:
        """The items of each wanted test: one, or none if it is gone. An older client lists namesakes as one test."""
        places = {test["place"] for test in wanted}
        need_keys = {test["identity"].partition("-")[0] for test in wanted if test["identity"]}
        exact, alike = collections.defaultdict(list), collections.defaultdict(list)
        by_key: Dict[str, Any] = {}
        for item in items:
            place = place_of(item)
            if place not in places:
                continue
            exact[place, item.nodeid].append(item)
            alike[place, name_in_file(item.nodeid)].append(item)
            for key in self.keys(item) if tag(function_name(item)) in need_keys else ():
                by_key.setdefault(key, item)
        for test in wanted:
            if test["identity"]:
                yield [by_key[key] for key in test["identity"].split() if key in by_key][:1]
            else:
                similar = alike[test["place"], name_in_file(test["name"])]
                yield exact[test["place"], test["name"]] or (similar if len(similar) == 1 else [])
