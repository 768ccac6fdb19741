"""Three nodes, a monitor and a recovery daemon of any release, in one folder."""

import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

NODES = ("node-1", "node-2", "node-3")
PORT_OFFSETS = {"node-1": 0, "node-2": 1, "node-3": 2, "monitor": 3, "recovery": 4, "metrics": 5}
ENVIRONMENT = {"PATH": "/usr/bin:/bin", "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", "")}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, look: Callable[[], Any], pause: float = 0.05, seconds: float = 90) -> Any:
    """Returns the first true value of `look`."""
    deadline = time.monotonic() + seconds
    last: Any = None
    while time.monotonic() < deadline:
        try:
            if last := look():
                return last
        except OSError as error:
            last = error
        time.sleep(pause)
    raise AssertionError(f"timed out waiting for {what}; last seen: {last}")


class Cluster(AbstractContextManager["Cluster"]):
    def __init__(self, programs: Path, folder: Path, base_port: int) -> None:
        self.programs, self.folder = programs.absolute(), folder
        self.ports = {name: base_port + offset for name, offset in PORT_OFFSETS.items()}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        peers = [{"id": node, "host": "127.0.0.1", "port": self.ports[node]} for node in NODES]
        # Retention is as long as it can be, since fixtures age.
        for node in NODES:
            self.configure(
                node,
                node_id=node,
                host="127.0.0.1",
                port=self.ports[node],
                data_dir=node,
                peers=peers,
                enable_prometheus=node == "node-1",
                prometheus_port=self.ports["metrics"],
                db_retention_days=36500,
                election_timeout_min=500,
                election_timeout_max=1000,
            )
        self.configure(
            "monitor",
            nodes=[self.address(node) for node in NODES],
            listen=self.address("monitor"),
            interval=0.5,
            output_dir="monitor",
            recovery=f"http://{self.address('recovery')}",
            history={"raw_hours": 87000, "ten_seconds_hours": 87000, "minute_days": 3650, "hour_days": 3650},
        )
        self.configure(
            "recovery",
            nodes=[{**peer, "data_dir": peer["id"]} for peer in peers],
            recovery_dir="recovery",
            listen=self.address("recovery"),
        )

    def __exit__(self, failure: object, *_: object) -> None:
        self.kill(*self.processes)
        for log in sorted(self.folder.glob("*.log")) if failure else []:
            print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n")

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.ports[name]}"

    def configure(self, name: str, **keys: Any) -> None:
        file = self.folder / f"{name}.json"
        file.write_text(json.dumps((json.loads(file.read_text()) if file.exists() else {}) | keys))

    def spawn(self, name: str, program: str, *arguments: str) -> None:
        with open(self.folder / f"{name}.log", "a") as log:
            command = [str(self.programs / program), *arguments]
            self.processes[name] = subprocess.Popen(command, cwd=self.folder, env=ENVIRONMENT, stdout=log, stderr=log)

    def start(self, *names: str) -> None:
        for name in names:
            more = ["--daemon", "--interval", "0.5"] if name == "recovery" else []
            self.spawn(name, "coordinator" if name in NODES else name, "--config", f"{name}.json", *more)

    def serve(self, *names: str) -> None:
        self.start(*names)
        paths = {"monitor": "/api/cluster", "recovery": "/api/plans"}
        until(
            f"{names} to serve", lambda: all(self.fetch(name, paths.get(name, "/api/health/ready")) for name in names)
        )

    def stop(self, *names: str) -> None:
        for name in names:
            self.processes[name].terminate()
            self.processes.pop(name).wait()

    def kill(self, *names: str) -> None:
        for name in names:
            self.processes[name].kill()
            self.processes.pop(name).wait()

    def run(self, program: str, *arguments: str, subfolder: str = "", **variables: str) -> tuple[int, str]:
        done = subprocess.run(
            [self.programs / program, *arguments],
            cwd=self.folder / subfolder,
            env=ENVIRONMENT | variables,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    def fetch(self, name: str, path: str, body: Any = None, key: str = "") -> bytes:
        headers = {"content-type": "application/json"} | ({"idempotency-key": key} if key else {})
        data = None if body is None else json.dumps(body).encode()
        try:
            with OPENER.open(
                urllib.request.Request(f"http://{self.address(name)}{path}", data, headers), timeout=60
            ) as answer:
                return b"" if answer.headers.get_content_type() == "text/event-stream" else bytes(answer.read())
        except urllib.error.HTTPError as error:
            raise OSError(error.code, f"{name} {path}: {error.read()[:400]!r}") from None

    def ask(self, name: str, path: str, body: Any = None, key: str = "") -> Any:
        return json.loads(self.fetch(name, path, body, key))

    def status_code(self, name: str, path: str) -> int:
        try:
            self.fetch(name, path)
        except OSError as error:
            return error.errno or 0
        return 200
