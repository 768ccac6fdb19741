"""A deployment as the manual advises it: a node and a daemon on each host; monitor and workers at the desk."""

import base64
import hashlib
import hmac
import http.client
import json
import os
import re
import secrets
import shlex
import shutil
import ssl
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .host import DESK, SCRIPT_HOST, Host, create_network, named, run
from .receivers import ALERTMANAGER, WEBHOOK, Receiver
from .suite import Suite, Trigger

NODE_PORT, MONITOR_PORT, DAEMON_PORT, PAGER_PORT, ALERTMANAGER_PORT = 8080, 8090, 8070, 8099, 8098
PROXY_PORT = 8097
PAGER = f"http://{DESK}:{PAGER_PORT}"
# A disk has this size, plus room for the finished tasks that the cluster starts with.
DISK_MB, TASKS_PER_MB = 400, 100
POOL = "--labels pool=main"
# The labels that divide workers with their own addresses into two pools: the first worker, and the others.
SMALL_POOL, LARGE_POOL = "image=alder", "image=birch"
CI_HOST, CI_USER = "ci", "jenkins"
# The developers who can log in. Everybody has the same password.
PEOPLE = ("ann", "bob")
PASSWORD = "the judge's password"
# The machines without a node are numbered from here on.
FIRST_OTHER_MACHINE = 21
YEAR = 365 * 86400
AUTHORITY = """[ca]
default_ca = site
[site]
database = issued
unique_subject = no
new_certs_dir = .
rand_serial = yes
default_md = sha256
copy_extensions = copy
policy = any
[any]
commonName = supplied
"""


@dataclass(frozen=True)
class Layout:
    hosts: int
    names: bool
    secure: bool
    # Three workers with ids and a label that tasks require, instead of two anonymous ones.
    has_pool: bool = False
    daemons_know_monitor: bool = False
    # Each host has its own copy of the node's program and shows its reboots. Each worker has a host name and mounts.
    is_separate: bool = False
    # A CI server runs pytest. Each worker has a disk of its own, and every second one can't create namespaces.
    has_suite: bool = False
    # Each worker has an address of its own, instead of the desk's.
    has_worker_addresses: bool = False

    def __str__(self) -> str:
        extras = ", auth and TLS" * self.secure + ", monitor_url" * self.daemons_know_monitor
        extras += ", pytest" * self.has_suite
        return f"{self.hosts} hosts, {'names' if self.names else 'addresses'}{extras}"


@dataclass(frozen=True)
class Programs:
    """Where the programs are. Those named in `mixed` come from `other` on every second host or worker."""

    folder: Path
    other: Path | None = None
    mixed: tuple[str, ...] = ()

    def __truediv__(self, program: str) -> Path:
        return self.folder / program

    def of(self, program: str, number: int) -> Path:
        return self.other / program if self.other and program in self.mixed and number % 2 == 0 else self / program

    def library_folders(self) -> list[Path]:
        """Where the nodes find DuckDB, unless it is compiled into them."""
        listed = "".join(run("ldd", self.of("coordinator", number)) for number in (1, 2))
        return sorted({Path(library).parent for library in re.findall(r"libduckdb.so => (.+) \(", listed)})


class Cluster:
    def __init__(self, layout: Layout, programs: Programs, folder: Path, history_tasks: int = 0) -> None:
        self.layout, self.programs, self.folder = layout, programs, folder
        self.history_tasks = history_tasks
        run("mount", "-t", "tmpfs", "-o", "mode=700", "site", folder)
        (folder / "srv").mkdir()
        (folder / "logs").mkdir()
        run("cc", "-shared", "-fPIC", "-O1", "-o", folder / "shim.so", Path(__file__).with_name("shim.c"), "-ldl")
        kept = {name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ}
        self.environment = {**kept, "HOME": str(folder)}
        if layout.is_separate:
            # A copy of a program does not find a library that lies beside the original.
            self.environment.setdefault("LD_LIBRARY_PATH", ":".join(map(str, programs.library_folders())))
        self.machines: list[Host] = []
        # The machines that are members.
        self.hosts = [self.new_machine() for _ in range(layout.hosts)]
        # The machines of workers and developers, by name.
        self.other_machines: dict[str, Host] = {}
        self.suites: list[Suite] = []
        # A test adds a byte to it when it has run.
        self.tested = folder / "tested"
        self.worker_variables: dict[str, str] = {}
        # A job adds a byte to the first when it has run, and to the second when a bad worker spoils it.
        self.results, self.spoiled = folder / "results", folder / "spoiled"
        self.job = f'. "$TOOLS"; printf . >> {self.results}'
        # What the steady client sets in each task.
        self.task: dict[str, Any] = {"requirements": {"labels": {"pool": "main"}}} if layout.has_pool else {}
        self.task_config: dict[str, Any] = {"env": {"PADDING": "-" * 3000}}
        self.is_recorded = False
        self.receivers = {WEBHOOK: Receiver(PAGER_PORT), ALERTMANAGER: Receiver(ALERTMANAGER_PORT)}
        # The options with which each worker was last started.
        self.offers: dict[int, str] = {}
        # Whether a node's program has been replaced.
        self.is_upgraded = False
        self.monitor: list[subprocess.Popen[bytes]] = []
        self.workers: list[subprocess.Popen[bytes]] = []
        self.secret = secrets.token_hex(32)
        self.tls: ssl.SSLContext | None = None
        self.urls = ",".join(f"{'https://' * layout.secure}{self.address(host)}:{NODE_PORT}" for host in self.hosts)

    def new_machine(self) -> Host:
        environment = {**self.environment, "LD_PRELOAD": str(self.folder / "shim.so")}
        disk_mb = DISK_MB + self.history_tasks // TASKS_PER_MB
        host = Host(len(self.machines) + 1, self.folder, environment, disk_mb)
        self.machines.append(host)

        if self.layout.is_separate:
            host.shows_reboots = True
            self.node_program(host).parent.mkdir(parents=True)
            shutil.copy(self.programs.of("coordinator", host.number), self.node_program(host))
        return host

    def other_machine(self, name: str) -> Host:
        """The machine of that name, which has no node. It boots when it is first asked for."""
        if name not in self.other_machines:
            machine = Host(FIRST_OTHER_MACHINE + len(self.other_machines), self.folder, self.environment, DISK_MB)
            machine.name = name
            for folder in "home", "tmp":
                (machine.disk / folder).mkdir()
            machine.power_on()
            self.other_machines[name] = machine
        return self.other_machines[name]

    def worker_machine(self, number: int) -> Host:
        return self.other_machine(worker_host(number))

    def new_suite(self, host_name: str, user: str, trigger: Trigger) -> Suite:
        host = self.other_machine(host_name)
        if self.layout.secure and trigger is Trigger.PERSON:
            self.log_in(user)
        elif self.layout.secure:
            self.issue_token("operator", subject=user)

        command = [str(self.programs / "holdfast"), "test", "--coordinators", self.urls, *self.access(user)]
        command += ["--label", "pool=main"] * self.layout.has_pool
        variables = {"HOME": f"{host.mount_point}/home", "USER": user}
        self.suites.append(Suite(host, [*command, "pytest"], variables, self.tested, trigger))
        return self.suites[-1]

    @property
    def ci(self) -> Suite:
        return self.suites[0]

    def node_program(self, host: Host) -> Path:
        if self.layout.is_separate:
            return self.folder / f"opt-{host.number}/bin/coordinator"
        return self.programs.of("coordinator", host.number)

    def address(self, host: Host) -> str:
        return f"{host.name}.example" if self.layout.names else host.ip

    def start(self) -> None:
        self.publish_names(self.hosts)
        create_network(self.folder)
        for receiver in self.receivers.values():
            receiver.listen()
        if self.layout.secure:
            self.create_credentials()
        for host in self.hosts:
            self.configure(host)
            host.power_on()
            self.start_node(host)
        if not self.await_leader(60):
            raise RuntimeError("the nodes elected no leader")
        if why := self.history("fill"):
            raise RuntimeError(why)
        for host in self.hosts:
            self.start_daemon(host)
        self.start_monitor()
        self.start_workers()
        if self.layout.has_suite:
            self.new_suite(CI_HOST, CI_USER, Trigger.PUSH)

    def history(self, action: str) -> str | None:
        """Runs `testbed history fill` or `check` if the cluster starts with finished tasks. Returns why it failed."""
        if not self.history_tasks:
            return None
        words = ["builds", "--tasks", str(self.history_tasks), "--coordinators", self.urls, *self.access("admin")]
        command = [str(self.programs / "testbed"), "history", action, *words]
        done = subprocess.run(command, env=self.environment, text=True, capture_output=True)
        return f"the {action} of the history failed: {done.stderr.strip()}" if done.returncode else None

    def stop(self) -> None:
        for suite in self.suites:
            suite.is_over.set()
        for process in self.monitor + self.workers:
            process.kill()
        for host in [*self.machines, *self.other_machines.values()]:
            host.power_off()

    def publish_names(self, hosts: list[Host]) -> None:
        lines = ["127.0.0.1 localhost"] + [f"{host.ip} {host.name}.example" for host in hosts]
        with (self.folder / "hosts").open("a+") as names:
            names.truncate(0)
            names.write("\n".join(lines) + "\n")

    def create_credentials(self) -> None:
        (self.folder / "authority.cnf").write_text(AUTHORITY)
        (self.folder / "issued").touch()
        self.new_key("-x509", "-days", "3650", "-subj", "/CN=site", "-keyout", "ca.key", "-out", "ca.pem")
        self.tls = ssl.create_default_context(cafile=self.folder / "ca.pem")
        (self.folder / "secret").write_text(self.secret)
        for role in "admin", "viewer", "operator", "worker":
            self.issue_token(role)
        self.issue_token("operator", subject="nightly")

    def new_key(self, *words: str) -> None:
        run("openssl", "req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *words, cwd=self.folder)

    def issue_certificate(self, host: Host, seconds_left: int = YEAR) -> None:
        names = f"subjectAltName=DNS:{host.name}.example,IP:{host.ip}"
        self.new_key("-subj", f"/CN={host.name}", "-addext", names, "-keyout", "new.key", "-out", "new.csr")
        start, end = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + s)) for s in (-YEAR, seconds_left))
        signing = "-batch -notext -config authority.cnf -cert ca.pem -keyfile ca.key -in new.csr".split()
        certificate = run("openssl", "ca", *signing, "-startdate", start, "-enddate", end, cwd=self.folder)
        (host.disk / "node.key").write_text((self.folder / "new.key").read_text())
        (host.disk / "node.pem").write_text(certificate)

    def issue_token(self, role: str, expired: bool = False, subject: str = "") -> None:
        holder = ["--role", role, "--subject", subject] if subject else ["--role", role]
        token = run(self.programs / "holdfast", "token", *holder, "--jwt-secret-file", self.folder / "secret")
        if expired:
            header, claims, _ = token.split(".")
            past = {**json.loads(base64.urlsafe_b64decode(claims + "==")), "exp": int(time.time()) - 3600}
            token = signed(f"{header}.{base64url(json.dumps(past).encode())}", self.secret)
        draft = self.folder / "token.new"
        draft.write_text(token.strip())
        draft.replace(self.folder / f"{subject or role}.token")

    def log_in(self, person: str) -> None:
        """Only a login shows that a person is at work. An issued token stands for a service, whatever its subject."""
        login = self.ask(self.hosts[0], "/api/auth/login", {"username": person, "password": PASSWORD}, seconds=30)
        if not login:
            raise RuntimeError(f"{person} can't log in")
        (self.folder / f"{person}.token").write_text(login["token"])

    def configure(self, host: Host) -> None:
        here, ca = host.mount_point, str(self.folder / "ca.pem")
        members = [{"id": other.name, "host": self.address(other), "port": NODE_PORT} for other in self.hosts]
        node: dict[str, Any] = {
            "node_id": host.name,
            "host": self.address(host),
            "port": NODE_PORT,
            "data_dir": f"{here}/data",
            "peers": [member for member in members if member["id"] != host.name],
        }
        daemon: dict[str, Any] = {
            "nodes": [{**member, "data_dir": f"{here}/data"} for member in members],
            "recovery_dir": f"{here}/recovery",
            "listen": f"127.0.0.1:{DAEMON_PORT}",
            "alerts": {"webhook_url": f"{PAGER}/page", "alertmanager_urls": [f"http://{DESK}:{ALERTMANAGER_PORT}"]},
            "recovery_options": {"auto_restart": True},
        }
        if self.layout.daemons_know_monitor:
            daemon["monitor_url"] = f"http://{DESK}:{MONITOR_PORT}"
        if self.layout.secure:
            (host.disk / "secret").write_text(self.secret)
            self.issue_certificate(host)
            password = run(self.programs / "holdfast", "hash-password", stdin=f"{PASSWORD}\n").strip()
            people = [{"username": person, "password_hash": password, "role": "operator"} for person in PEOPLE]
            node |= {"enable_auth": True, "auth_type": "jwt", "jwt_secret_file": f"{here}/secret"}
            node |= {"auth_users": [{"username": "admin", "password_hash": password}, *people]}
            node |= {"enable_tls": True, "cert_path": f"{here}/node.pem", "key_path": f"{here}/node.key", "ca_path": ca}
            daemon |= {"enable_tls": True, "ca_path": ca, "token_file": str(self.folder / "operator.token")}
        (host.disk / "node.json").write_text(json.dumps(node))
        (host.disk / "daemon.json").write_text(json.dumps(daemon))

    def start_node(self, host: Host) -> None:
        host.start("node", f"'{self.node_program(host)}' --config {host.mount_point}/node.json")

    def start_daemon(self, host: Host) -> None:
        command = [*self.recording(f"daemon-{host.number}"), str(self.programs.of("recovery", host.number))]
        host.start("daemon", f"{shlex.join(command)} --config {host.mount_point}/daemon.json --daemon")

    def start_monitor(self) -> None:
        listen = f"{'0.0.0.0' if self.layout.daemons_know_monitor else '127.0.0.1'}:{MONITOR_PORT}"
        words = ["--nodes", *self.urls.split(","), "--listen", listen, "--output-dir", "monitor"]
        command = [*self.recording("monitor"), str(self.programs.of("monitor", 0))]
        self.monitor = [self.start_at_desk("monitor", *command, *words, *self.access("viewer"))]

    def recording(self, observer: str) -> list[str]:
        """The prefix that makes an observer record its input. Each process gets its own file."""
        return ["env", f"TESTBED_RECORD_ROUNDS={self.folder}/{observer}.{time.time_ns()}.rounds"] * self.is_recorded

    def start_workers(self, offer: str = POOL) -> None:
        self.workers = [self.start_worker(number, offer) for number in range(1, 4 if self.layout.has_pool else 3)]

    def start_worker(self, number: int, offer: str = POOL, log: str = "worker") -> "subprocess.Popen[bytes]":
        self.set_tools(number, "")
        self.offers[number] = offer
        words = ["worker", "--slots", "2", "--coordinators", self.urls]
        words += ["--token-file", f"{self.folder}/worker.token"] * self.layout.secure
        words += ["--id", f"worker-{number}", *offer.split()] * self.layout.has_pool
        words += ["--labels", SMALL_POOL if number == 1 else LARGE_POOL] * self.layout.has_worker_addresses

        variables = [f"TOOLS={self.folder}/tools-{number}"]
        variables += [f"HOLDFAST_CA={self.folder}/ca.pem"] * self.layout.secure
        variables += [f"{name}={value}" for name, value in self.worker_variables.items()]
        command = ["env", *variables, str(self.programs.of("holdfast", number))]
        return self.start_at_desk(f"{log}-{number}", *self.worker_place(number, log != "worker"), *command, *words)

    def worker_place(self, number: int, is_clone: bool) -> list[str]:
        """The prefix that gives a worker as much of its own machine as the layout has. It keeps the process id."""
        if not self.layout.has_suite:
            return named(worker_host(number)) if self.layout.is_separate else []

        machine = self.other_machine("clone") if is_clone else self.worker_machine(number)
        here = machine.mount_point
        script = f'mount --bind {machine.disk} {here}; export HOME={here}/home TMPDIR={here}/tmp; exec "$@"'

        prefix = ["nsenter", "--target", str(machine.init), "--net"] * self.layout.has_worker_addresses
        prefix += [*named(worker_host(number)), "sh", "-ec", script, "sh"]
        if number % 2 == 0:
            # As in a container, the worker has to unpack the files in place.
            prefix += ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
        return prefix

    def workers_in_state(self, state: str) -> list[str]:
        for host in self.hosts:
            if listed := self.ask(host, "/api/workers"):
                return [worker["worker_id"] for worker in listed["workers"] if worker["state"] == state]
        return []

    def start_dead_workers(self) -> None:
        for number, worker in enumerate(self.workers, 1):
            if worker.poll() is not None:
                self.workers[number - 1] = self.start_worker(number, self.offers[number])

    def stop_workers(self) -> None:
        for worker in self.workers:
            worker.terminate()
        for worker in self.workers:
            worker.wait(60)

    def set_tools(self, worker: int, script: str) -> None:
        """Sets what every job on that worker runs first. It stands for the state of the worker's machine."""
        (self.folder / f"tools-{worker}").write_text(script + "\n")

    def dials(self, name: str) -> Path:
        """The file that shim.c reads for a program at the desk. Each has its own clock, as if on a host of its own."""
        path = self.folder / f"{name}.dials"
        if not path.exists():
            path.write_bytes(bytes(16))
        return path

    def start_at_desk(self, log: str, *command: str) -> "subprocess.Popen[bytes]":
        shim = {"LD_PRELOAD": str(self.folder / "shim.so"), "TESTBED_HOST_DIALS": str(self.dials(log))}
        environment = {**self.environment, **shim}
        with (self.folder / "logs" / f"{log}.log").open("a") as output:
            return subprocess.Popen(
                command, cwd=self.folder, env=environment, stdout=output, stderr=output, start_new_session=True
            )

    def access(self, role: str) -> list[str]:
        return ["--ca", f"{self.folder}/ca.pem", "--token-file", f"{self.folder}/{role}.token"] * self.layout.secure

    def holdfast(self, *words: str, on: Host | None = None) -> str:
        """What the command prints for an operator at the desk, or on a host."""
        return self.command(*words, on=on).stdout

    def order(self, *words: str, on: Host | None = None) -> None:
        """Runs a command without which the trial would not be the one that was drawn."""
        if (done := self.command(*words, on=on)).returncode:
            raise RuntimeError(f"holdfast {' '.join(words)}: {done.stderr.strip()}")

    def operator_variables(self) -> dict[str, str]:
        variables = {**self.environment, "HOLDFAST_COORDINATORS": self.urls}
        if self.layout.secure:
            variables["HOLDFAST_CA"] = f"{self.folder}/ca.pem"
            variables["HOLDFAST_TOKEN_FILE"] = f"{self.folder}/admin.token"
            variables["HOLDFAST_RECOVERY_TOKEN_FILE"] = f"{self.folder}/operator.token"
        return variables

    def command(self, *words: str, on: Host | None = None) -> "subprocess.CompletedProcess[str]":
        command = [*(on.enter() if on else []), str(self.programs / "holdfast"), *words]
        return subprocess.run(command, env=self.operator_variables(), cwd=self.folder, text=True, capture_output=True)

    def ask(self, host: Host | None, path: str, body: object = None, seconds: float = 1.5, user: str = "admin") -> Any:
        """Asks a node, or else the monitor, on a new connection. Returns None unless the request succeeds."""
        name, port = (self.address(host), NODE_PORT) if host else ("127.0.0.1", MONITOR_PORT)
        headers = {"content-type": "application/json"}
        source = (SCRIPT_HOST, 0) if user == "nightly" else None
        connection = http.client.HTTPConnection(name, port, timeout=seconds, source_address=source)
        if host and self.tls:
            connection = http.client.HTTPSConnection(
                name, port, timeout=seconds, source_address=source, context=self.tls
            )
            headers["authorization"] = "Bearer " + (self.folder / f"{user}.token").read_text()
        try:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            return json.load(response) if response.status < 300 else None
        except (OSError, ValueError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def leader(self) -> Host | None:
        return next(
            (host for host in self.hosts if (self.ask(host, "/api/status") or {}).get("role") == "leader"), None
        )

    def await_leader(self, seconds: float) -> Host | None:
        deadline = time.monotonic() + seconds
        while not (leader := self.leader()) and time.monotonic() < deadline:
            time.sleep(0.2)
        return leader

    def steps_taken(self) -> list[dict[str, Any]]:
        """The steps that the daemons have announced in their audits."""
        audits = [audit for host in self.machines for audit in host.disk.glob("recovery/audit*")]
        lines = [line for audit in audits for line in audit.read_text().splitlines() if line.endswith("}")]
        return [record["step"] for record in map(json.loads, lines) if record.get("phase") == "intent"]


def worker_host(number: int) -> str:
    """The name of a worker's host, where the layout gives it one."""
    return f"runner-{number}"


def signed(header_and_claims: str, secret: str) -> str:
    signature = hmac.digest(secret.encode(), header_and_claims.encode(), hashlib.sha256)
    return f"{header_and_claims}.{base64url(signature)}"


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
