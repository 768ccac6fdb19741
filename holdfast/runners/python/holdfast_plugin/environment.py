"""Describes the environment in which pytest runs: its interpreter, its packages, and where the project's code is.

The client uses this to choose the folders that it sends. A worker compares its own description with the client's.
Nothing here imports a module of the project.
"""

import csv
import hashlib
import importlib.util
import json
import os
import re
import site
import sys
from pathlib import Path
from typing import Any, Dict, Iterator, List, Optional
from urllib.parse import unquote, urlparse

# An interpreter in one of these places belongs to the machine, and is never sent.
SYSTEM_PREFIXES = ("/", "/usr", "/usr/local")
MAX_MODULES = 50
# Holdfast's own wheels (scripts/wheels.py). They hold large programs that no test needs.
OWN_DISTRIBUTIONS = ("holdfast_command", "holdfast_stack")


def describe(asked_modules: Optional[List[str]]) -> Dict[str, Any]:
    """`asked_modules` are the client's modules. On the client it is None, and they are looked for."""
    search_path = [Path(os.path.abspath(folder)) for folder in sys.path if os.path.isdir(folder or ".")]
    packages: Dict[str, str] = {}
    editable: List[Path] = []
    names: List[str] = []
    for folder in search_path:
        for record in records_in(folder):
            if is_holdfast(record):
                continue
            name, _, version = record.stem.partition("-")
            source = editable_source(record)
            packages.setdefault(re.sub(r"[-_.]+", "-", name).lower(), identity(record, version, source))
            if source:
                editable.append(source)
                names += [name, *read(record / "top_level.txt").split()]

    others = [folder for folder in search_path if not belongs_to_python(folder)]
    installed = [folder for folder in others if any(folder.glob("*.dist-info"))]
    sources = [folder for folder in others if folder not in installed]
    if asked_modules is None:
        names += [name for folder in sources for name in modules_in(folder)]
        modules = own_modules(names, editable + sources)
    else:
        modules = origins(asked_modules)

    base = Path(getattr(sys, "real_prefix", sys.base_prefix))
    is_system = os.path.realpath(str(base)) in SYSTEM_PREFIXES or str(base).startswith("/nix/store/")
    is_virtual = sys.prefix != str(base)
    interpreters = [] if is_system else spellings_of(base)
    # An interpreter's programs are sent even if its packages are not in use.
    package_folders = search_path + [at for home in interpreters for at in Path(home).glob("lib/python*/site-packages")]
    return {
        "python": {
            "program": os.path.abspath(sys.argv[0]),
            "version": "{}.{}".format(*sys.version_info),
            "system_library": os.__file__ if is_system else None,
            "packages": packages,
            "modules": modules,
        },
        "virtual_environment": sys.prefix if is_virtual else None,
        "interpreters": interpreters,
        "uses_interpreters_packages": any(base in at.parents and at.name.endswith("-packages") for at in search_path),
        "installed": [str(folder) for folder in installed]
        + [str(record) for folder in sources for record in folder.glob("*.egg-info") if record.is_dir()],
        "sources": [str(folder) for folder in editable + sources if folder.is_dir()],
        "holdfast_files": sorted({file for folder in package_folders for file in holdfast_files_of(folder)}),
    }


def read(file: Path) -> str:
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def records_in(folder: Path) -> List[Path]:
    """The metadata of the packages that are installed in a folder."""
    return sorted([*folder.glob("*.dist-info"), *folder.glob("*.egg-info")])


def is_holdfast(record: Path) -> bool:
    return record.stem.partition("-")[0] in OWN_DISTRIBUTIONS


def holdfast_files_of(folder: Path) -> Iterator[str]:
    """What Holdfast's wheels have installed, if this folder of packages has their metadata."""
    for record in filter(is_holdfast, records_in(folder)):
        paths = [str(record)]
        for row in csv.reader(read(record / "RECORD").splitlines()):
            path = os.path.normpath(str(folder / row[0])) if row else ""
            # Another package may have replaced a program with a name as common as `monitor`.
            if os.path.isfile(path) and row[2:] == [str(os.path.getsize(path))]:
                paths.append(path)

        for path in paths:
            yield path
            # A folder such as lib64 is a link to the one that is sent.
            yield os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))


def editable_source(record: Path) -> Optional[Path]:
    try:
        origin = json.loads(read(record / "direct_url.json"))
        return Path(unquote(urlparse(origin["url"]).path)) if origin["dir_info"]["editable"] else None
    except (ValueError, KeyError, TypeError):
        return None


def identity(record: Path, version: str, source: Optional[Path]) -> str:
    """What must be equal for two installs of a package to have the same code."""
    if source:
        return f"editable in {source}"
    version = version.partition("-")[0] or "unknown"
    if not (record / "direct_url.json").exists():
        return version

    # A package that was built from a folder or a repository changes without getting a new version.
    hashes = sorted(line for line in read(record / "RECORD").splitlines() if ".py,sha" in line and line[:2] != "..")
    return f"{version} (local build {hashlib.sha256(''.join(hashes).encode()).hexdigest()[:8]})"


def belongs_to_python(folder: Path) -> bool:
    """Whether the folder comes with the interpreter or the virtual environment, or only holds the pytest script."""
    homes = {Path(home) for home in (sys.prefix, sys.base_prefix, os.path.dirname(os.__file__))}
    # Projects also lie below a system's prefix, as in /usr/src/app. Its libraries are in lib or lib64.
    is_library = any(part.startswith("lib") for part in folder.parts[2:4])
    for home in homes:
        if (home == folder or home in folder.parents) and (str(home) not in SYSTEM_PREFIXES or is_library):
            return True
    return str(folder) in (getattr(site, "USER_SITE", None), os.path.dirname(os.path.realpath(sys.argv[0])))


def modules_in(folder: Path) -> Iterator[str]:
    yield from sorted(file.stem for file in folder.glob("*.py"))
    yield from sorted(file.parent.name for file in folder.glob("*/__init__.py"))


def origins(names: List[str]) -> Dict[str, str]:
    """The file from which each of these top-level modules would be imported, if it can be found."""
    found = {}
    for name in filter(str.isidentifier, names):
        try:
            spec = importlib.util.find_spec(name)
        except (ImportError, ValueError):
            continue
        if spec and spec.origin and os.path.isabs(spec.origin):
            found[name] = spec.origin
    return found


def own_modules(names: List[str], folders: List[Path]) -> Dict[str, str]:
    """The origins of those modules that are imported from one of these folders."""
    found = origins(list(dict.fromkeys(names))[: 4 * MAX_MODULES]).items()
    own = [(name, file) for name, file in found if any(folder in Path(file).parents for folder in folders)]
    return dict([(name, file) for name, file in own if not belongs_to_python(Path(file).parent)][:MAX_MODULES])


def spellings_of(base: Path) -> List[str]:
    """The paths under which the interpreter's folder is used. Version managers put links in front of it."""
    real = os.path.realpath(str(base))
    spellings = {str(base), real}
    program = Path(sys.executable)
    while program.is_symlink():
        program = Path(os.path.abspath(str(program.parent / os.readlink(str(program)))))
        if os.path.realpath(str(program.parent.parent)) == real:
            spellings.add(str(program.parent.parent))
    return sorted(spellings)
