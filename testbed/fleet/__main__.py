"""`./dev bench fleet`: runs scenarios, each on a fresh cluster. Exits with 1 if `--programs` misses an aim."""

import argparse
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from . import calibration, costs, load, pages, planning
from .report import HEADER, Report
from .trial import Trial
from .waiting import Failure

AIMS = [
    costs.batch,
    costs.copies,
    costs.traffic,
    load.memory,
    planning.executions,
    planning.slow,
    planning.mixed,
    costs.leader,
]
FURTHER = [load.churn, load.idle, load.crowd, pages.pages, calibration.calibrate, planning.small, load.oversized]
SCENARIOS = {scenario.__name__: scenario for scenario in AIMS + FURTHER}
# These say nothing new about the baseline's nodes.
NOT_FOR_BASELINE = [calibration.calibrate, load.oversized]
SMALL_ROUNDS = 5


def programs_folder(text: str) -> Path:
    folder = Path(text).resolve()
    for program in ("holdfast", "coordinator", "monitor", "recovery"):
        if not (folder / program).is_file():
            raise argparse.ArgumentTypeError(f"{folder} lacks the program {program}")
    return folder


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./dev bench fleet", description="Measures runs on large fleets.")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="by default, those that --list marks with *")
    parser.add_argument("--programs", type=programs_folder, metavar="DIR", required=True, help="the build to measure")
    parser.add_argument("--baseline", type=programs_folder, metavar="DIR", help="another build, measured in turns")
    parser.add_argument("--scale", type=float, default=1, help="multiplies workers and tests; the aims are for 1")
    parser.add_argument("--rounds", type=int, help=f"turns of each build; by default 1, and {SMALL_ROUNDS} for small")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="saves the logs of the nodes and clients")
    parser.add_argument("--list", action="store_true", help="describes the scenarios")
    parser.add_argument("--in-own-network", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()

    for name in options.scenarios:
        if name not in SCENARIOS:
            parser.error(f"no scenario is named {name}; choose from {', '.join(SCENARIOS)}")
    if "oversized" in options.scenarios and not options.baseline:
        parser.error("oversized uses the client of --baseline")
    if options.scale <= 0 or (options.rounds is not None and options.rounds <= 0):
        parser.error("--scale and --rounds must be above 0")
    return options


def prepare_process(is_in_own_network: bool) -> None:
    """Moves into a new network namespace, in which all ports are free and all traffic is the benchmark's."""
    for tool in ("unshare", "ip", "ss", "pytest"):
        if not shutil.which(tool):
            sys.exit(f"the benchmark needs {tool} on PATH")
    if not is_in_own_network:
        again = [sys.executable, *sys.orig_argv[1:], "--in-own-network"]
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", *again])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    # Each simulated worker holds about two connections.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    # SIGTERM stops the cluster as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def play(name: str, trial: Trial) -> None:
    began = time.monotonic()
    try:
        SCENARIOS[name](trial)
    except (Failure, OSError, ZeroDivisionError, SystemExit) as error:
        # `Site.run` raises SystemExit if the cluster does not start or stop.
        trial.report.fail(str(error))
    print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)


def measure(name: str, options: argparse.Namespace) -> bool:
    """Plays a scenario with each build in turns. Returns whether `--programs` met all its aims."""
    ours = Report(name, "programs")
    theirs = Report(name, "baseline")
    builds = [(options.programs, ours)]
    if options.baseline and SCENARIOS[name] not in NOT_FOR_BASELINE:
        builds.append((options.baseline, theirs))

    default_rounds = SMALL_ROUNDS if SCENARIOS[name] is planning.small else 1
    for _ in range(options.rounds or default_rounds):
        for programs, report in builds:
            play(name, Trial(programs, options.baseline, options.scale, options.keep, report))
        builds.reverse()

    ours.compare(theirs)
    return ours.is_good


def main() -> int:
    options = parse_options()
    if options.list:
        for name, scenario in SCENARIOS.items():
            print(f"{'*' if scenario in AIMS else ' '} {name:<12}{scenario.__doc__}")
        return 0

    prepare_process(options.in_own_network)
    print(f"programs {options.programs}, baseline {options.baseline or 'none'}, scale {options.scale:g}")
    print(f"{os.cpu_count()} processors, load {os.getloadavg()[0]:.1f}")
    print(HEADER, flush=True)

    names = options.scenarios or [scenario.__name__ for scenario in AIMS]
    missed = [name for name in names if not measure(name, options)]
    print(f"missed or failed: {', '.join(missed) or 'none'}")
    return 1 if missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
