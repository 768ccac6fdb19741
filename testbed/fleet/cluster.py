"""The cluster of one scenario: what `holdfast up` starts, with default settings, and a daemon that has a webhook."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple

from hosts.receivers import Receiver, handler_of
from transfer.bench import Site

from .pool import Pool
from .waiting import wait_until

# The benchmark has a network of its own, so every port is free.
BASE_PORT = 18080
NODES = range(3)
MONITOR_OFFSET = 10
DAEMON_OFFSET = 11
WEBHOOK_OFFSET = 12
METRICS_OFFSET = 100
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Node(NamedTuple):
    offset: int
    pid: int
    term: int
    is_leader: bool


class Cluster(Site):
    def __init__(self, programs: Path, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(programs, folder, folder / "home", BASE_PORT)
        self.programs = programs
        self.cleanup = cleanup
        self.stack = folder / "stack"
        self.logs = self.stack / "logs"
        self.webhook = Receiver(self.port + WEBHOOK_OFFSET)
        self.pool = Pool()

        # What a developer has set for a real cluster or a proxy must not reach these programs.
        self.home.mkdir()
        kept = ("PATH", "LD_LIBRARY_PATH", "HOLDFAST_PROFILE", "HOLDFAST_COORDINATORS", "XDG_CACHE_HOME")
        self.environment = {name: value for name, value in self.environment.items() if name in kept} | {
            "HOME": str(self.home),
            "TMPDIR": str(folder),
            "HOLDFAST_MONITOR": f"http://127.0.0.1:{self.port + MONITOR_OFFSET}",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        }

    def start(self) -> None:
        data = f"--data={self.stack}"
        self.cleanup.callback(self.run, "down", data)
        self.cleanup.callback(self.pool.close)
        self.run("up", "--detach", "--workers=0", "--no-recovery", f"--base-port={self.port}", data)

        server = ThreadingHTTPServer(("127.0.0.1", self.webhook.port), handler_of(self.webhook))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.webhook.server = server
        self.cleanup.callback(self.webhook.close)

        # The daemon of `holdfast up` can't be given a webhook.
        config = self.folder / "recovery.json"
        config.write_text(json.dumps(self.daemon_config()))
        self.spawn("recovery", [self.programs / "recovery", "--config", config, "--interval", "1", "--daemon"])
        wait_until(self.is_daemon_up, "the recovery daemon", 30)

    def daemon_config(self) -> dict[str, Any]:
        nodes = []
        for offset in NODES:
            name = f"node-{offset + 1}"
            config = str(self.stack / f"{name}.json")
            command = [str(self.programs / "coordinator"), "--config", config]
            node = {
                "id": name,
                "host": "127.0.0.1",
                "port": self.port + offset,
                "config": config,
                "data_dir": str(self.stack / name),
                "actuator": {"type": "process", "command": command, "log_file": str(self.logs / f"{name}.log")},
            }
            nodes.append(node)

        return {
            "nodes": nodes,
            "listen": f"127.0.0.1:{self.port + DAEMON_OFFSET}",
            "monitor_url": self.environment["HOLDFAST_MONITOR"],
            "recovery_dir": str(self.folder / "recovery"),
            "recovery_options": {"auto_restart": True},
            "alerts": {"webhook_url": f"http://127.0.0.1:{self.webhook.port}/page"},
        }

    def spawn(self, name: str, command: Sequence[str | Path], cwd: Path | None = None) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the cluster."""
        with (self.logs / f"{name}.log").open("w") as log:
            process = subprocess.Popen(
                command,
                cwd=cwd or self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.cleanup.callback(kill_group, process)
        return process

    def request(self, port_offset: int, path: str, body: object = None) -> str:
        url = f"http://127.0.0.1:{self.port + port_offset}{path}"
        content = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(url, content, {"content-type": "application/json"})
        with OPENER.open(request, timeout=10) as response:
            return str(response.read(), "utf-8")

    def ask_leader(self, path: str, body: object = None) -> Any:
        return json.loads(self.request(self.leader().offset, path, body))

    def metric(self, node: Node, name: str, label: str = "") -> float:
        """The sum of the metric's series whose labels contain the text `label`."""
        lines = self.request(METRICS_OFFSET + node.offset, "/metrics").splitlines()
        series = [line for line in lines if line.startswith((name + "{", name + " ")) and label in line]
        return sum(float(line.rpartition(" ")[2]) for line in series)

    def is_daemon_up(self) -> bool:
        with suppress(OSError):
            return bool(self.request(DAEMON_OFFSET, "/metrics"))
        return False

    def nodes(self) -> list[Node]:
        """The nodes that answer."""
        nodes = []
        for offset in NODES:
            with suppress(OSError):
                status = json.loads(self.request(offset, "/api/status"))
                nodes.append(Node(offset, status["pid"], status["term"], is_leader=status["role"] == "leader"))
        return nodes

    def leader(self) -> Node:
        leaders: list[Node] = []

        def find_leader() -> bool:
            leaders.extend(node for node in self.nodes() if node.is_leader)
            return bool(leaders)

        wait_until(find_leader, "a leader that answers", 20)
        return max(leaders, key=lambda node: node.term)

    def simulate_workers(self, total: int, slots: int = 1) -> None:
        """Adds simulated workers until there are `total`."""
        first = self.leader().offset
        ports = [self.port + (first + step) % len(NODES) for step in NODES]
        self.pool.grow_to(total, slots, ports)

    def start_real_workers(self, count: int, slots: int = 1) -> None:
        """Adds workers that see the client's folders."""
        names = [f"worker-{len(self.workers) + number}" for number in range(count)]
        for name in names:
            options = [f"--id={name}", f"--slots={slots}", f"--cache-dir={self.folder / name}"]
            self.workers.append(self.spawn(name, [self.holdfast, "worker", *options]))

        def have_registered() -> bool:
            registered = {worker["worker_id"] for worker in self.ask_leader("/api/workers")["workers"]}
            return registered.issuperset(names)

        wait_until(have_registered, "the real workers to register")


def kill_group(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@contextmanager
def fresh_cluster(programs: Path, kept_logs: Path | None) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="holdfast-fleet-", ignore_cleanup_errors=True) as name:
        folder = Path(name).resolve()
        with ExitStack() as cleanup:
            cluster = Cluster(programs, folder, cleanup)
            if kept_logs:
                cleanup.callback(shutil.copytree, cluster.logs, kept_logs / folder.name)
            cluster.start()
            yield cluster
