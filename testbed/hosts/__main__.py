"""Runs trials, each in its own namespaces, and prints the score."""

import argparse
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from typing import Any

from . import failover, recordings
from .cluster import Cluster, Programs
from .draws import WORK, draw, draw_faults
from .faults import FAMILIES, KINDS
from .judge import judge
from .misses import Failure, Miss
from .score import Finding, Result, holds, is_exact, score
from .strengths import milder_misses
from .trial import trial

NAMESPACES = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
UNSHARE = ["unshare", *["--map-root-user"] * (os.geteuid() != 0), *NAMESPACES]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./dev chaos hosts", description=__doc__)
    parser.add_argument(
        "--programs", type=Path, default=Path("target/release"), help="the folder with the programs to judge"
    )
    parser.add_argument("--mix", type=Path, help="a folder with other programs, for every second host and worker")
    parser.add_argument(
        "--mixed",
        nargs="+",
        choices=["coordinator", "recovery", "holdfast", "monitor"],
        default=["coordinator", "recovery", "holdfast"],
        help="the programs that --mix replaces; by default all but the monitor",
    )
    drawable = [WORK, *FAMILIES, *(name for name, kind in KINDS.items() if kind.weight or kind.exact)]
    parser.add_argument("--only", choices=drawable, metavar="NAME", help="draws only this family or kind: %(choices)s")
    parser.add_argument("--seeds", type=int, default=30, help="how many seeds to run")
    parser.add_argument("--from", dest="first", type=int, default=1, help="the first seed")
    parser.add_argument("--seed", type=int, action="append", help="run only this seed; may be repeated")
    parser.add_argument("--strength", type=int, choices=range(3), help="runs only this strength; 0 is the weakest")
    parser.add_argument("--jobs", type=int, default=2, help="trials at a time")
    parser.add_argument("--history", type=int, default=0, help="finished tasks to start with; none may be lost")
    parser.add_argument("--json", type=Path, help="adds a line per trial; seeds that it holds are not run again")
    parser.add_argument("--keep", type=Path, help="saves each trial's logs, audits and verdicts in this folder")
    parser.add_argument("--failover", action="store_true", help="times commands and workers as the leader goes silent")
    parser.add_argument("--record", action="store_true", help="remakes the recordings that the tests replay")
    parser.add_argument("--list", action="store_true", help="only print what the seeds draw")
    parser.add_argument("--check", action="store_true", help="only check that this machine can run a trial")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def lacking() -> str | None:
    for program in "unshare", "nsenter", "ip", "cc", "openssl", "git":
        if not shutil.which(program):
            return f"{program} is missing"
    bridge = subprocess.run([*UNSHARE, "ip", "link", "add", "test", "type", "bridge"], capture_output=True, text=True)
    return f"no namespaces can be made: {bridge.stderr.strip()}" if bridge.returncode else None


def in_namespaces(
    seed: int, only: str | None, strength: int | None, arguments: argparse.Namespace
) -> "subprocess.CompletedProcess[str]":
    name = f"{only}-{seed}".replace(" ", "-") if only else str(seed)
    name += "" if strength is None else f"-strength-{strength}"
    with tempfile.TemporaryDirectory(prefix="holdfast-hosts-") as folder:
        words = ["--inside", folder, "--seed", str(seed), "--programs", str(arguments.programs.resolve())]
        words += ["--keep", str(arguments.keep.resolve() / name)] if arguments.keep else []
        words += ["--history", str(arguments.history)] + ["--failover"] * arguments.failover
        words += ["--record"] * arguments.record
        words += ["--only", only] if only else []
        words += [] if strength is None else ["--strength", str(strength)]
        words += ["--mix", str(arguments.mix.resolve()), "--mixed", *arguments.mixed] if arguments.mix else []
        # The shell is the namespace's first process, and reaps the orphans.
        command = [*UNSHARE, "sh", "-c", '"$@"; exit', "sh", sys.executable, "-B", "-m", "hosts", *words]
        return subprocess.run(command, cwd=Path(__file__).parent.parent, capture_output=True, text=True)


def time_failover(seed: int, arguments: argparse.Namespace) -> dict[str, Any]:
    done = in_namespaces(seed, None, None, arguments)
    if done.returncode:
        sys.exit(f"--seed {seed}: the trial broke: {done.stderr.strip()[-400:]}")
    result: dict[str, Any] = json.loads(done.stdout)
    fault = failover.fault_of(seed)
    times = ", ".join(f"{wait} {seconds:.2f} s" for wait, seconds in result[fault].items())
    print(f"--seed {seed}: {fault} on {draw_faults(seed, 'infrastructure').layout}: {times}", flush=True)
    return result


def run_trial(seed: int, only: str | None, strength: int | None, arguments: argparse.Namespace) -> list[Finding]:
    done = in_namespaces(seed, only, strength, arguments)
    if done.returncode:
        broken = Miss(Failure.BROKEN_TRIAL, done.stderr.strip()[-400:])
        return [{"fault": str(draw(seed, only, strength).faults[0]), "misses": [asdict(broken)]}]
    return list(json.loads(done.stdout))


def run_seed(seed: int, only: str | None, arguments: argparse.Namespace) -> Result:
    began_at = time.monotonic()
    drawn = draw(seed, only, arguments.strength)
    findings = run_trial(seed, only, arguments.strength, arguments)

    # The weaker fault gets a fresh site. On the same one, its incident and its page would stand in for the other's.
    stronger = findings[0]
    strength = drawn.faults[0].strength
    if strength and arguments.strength is None and "loudness" in stronger:
        (weaker,) = run_trial(seed, only, strength - 1, arguments)
        findings.append(weaker)
        if "loudness" in weaker:
            stronger["misses"] += map(asdict, milder_misses(weaker["loudness"], stronger["loudness"]))

    result = {
        "seed": seed,
        "family": drawn.family,
        "drawn": str(drawn),
        "has_suite": drawn.layout.has_suite,
        "seconds": round(time.monotonic() - began_at),
        "findings": findings,
    }
    print(describe(result), flush=True)
    if arguments.json:
        with arguments.json.open("a") as lines:
            lines.write(json.dumps(result) + "\n")
    return result


def describe(result: Result) -> str:
    word = "FAIL " if not holds(result) else "ok   " if is_exact(result) else "wider"
    lines = [f"{word} --seed {result['seed']}: {result['drawn']}"]
    for finding in result["findings"]:
        if finding["misses"] and len(result["findings"]) > 1:
            lines.append(f"      {finding['fault']}")
        lines += [f"        {Miss(**miss)}" for miss in finding["misses"]]
    return "\n".join(lines)


def run_inside(seed: int, arguments: argparse.Namespace) -> object:
    if os.getpid() > 10:
        sys.exit("--inside is for a trial's own namespaces")
    os.umask(0o077)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    # The judge's own client gives up a name after this time. The programs do not inherit the variable.
    os.environ["RES_OPTIONS"] = "timeout:4 attempts:1"

    programs = Programs(arguments.programs, arguments.mix, tuple(arguments.mixed))
    if arguments.failover:
        layout = draw_faults(seed, "infrastructure").layout
        return failover.trial(layout, failover.fault_of(seed), programs, arguments.inside)
    drawn = draw(seed, arguments.only, arguments.strength)
    cluster = Cluster(drawn.layout, programs, arguments.inside, arguments.history)
    cluster.is_recorded = arguments.record
    watched = trial(drawn, cluster, arguments.keep)
    if arguments.record:
        recordings.save(watched[0], arguments.inside)
    return [judge(evidence) for evidence in watched]


def main() -> int:
    arguments = parse()
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    seeds = arguments.seed or range(arguments.first, arguments.first + arguments.seeds)
    if arguments.list:
        print("\n".join(f"{seed}: {draw(seed, arguments.only, arguments.strength)}" for seed in seeds))
        return 0
    if arguments.inside:
        print(json.dumps(run_inside(seeds[0], arguments)))
        return 0
    if why := lacking():
        sys.exit(why)
    if arguments.check:
        return 0
    if arguments.failover:
        failover.print_medians([time_failover(seed, arguments) for seed in seeds])
        return 0
    lines = arguments.json.read_text().splitlines() if arguments.json and arguments.json.exists() else []
    known = {(result["seed"], result["drawn"]): result for result in map(json.loads, lines) if "findings" in result}
    trials = [(seed, arguments.only) for seed in seeds]
    if arguments.record:
        trials = [(seed, kind) for kind, seed in recordings.SEEDS.items() if arguments.only in (None, kind)]

    def result_of(one: tuple[int, str | None]) -> Result:
        seed, only = one
        return known.get((seed, str(draw(seed, only, arguments.strength)))) or run_seed(seed, only, arguments)

    with ThreadPoolExecutor(arguments.jobs) as pool:
        results = list(pool.map(result_of, trials))
    print(f"\n{score(results)}")
    return not all(map(holds, results))


sys.exit(main())
