"""Collects the licences of the libraries that Holdfast's programs contain. `notices.py TARGET` prints them."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("--package=coordinator", "--package=cli", "--package=monitor", "--package=recovery")
LICENSE_FILE = re.compile(r"(?i)(un)?licen[cs]e|copying|copyright|notice")
RULE = "=" * 100


def cargo(*arguments: str) -> str:
    command = ["cargo", *arguments, "--locked"]
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout


def linked_crates(target: str) -> list[dict[str, Any]]:
    """Cargo's records of other people's crates in the programs, without those that only build or test them."""
    tree = cargo("tree", *PACKAGES, f"--target={target}", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = set(re.findall(r"(?m)^(\S+) v(\S+)", tree))

    crates = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], crate["version"]) in linked]


def notices(target: str) -> str:
    """A list of the crates, and then each text once, below the names of the crates that ship it."""
    listing = ["Holdfast's programs contain these libraries. The licence of libduckdb-sys is also that of DuckDB.", ""]
    crates_by_text: dict[str, list[str]] = {}

    for crate in linked_crates(target):
        name = f"{crate['name']} {crate['version']}"
        listing.append(f"{name}: {crate['license'] or 'see below'}, {crate['repository'] or 'no repository'}")

        for path in sorted(Path(crate["manifest_path"]).parent.iterdir()):
            if path.is_file() and LICENSE_FILE.match(path.name):
                text = path.read_text(encoding="utf-8", errors="replace").strip()
                crates_by_text.setdefault(text, []).append(name)

    sections = [f"{RULE}\n{', '.join(names)}\n{RULE}\n\n{text}\n" for text, names in crates_by_text.items()]
    return "\n".join([*listing, "", *sections])


if __name__ == "__main__":
    sys.stdout.buffer.write(notices(sys.argv[1]).encode())
