"""Usage: search.py TEXT FOLDER... Prints each file that has the text, and the layer in which it has it."""

import base64
import contextlib
import json
import re
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path


def layers(content: bytes) -> Iterator[tuple[str, bytes]]:
    """The content itself, and all that the results of batches in it have compressed."""
    yield "plain", content
    for packed in re.findall(rb'"supplement": ?"([A-Za-z0-9+/=]+)"', content):
        # A compressed database has only scraps of a result. The API gives the same rows whole.
        with contextlib.suppress(ValueError, zlib.error):
            supplement = zlib.decompress(base64.b64decode(packed))
            yield "supplement", supplement
            chunks = map(base64.b64decode, json.loads(supplement)["recording"])
            yield "recording", zlib.decompressobj().decompress(b"".join(chunks))


for folder in sys.argv[2:]:
    for file in Path(folder).rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if file.is_file() and file.name != "ballast":
                for layer in {layer for layer, content in layers(file.read_bytes()) if sys.argv[1].encode() in content}:
                    print(f"{file}: {layer}")
