"""`./dev bench files`: measures how a project reaches workers that lack it. docs/benchmarks.md has the method."""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

MIB = 1 << 20
FILES_IN_FOLDER = 25
# A client does not remember the hash of a file that has changed in the last two seconds.
SETTLE_SECONDS = 2.5
# The worker gets its own empty disk in place of the developer's home folder, and runs as an ordinary user.
BOOT = 'mount --bind "$1" "$2" && shift 2 && exec unshare --map-user=1000 --map-group=1000 "$@"'


class Site:
    """Three nodes with monitor and recovery daemon, and workers that can't see the folder `home`."""

    def __init__(self, programs: Path, folder: Path, home: Path, port: int) -> None:
        self.holdfast = str(programs / "holdfast")
        self.folder = folder
        self.home = home
        self.port = port
        self.workers: list[subprocess.Popen[bytes]] = []
        self.environment = {
            **os.environ,
            "HOLDFAST_PROFILE": "none",
            "HOLDFAST_COORDINATORS": ",".join(f"127.0.0.1:{port + node}" for node in range(3)),
            "XDG_CACHE_HOME": str(folder / "client-cache"),
        }

    def run(self, *arguments: str, cwd: Path | None = None) -> None:
        ran = subprocess.run([self.holdfast, *arguments], cwd=cwd, env=self.environment, capture_output=True, text=True)
        if ran.returncode != 0:
            raise SystemExit(f"holdfast {' '.join(arguments)} failed:\n{ran.stdout}{ran.stderr}")

    def get(self, port_offset: int, path: str) -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return json.load(opener.open(f"http://127.0.0.1:{self.port + port_offset}{path}", timeout=30))

    def add_workers(self, count: int) -> None:
        for number in range(count):
            machine = self.folder / f"worker-{number}"
            (machine / "disk").mkdir(parents=True)
            boot = ["unshare", "--map-root-user", "--mount", "sh", "-c", BOOT, "boot", machine / "disk", self.home]
            worker = [self.holdfast, "worker", "--id", machine.name, "--cache-dir", machine / "cache"]
            command = [str(word) for word in boot + worker]
            environment = {**self.environment, "MACHINE": machine.name}
            with (machine / "log").open("w") as log:
                self.workers.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log))

        while len(self.get(0, "/api/workers")["workers"]) < count:
            if any(worker.poll() is not None for worker in self.workers):
                raise SystemExit("a worker did not start; it needs user namespaces, and unshare of util-linux 2.38")
            time.sleep(0.1)

    def seconds_to_first_test(self, project: Path) -> float:
        started = self.folder / "started"
        began = time.time()
        test = f"date +%s.%N >{started}; : {{tests}}"
        self.run("test", "command", "--list", "echo one", "--run", test, cwd=project)
        return float(started.read_text()) - began

    def terms(self) -> list[int]:
        return [self.get(node, "/api/status")["term"] for node in range(3)]

    def node_memory_mib(self, field: str) -> list[int]:
        """A field of /proc/PID/status, for each node."""
        found = subprocess.check_output(["pgrep", "-f", f"/coordinator .*{self.folder}/"], text=True)
        lines = [line for pid in found.split() for line in Path(f"/proc/{pid}/status").read_text().splitlines()]
        return [int(line.split()[1]) // 1024 for line in lines if line.startswith(field)]


@contextmanager
def fresh_site(options: argparse.Namespace, home: Path, workers: int) -> Iterator[Site]:
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder:
        site = Site(options.programs.resolve(), Path(folder), home, options.base_port)
        data = f"--data={folder}/stack"
        try:
            site.run("up", "--detach", "--workers=0", f"--base-port={options.base_port}", data)
            site.add_workers(workers)
            yield site
        finally:
            for worker in site.workers:
                worker.kill()
                worker.wait()
            site.run("down", data)


def make_checkout(project: Path, count: int) -> None:
    """Files of about 2.4 kB that compress as source code does, to a third."""
    draw = random.Random(count)
    words = ["".join(draw.choices("etaoinshrdlu_", k=draw.randint(3, 10))) for _ in range(2000)]
    lines = ["    " + " ".join(draw.choices(words, k=5)) + "\n" for _ in range(20_000)]
    for number in range(count):
        folder = number // FILES_IN_FOLDER
        file = project / f"package_{folder // 40}/module_{folder}/file_{number}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        own_lines = draw.sample(lines, 25)
        file.write_text("".join(draw.choices(own_lines, k=draw.randint(10, 105))))

    # Without gc.auto=0, git would pack the objects in the background, during the measurements.
    git = ["git", "-c", "user.name=bench", "-c", "user.email=bench@example.org", "-c", "gc.auto=0"]
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "Add the files"]):
        subprocess.run(git + arguments, cwd=project, check=True)


def rsync_seconds(project: Path, copy: Path) -> float:
    began = time.time()
    subprocess.run(["rsync", "-az", "--exclude=.git", f"{project}/", copy], check=True)
    return time.time() - began


def one_round(site: Site, project: Path, bare_project: Path) -> dict[str, float]:
    copy = site.folder / "rsync"
    seconds = {}

    os.sync()
    seconds["rsync -az, first"] = rsync_seconds(project, copy)
    os.sync()
    seconds["first run"] = site.seconds_to_first_test(project)
    os.sync()
    seconds["nothing changed"] = site.seconds_to_first_test(project)

    with (project / "package_0/module_0/file_0.py").open("a") as file:
        file.write("one more line\n")
    seconds["one line changed"] = site.seconds_to_first_test(project)
    seconds["rsync -az, one line changed"] = rsync_seconds(project, copy)
    seconds["a project of one file, in the worker's own folder"] = site.seconds_to_first_test(bare_project)
    return seconds


def many_files(options: argparse.Namespace, folder: Path) -> None:
    home = folder / "home"
    bare_project = folder / "shared"
    make_checkout(bare_project, 1)
    for count in options.files:
        make_checkout(home / str(count), count)
    time.sleep(SETTLE_SECONDS)

    rounds: dict[tuple[int, str], list[float]] = defaultdict(list)
    for _ in range(options.rounds):
        for count in options.files:
            with fresh_site(options, home, workers=1) as site:
                for name, seconds in one_round(site, home / str(count), bare_project).items():
                    rounds[count, name].append(seconds)

    print("| Files | Case | Median | Range |\n|---|---|---|---|")
    for (count, name), all_seconds in rounds.items():
        spread = f"{min(all_seconds):.2f} to {max(all_seconds):.2f}"
        print(f"| {count:>7,} | {name:<49} | {statistics.median(all_seconds):.2f} s | {spread} |")


def large_tree(options: argparse.Namespace, folder: Path) -> None:
    project = folder / "home/large"
    project.mkdir(parents=True)
    for number in range(options.large_mib // 16):
        (project / f"random-{number}").write_bytes(os.urandom(16 * MIB))

    with fresh_site(options, folder / "home", options.workers) as site:
        terms = site.terms()
        memory_before = site.node_memory_mib("VmRSS")
        began = time.time()

        # No test ends before each worker has its copy and has begun one.
        arrived = site.folder / "arrived"
        arrived.mkdir()
        have_all_arrived = f"[ $(ls {arrived} | wc -l) = {options.workers} ]"
        meet = f"touch {arrived}/$MACHINE; until {have_all_arrived}; do sleep 1; done"
        tests = f"seq {4 * options.workers}"
        site.run("test", "command", "--list", tests, "--run", meet + "; : {tests}", cwd=project)

        growth = [peak - before for peak, before in zip(site.node_memory_mib("VmHWM"), memory_before, strict=True)]
        incidents = [incident["summary"] for incident in site.get(10, "/api/incidents")["incidents"]]
        print(f"| {options.large_mib} MiB to {options.workers} workers | Result |\n|---|---|")
        print(f"| Time | {time.time() - began:.0f} s |")
        print(f"| The nodes' terms, before and after | {terms}, {site.terms()} |")
        print(f"| Growth of the nodes' memory | {growth} MiB |")
        print(f"| Open incidents | {'; '.join(incidents) or 'none'} |")


def main() -> None:
    parser = argparse.ArgumentParser(prog="./dev bench files", description="Measures how projects reach workers.")
    parser.add_argument("programs", type=Path, help="the folder with holdfast, coordinator, monitor and recovery")
    parser.add_argument("--files", type=int, nargs="*", default=[5_000, 50_000], help="sizes of the checkouts")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--large-mib", type=int, default=1024, help="size of the large tree; 0 leaves it out")
    parser.add_argument("--workers", type=int, default=10, help="workers that get the large tree")
    parser.add_argument("--base-port", type=int, default=18080)
    options = parser.parse_args()

    with tempfile.TemporaryDirectory(prefix="holdfast-projects-") as folder:
        if options.files:
            many_files(options, Path(folder))
        if options.large_mib:
            large_tree(options, Path(folder))


if __name__ == "__main__":
    main()
