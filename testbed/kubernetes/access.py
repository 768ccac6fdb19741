"""A healthy cluster, as a new user, a CI job and an operator reach it."""

import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from .installations import HOLDFAST, MONITOR_PORT, NODE_PORT, VALUES, OwnCertificate, describe, troubles_in
from .lab import HERE, MACHINES, Endpoint, Refusal
from .trial import Trial
from .waiting import Failure, attempt, ending_of, wait_until

# A Service picks one of three nodes for each call, so this many calls meet every node.
STATUS_CALLS = 12


@contextlib.contextmanager
def forwarding(line: str, port: int) -> Iterator[None]:
    """Keeps a `kubectl port-forward` running."""

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    quiet = subprocess.DEVNULL
    with subprocess.Popen(["bash", "-c", f"exec {line}"], stdout=quiet, stderr=quiet) as forwarder:
        try:
            wait_until(is_listening, f"`{line}` to listen", 20)
            yield
        finally:
            forwarder.kill()


def status_of_refusal(endpoint: Endpoint, path: str) -> int | None:
    try:
        endpoint.ask(path)
        return None
    except Refusal as refusal:
        return refusal.status


def first_install(trial: Trial) -> None:
    """An installation spreads the nodes, leaves no incident although names are cached for 30 s, and runs a suite."""
    wait_until(lambda: trial.ci.green_runs or trial.ci.failures, "a run to end", 250)
    for record in trial.installation.records():
        trial.expect(False, f"the installation is on record as {describe(record)}")

    machines = sorted(pod.machine for pod in HOLDFAST.pods("coordinator"))
    trial.expect(machines == list(MACHINES), f"the nodes are on {', '.join(machines)}")


def notes(trial: Trial) -> None:
    """Every command in the chart's notes works when it is pasted, and the password that they print logs in."""
    text = trial.chart.helm("get", "notes", "holdfast")
    lines = re.findall(r"(?m)^ +((?:kubectl|helm|holdfast) .*)$", text)
    project = Path(shutil.copytree(HERE / "suite", trial.folder / "project"))

    printed = {}
    for line in lines:
        if "port-forward" in line:
            trial.undo.enter_context(forwarding(line, MONITOR_PORT))
        else:
            printed[line] = trial.paste(line, project).stdout

    def printed_by(words: str) -> str:
        if found := [output for line, output in printed.items() if words in line]:
            return found[0]
        raise Failure(f"no command in the notes has {words!r}")

    trial.expect("passed" in printed_by("holdfast test"), "the first suite does not say that it has passed")
    view = Endpoint("127.0.0.1", MONITOR_PORT, "localhost", HOLDFAST.secret("holdfast-admin")["monitor-ca.crt"])
    login = view.ask("/api/auth/login", {"username": "admin", "password": printed_by("password").strip()})
    replace(view, token=login["token"]).ask("/api/incidents")


def helm_test(trial: Trial) -> None:
    """`helm test` runs a task on each of two pools."""
    chart = trial.chart
    trial.undo.callback(chart.upgrade, "--reset-values", "--values", VALUES)
    chart.upgrade("--set", "workers.pools.large.replicas=1")
    chart.await_calm()

    printed = chart.helm("test", "holdfast", "--logs")
    trial.log(printed)
    for pool in "default", "large":
        trial.expect(pool in printed, f"helm test does not mention the pool {pool}")


def security(trial: Trial) -> None:
    """Nodes and monitor ask for a token over TLS, each pod has only its own Secret, and nobody advises chmod."""
    chart = trial.chart
    for endpoint, path in (chart.client(), "/api/tasks"), (chart.monitor(), "/api/incidents"):
        trial.expect(status_of_refusal(replace(endpoint, token=""), path) == 401, f"{endpoint.name} needs no token")

    for pod in HOLDFAST.pods():
        spec = json.dumps(HOLDFAST.get(f"pods/{pod.name}")["spec"])
        secrets = set(re.findall(r'(?:"secretName"|"secretKeyRef": \{"name"): "([^"]+)"', spec))
        trial.expect(secrets <= {f"holdfast-{pod.app}"}, f"{pod.name} has the Secrets {sorted(secrets)}")
        log = HOLDFAST.kubectl("logs", pod.name, "--all-containers")
        trial.expect("chmod" not in log, f"{pod.name} advises chmod")


def status_anywhere(trial: Trial) -> None:
    """`holdfast status` finds the cluster healthy through the Service, in each kind of pod, and by port-forward."""

    def check(place: str, *command: str | Path) -> None:
        done = attempt(*command)
        if not done.stdout.startswith("{"):
            trial.expect(False, f"{place}, status {ending_of(done)}")
            return

        verdict = json.loads(done.stdout)["verdict"]
        service = verdict["service"]
        trial.expect(service["state"] == "serving", f"{place}, status says {service['headline']!r}")
        for incident in troubles_in(verdict):
            trial.expect(False, f"{place}, status shows {describe(incident)}")

    installation = trial.installation
    for _ in range(STATUS_CALLS):
        check("through the Service", *trial.ci.holdfast("status", "--json"))
    for pod in installation.operators_pod, "recovery-0":
        check(f"in {pod}", *HOLDFAST.command("exec", pod, "--", "holdfast", "status", "--json"))

    client = installation.client()
    flags = ["--coordinators", f"{'https' if installation.is_secure else 'http'}://localhost:{NODE_PORT}"]
    if installation.is_secure:
        for flag, content in ("--ca", client.authorities), ("--token-file", client.token):
            file = trial.folder / flag.removeprefix("--")
            file.touch(mode=0o600)
            file.write_text(content)
            flags += [flag, str(file)]
    with forwarding(f"kubectl -n {HOLDFAST.name} port-forward service/holdfast {NODE_PORT}", NODE_PORT):
        check("through port-forward", "holdfast", "status", "--json", *flags)


def service_broken(trial: Trial) -> None:
    """The Service selects no pod while every node is well. The monitor notices, because it probes that address."""

    def select(app: str) -> None:
        HOLDFAST.kubectl("patch", "service", "holdfast", "--patch", json.dumps({"spec": {"selector": {"app": app}}}))

    select("misspelled")
    trial.undo.callback(select, "coordinator")
    incident = trial.await_incident("client_path", "holdfast")
    if incident["account"]["next_step"].get("command"):
        trial.follow_advice(incident)


def rotate(trial: Trial, kind: str, secret: str, key: str) -> None:
    """The entry `key` of the Secret has to change, and nothing of its old value may stay."""
    before = HOLDFAST.secret(secret)[key]
    trial.log(trial.chart.holdfast("kubernetes", "rotate", kind, seconds=900))
    trial.expect(before not in HOLDFAST.secret(secret)[key], f"{key} of {secret} still has its old value")


def rotate_token_secret(trial: Trial) -> None:
    """The key that signs tokens is replaced under load, and a token from before is refused."""
    before = trial.chart.client()
    rotate(trial, "token-secret", "holdfast-coordinator", "token.keyring")
    wait_until(lambda: status_of_refusal(before, "/api/tasks?limit=1") == 401, "the old token to be refused", 30)


def rotate_ca(trial: Trial) -> None:
    """The nodes' CA is replaced under load."""
    rotate(trial, "ca", "holdfast-ci", "ca.crt")


def rotate_cluster_secret(trial: Trial) -> None:
    """The secret by which the nodes know each other is replaced under load."""
    rotate(trial, "cluster-secret", "holdfast-coordinator", "cluster.keyring")


def rotate_monitor_ca(trial: Trial) -> None:
    """The CA of the monitor and the daemon is replaced under load."""
    rotate(trial, "monitor-ca", "holdfast-admin", "monitor-ca.crt")


def rotate_passwords(trial: Trial) -> None:
    """The admin's password is replaced under load, and the new one logs in."""
    rotate(trial, "passwords", "holdfast-admin", "password")
    login = {"username": "admin", "password": HOLDFAST.secret("holdfast-admin")["password"]}
    replace(trial.chart.client(), token="").ask("/api/auth/login", login)


def issuer_renewed(trial: Trial) -> None:
    """An issuer replaces the nodes' certificate and its CA in one write, and every node comes to show the new one."""
    renewed = ssl.PEM_cert_to_DER_cert(OwnCertificate().issue_certificate())

    def is_shown_everywhere() -> bool:
        shown = [ssl.get_server_certificate((pod.address, NODE_PORT)) for pod in HOLDFAST.pods("coordinator")]
        return all(ssl.PEM_cert_to_DER_cert(certificate) == renewed for certificate in shown)

    wait_until(is_shown_everywhere, "the nodes to show the new certificate", 300)
    # Workers and other clients make new connections meanwhile.
    runs = trial.ci.green_runs
    wait_until(lambda: trial.ci.green_runs > runs + 1 or trial.ci.failures, "two more runs")
