"""What the plugin writes: a journal for Holdfast, and within it a batch's recording for the controller.

A recording is one zlib stream of JSON records, flushed after each, so that a crash loses none that was complete.
It holds only data: nothing that a worker sends is unpickled or imported.
"""

import base64
import contextlib
import os
import zlib
from json import JSONEncoder, loads
from typing import Any, Dict, Iterator, List, Tuple, Union

from . import passed

MAX_MESSAGE = 1000
MAX_OUTPUT = 64 * 1024
MAX_RECORD_BYTES = 256 * 1024 * 1024
TAG = "$holdfast"
CONTAINERS = {"tuple": tuple, "set": set, "frozenset": frozenset, "dict": dict}
as_json = JSONEncoder(ensure_ascii=False).encode
as_ascii_json = JSONEncoder(separators=(",", ":")).encode


class Journal:
    """One JSON line for each event, written as it happens."""

    def __init__(self, folder: str) -> None:
        fd = os.open(os.path.join(folder, "report.jsonl"), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        self.file = open(fd, "wb", buffering=0, closefd=False)
        self.is_closed = False

    def write(self, **event: Any) -> None:
        if self.is_closed:
            return
        # A lone surrogate, from output that is not UTF-8, must not cost the verdict.
        self.file.write((as_json(event) + "\n").encode("utf-8", "replace"))


def shorten(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[: limit // 2]}\n[… cut …]\n{text[-(limit // 2) :]}"


def last_line(text: str) -> str:
    line = text.strip().rpartition("\n")[2]
    return (line[1:] if line.startswith("E ") else line).strip()[:MAX_MESSAGE]


def tagged(value: Any, limit: int) -> Any:
    """The value in JSON's types, with a tag on those that JSON would lose. Unknown objects become their text."""
    if isinstance(value, str):
        return shorten(value, limit)
    if value is None or isinstance(value, (int, float)):
        return value
    if isinstance(value, list):
        return [tagged(part, limit) for part in value]
    if isinstance(value, bytes):
        return {TAG: "bytes", "value": value.decode("latin-1")}
    if isinstance(value, dict) and TAG not in value and set(map(type, value)) <= {str}:
        return {key: part if type(part) is float else tagged(part, limit) for key, part in value.items()}
    for name, kind in CONTAINERS.items():
        if isinstance(value, kind):
            parts: Any = value.items() if isinstance(value, dict) else value
            return {TAG: name, "value": tagged(list(parts), limit)}
    return shorten(str(value), limit)


def untagged(fields: Dict[str, Any]) -> Any:
    if TAG not in fields:
        return fields
    return fields["value"].encode("latin-1") if fields[TAG] == "bytes" else CONTAINERS[fields[TAG]](fields["value"])


def encode(value: Any, limit: int = MAX_RECORD_BYTES) -> str:
    return as_ascii_json(tagged(value, limit))


def decode(text: Union[str, bytes]) -> Any:
    return loads(text, object_hook=untagged)


class Recording:
    """Appends records within a budget of compressed bytes."""

    def __init__(self, journal: Journal, budget: int, overflow: str) -> None:
        self.journal, self.budget, self.overflow = journal, budget, overflow
        self.stream = zlib.compressobj(3)
        self.used = 0

    def is_filling_up(self) -> bool:
        """Whether to take no more tests. The rest is for the last test, coverage and `workeroutput`."""
        return self.used > self.budget * 0.4

    def add(self, kind: str, content: Any) -> None:
        """A record that is too large goes to the controller's folder if that is here. Otherwise it is cut."""
        text = encode([kind, content])
        room = (self.budget - self.used) * (1 if kind in ("test", "log", "allure") else 3) // 4
        # A spilled record would be on a disk, and would bypass the worker's mask.
        may_spill = kind == "coverage" or not passed.VALUES
        if self.append(text, room) or (may_spill and self.spill(text)):
            return
        for limit in (MAX_OUTPUT, 4096, 256) if kind in ("test", "log") else ():
            if self.append(encode([kind, content], limit), room):
                return
        self.append(encode(["lost", kind]), self.budget - self.used)

    def append(self, text: str, room: int) -> bool:
        stream = self.stream if len(text) + 64 < room else self.stream.copy()
        chunk = stream.compress(text.encode()) + stream.flush(zlib.Z_SYNC_FLUSH)
        if (stream is not self.stream and len(chunk) > room) or len(text) > MAX_RECORD_BYTES:
            return False
        self.stream = stream
        self.used += len(chunk) + 3
        self.journal.write(recorded=base64.b64encode(chunk).decode())
        return True

    def spill(self, text: str) -> bool:
        name = os.urandom(8).hex()
        with contextlib.suppress(OSError):
            with open(os.path.join(self.overflow, name), "xb") as file:
                file.write(text.encode())
            return self.append(encode(["spilled", name]), self.budget - self.used)
        return False


def records(chunks: List[str], overflow: str) -> Iterator[Tuple[str, Any]]:
    stream = zlib.decompressobj()
    for chunk in chunks:
        kind, content = decode(stream.decompress(base64.b64decode(chunk), MAX_RECORD_BYTES))
        if kind == "spilled":
            with open(os.path.join(overflow, os.path.basename(content)), "rb") as file:
                kind, content = decode(file.read())
        yield kind, content
