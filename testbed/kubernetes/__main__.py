"""Runs everyday events against Holdfast on a real Kubernetes with three machines, under the load of pytest runs."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from fnmatch import fnmatchcase
from pathlib import Path

from . import image, lab
from .events import EVENTS
from .installations import Chart, Released, remove_installation
from .lab import REPOSITORY
from .pager import Pager
from .trial import Event, Trial
from .waiting import Failure, attempt


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./dev chaos kubernetes", description=__doc__)
    default_lab = REPOSITORY / ".tools/kubernetes-lab"
    parser.add_argument("names", nargs="*", metavar="EVENT", help="such as resize or 'leader-*'")
    parser.add_argument("--programs", type=Path, default=Path("target/release"), help="the folder with the programs")
    parser.add_argument("--keep", type=Path, help="saves each event's story, and the logs of those that fail, here")
    parser.add_argument("--reuse", action="store_true", help="use the running lab and release, and leave them running")
    parser.add_argument("--uninstall", action="store_true", help="only remove Holdfast from the running lab")
    parser.add_argument("--down", action="store_true", help="only end the running lab")
    parser.add_argument("--released", action="store_true", help="use the manifests of 0.3.0, not the chart")
    parser.add_argument("--lab", type=Path, default=default_lab, help="the folder for the lab's programs and state")
    parser.add_argument("--list", action="store_true", help="only print the events")
    parser.add_argument("--check", action="store_true", help="only check that this machine can run the lab")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def chosen(patterns: list[str]) -> list[Event]:
    """The events in the table's order, in which they need the fewest installations."""
    if not patterns:
        return [event for event in EVENTS if not event.is_on_request]

    for pattern in patterns:
        if not any(fnmatchcase(event.name, pattern) for event in EVENTS):
            raise Failure(f"no event matches {pattern}; --list prints their names")
    return [event for event in EVENTS if any(fnmatchcase(event.name, pattern) for pattern in patterns)]


def load_images(folder: Path, events: list[Event]) -> None:
    programs = {name: folder.resolve() / name for name in image.PROGRAMS}
    if missing := [path for path in programs.values() if not path.exists()]:
        raise Failure(f"{missing[0]} is missing; build it, or give another folder with --programs")
    base = image.build_base()
    image.load(base, programs, "lab")

    for commit in sorted({event.installation.released_commit for event in events} - {""}):
        releases = os.environ.get("HOLDFAST_RELEASED_PROGRAMS")
        built_by_tests = REPOSITORY / f".tools/released-{commit}/target/debug"
        released = Path(releases, commit).resolve() if releases else built_by_tests
        old = {name: released / name for name in programs if (released / name).exists()}
        if lacking := [name for name in programs if name not in old]:
            print(f"{released} lacks {', '.join(lacking)}, so the upgrade begins with today's", flush=True)

        # The base image has today's DuckDB. A program prefers the one that lies beside it.
        libraries = released / "libduckdb.so", released.parent.parent / ".duckdb/libduckdb.so"
        if "coordinator" in old and (library := next(filter(Path.exists, libraries), None)):
            old[library.name] = library
        image.load(base, programs | old, commit)


def start_and_enter(arguments: argparse.Namespace, events: list[Event]) -> int:
    """Does what needs this machine's network, and then runs this program again in the lab's."""
    is_running = attempt(lab.SCRIPT, "is-up").returncode == 0
    try:
        if not (arguments.reuse and is_running):
            print("starting the lab", flush=True)
            lab.script("install")
            lab.script("up")
        load_images(arguments.programs, events)
        return enter()
    finally:
        if not arguments.reuse:
            lab.script("down")


def enter() -> int:
    with subprocess.Popen(
        [lab.SCRIPT, "net", sys.executable, "-B", "-m", __package__, *sys.argv[1:], "--inside"]
    ) as inside:
        try:
            return inside.wait()
        finally:
            # It undoes the event that is under way.
            inside.terminate()
            inside.wait()


def become_operator(programs: Path, home: Path) -> None:
    """Commands find the programs under test, and nothing of the developer's own clusters, logins or proxies."""
    for name in list(os.environ):
        if name.startswith(("HOLDFAST_", "HELM_", "XDG_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ["HOME"] = str(home)
    os.environ["PATH"] = f"{programs.resolve()}:{os.environ['PATH']}:{REPOSITORY}/.tools/usr/bin"


def run_events(arguments: argparse.Namespace, events: list[Event], scratch: Path) -> int:
    become_operator(arguments.programs, scratch)
    pager = Pager()
    failed = []

    for event in events:
        folder = (arguments.keep or scratch).resolve() / event.name
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        kind = Released if arguments.released and event.installation is Chart else event.installation
        trial = Trial(event, kind(), pager, folder)
        trial.run()

        result = "FAILED" if trial.misses else "passed"
        print(f"{result} {event.name:24} {time.monotonic() - trial.began:4.0f} s  {', '.join(trial.figures)}")
        print("".join(f"    {miss}\n" for miss in trial.misses), end="", flush=True)
        if trial.misses:
            failed.append(event.name)

    print(f"\n{len(events) - len(failed)} of {len(events)} events passed")
    if failed:
        print(f"Repeat those that failed with: ./dev chaos kubernetes {' '.join(failed)} --keep DIR")
    return 1 if failed else 0


def main() -> int:
    arguments = parse()
    os.environ["LAB"] = str(arguments.lab.resolve())
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    events = chosen(arguments.names)
    if arguments.list:
        print("\n".join(f"{event.name:24} {event.summary}{' (on request)' * event.is_on_request}" for event in EVENTS))
        return 0

    if arguments.inside and arguments.uninstall:
        remove_installation()
        return 0
    if arguments.inside:
        with tempfile.TemporaryDirectory(prefix="holdfast-kubernetes-") as scratch:
            return run_events(arguments, events, Path(scratch))

    if why := attempt(lab.SCRIPT, "check").stderr:
        raise Failure(why.removeprefix("lab: ").strip())
    if arguments.down:
        lab.script("down")
    if arguments.check or arguments.down:
        return 0
    return enter() if arguments.uninstall else start_and_enter(arguments, events)


try:
    sys.exit(main())
except Failure as failure:
    sys.exit(str(failure))
