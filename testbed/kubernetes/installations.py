"""The ways in which Holdfast gets onto the lab, and what can be asked of it there. One is installed at a time."""

import hashlib
import json
import random
import tempfile
from functools import partial
from pathlib import Path

from . import image, lab
from .lab import HERE, REPOSITORY, Endpoint, Namespace, Object, Pod
from .pager import PAGER_URL
from .waiting import Failure, run, wait_until

HOLDFAST = Namespace("holdfast")
CI = Namespace("ci")
CHART = REPOSITORY / "deploy/helm/holdfast"
VALUES = HERE / "manifests/values.yaml"
# The commit of 0.3.0, the last release without a chart.
RELEASED_COMMIT = "d1c87e1"
# The commit of 0.4.0, the last release with one.
RELEASED_CHART_COMMIT = "9eaf0cb"
NODE_PORT = 8080
MONITOR_PORT = 8090
# These incidents are about the past, and stay open for minutes after the event that caused them.
LINGERING = "keeps_crashing", "worker_keeps_crashing"


def full_name(service: str) -> str:
    return f"{service}.{HOLDFAST.name}.svc.cluster.local"


def troubles_in(verdict: Object) -> list[Object]:
    """The incidents that are more than a note, and not about the past."""
    return [one for one in verdict["incidents"] if one["severity"] != "info" and one["cause"] not in LINGERING]


def describe(incident: Object) -> str:
    title = (incident.get("account") or {}).get("title") or incident.get("summary") or incident.get("title")
    return f"{incident.get('cause')}[{','.join(incident['nodes'])}] ({title})"


def remove_installation() -> None:
    record_path().unlink(missing_ok=True)
    # Those of the installation before. The containers that are ended below may write for another moment.
    lab.free_volumes()

    present = [namespace for namespace in (HOLDFAST, CI) if namespace.exists()]
    for namespace in present:
        run("kubectl", "delete", "namespace", namespace.name, "--wait=false")
        namespace.kubectl("delete", "statefulsets,deployments,replicasets,pods", "--all", "--force", "--wait=false")
    run(
        "kubectl",
        "delete",
        "clusterroles,clusterrolebindings",
        f"holdfast-recovery-{HOLDFAST.name}",
        "--ignore-not-found",
    )
    wait_until(lambda: not any(namespace.exists() for namespace in present), "the namespaces to be deleted", 180)


def record_path() -> Path:
    """The file with the fingerprint of an installation that is fit for another event."""
    return lab.state_folder() / "installed"


class Installation:
    is_secure = False
    # Whether it has workers, a monitor and a recovery daemon.
    is_complete = True
    # Whether its workers can run pytest from the start. Those of 0.3.0 hang in a container.
    runs_suites = True
    # Where an operator runs `holdfast`.
    operators_pod = "coordinator-0"
    # The release whose programs it begins with, under the image tag of the same name.
    released_commit = ""

    def __init__(self) -> None:
        self.replicas = 3

    def apply(self) -> None:
        raise NotImplementedError

    def fingerprint(self) -> str:
        folders = REPOSITORY / "deploy/helm", HERE / "manifests", HERE / "suite"
        files = sorted(path for folder in folders for path in folder.rglob("*") if path.is_file())
        digest = hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()
        return f"{type(self).__name__} {digest} {image.version_of('lab')}"

    def is_reusable(self) -> bool:
        return record_path().exists() and record_path().read_text() == self.fingerprint()

    def prepare_kubernetes(self) -> None:
        """Does what an administrator has done before the installation."""
        lab.set_machines(is_strict=False)

    def create(self) -> None:
        for namespace in HOLDFAST, CI:
            run("kubectl", "create", "namespace", namespace.name)
        self.prepare_kubernetes()
        self.apply()
        self.await_calm(300)

        CI.kubectl("create", "configmap", "suite", "--from-file", HERE / "suite")
        CI.kubectl("create", "--filename", HERE / "manifests/runner.yaml")
        wait_until(lambda: CI.pod("runner").is_ready, "the CI job's pod")

    def client(self) -> Endpoint:
        """The Service, with the credentials that a CI job has at this moment."""
        secret = CI.secret("holdfast-ci") if self.is_secure else {}
        address = HOLDFAST.address_of("holdfast")
        return Endpoint(address, NODE_PORT, full_name("holdfast"), secret.get("ca.crt", ""), secret.get("token", ""))

    def node(self, pod: Pod) -> Endpoint:
        secret = HOLDFAST.secret("holdfast-admin") if self.is_secure else {}
        name = f"{pod.name}.coordinator"
        return Endpoint(pod.address, NODE_PORT, name, secret.get("ca.crt", ""), secret.get("token", ""))

    def monitor(self) -> Endpoint:
        secret = HOLDFAST.secret("holdfast-admin") if self.is_secure else {}
        address = HOLDFAST.address_of("monitor")
        token = secret.get("monitor.token", "")
        return Endpoint(address, MONITOR_PORT, full_name("monitor"), secret.get("ca.crt", ""), token)

    def holdfast(self, *words: str, seconds: float = 300) -> str:
        return HOLDFAST.kubectl("exec", self.operators_pod, "--", "holdfast", *words, seconds=seconds)

    def members(self) -> list[Object]:
        return list(self.client().ask("/api/cluster/members")["members"])

    def cluster_id(self) -> str:
        return str(wait_until(lambda: self.client().ask("/api/status")["cluster_id"], "the cluster's id"))

    def leader(self) -> Pod:
        names = wait_until(lambda: [member["node_id"] for member in self.members() if member["leader"]], "a leader")
        return HOLDFAST.pod(names[0])

    def follower(self) -> Pod:
        """Any follower, so that the events don't use up one node's budget of repairs."""
        leader = self.leader()
        return random.choice([pod for pod in HOLDFAST.pods("coordinator") if pod.name != leader.name])

    def records(self) -> list[Object]:
        """The monitor's records of incidents, open or ended."""
        answer = wait_until(lambda: self.monitor().ask("/api/history/incidents"), "the monitor's records")
        return list(answer["incidents"])

    def check_pods(self) -> None:
        for owner in HOLDFAST.get("statefulsets")["items"] + HOLDFAST.get("deployments")["items"]:
            status = owner["status"]
            counts = {status.get(count, 0) for count in ("replicas", "readyReplicas", "updatedReplicas")}
            is_seen = status.get("observedGeneration") == owner["metadata"]["generation"]
            if not is_seen or counts != {owner["spec"]["replicas"]}:
                raise Failure(f"{owner['metadata']['name']} is not rolled out")

        if unready := [pod.name for pod in HOLDFAST.pods() if not pod.is_ready]:
            raise Failure(f"{', '.join(unready)} is not ready")

    def check_members(self) -> None:
        members = self.members()
        working = sorted(member["node_id"] for member in members if member["voter"] and member["reachable"])
        expected = [f"coordinator-{ordinal}" for ordinal in range(self.replicas)]
        if working != expected or len(members) != self.replicas:
            raise Failure(f"of {len(members)} members, the working voters are {', '.join(working)}")

    def is_calm(self) -> bool:
        """Raises a Failure with the first thing that is not as it should be."""
        self.check_pods()
        self.check_members()
        if self.is_complete:
            verdict = self.monitor().ask("/api/incidents")
            if troubles := troubles_in(verdict):
                raise Failure(f"the monitor shows {', '.join(map(describe, troubles))}")
            if verdict["service"]["state"] != "serving":
                raise Failure(f"the monitor says {verdict['service']['headline']!r}")
        return True

    def await_calm(self, seconds: float = 180) -> None:
        wait_until(self.is_calm, "the cluster to be well", seconds)


class Chart(Installation):
    """`helm install`, with the defaults but for small requests."""

    is_secure = True
    operators_pod = "controller-0"
    values: tuple[str | Path, ...] = "--values", VALUES

    def helm(self, *words: str | Path) -> str:
        return run("helm", "--namespace", HOLDFAST.name, *words, seconds=600)

    def apply(self) -> None:
        self.helm("install", "holdfast", CHART, *self.values)

    def upgrade(self, *flags: str | Path) -> None:
        # Helm would refuse to change a field that an earlier event has set with kubectl.
        self.helm("upgrade", "holdfast", CHART, "--reuse-values", "--force-conflicts", *flags)

    def resize(self, replicas: int) -> None:
        self.replicas = replicas
        self.upgrade("--set", f"replicas={replicas}")
        self.await_calm(240)


class Strict(Chart):
    """The chart on a guarded cluster: no zones, tainted machines, a foreign user id, `restricted`, and a quota."""

    values = (
        *Chart.values,
        "--values",
        CHART.parent / "examples/quota.yaml",
        "--values",
        HERE / "manifests/strict.yaml",
    )

    def prepare_kubernetes(self) -> None:
        lab.set_machines(is_strict=True)
        run("kubectl", "label", "namespace", HOLDFAST.name, CI.name, "pod-security.kubernetes.io/enforce=restricted")
        # What the example's comment adds up: there is room for a hook's pod, but not for another worker.
        HOLDFAST.kubectl("create", "quota", "tight", "--hard", "limits.cpu=14,limits.memory=19.5Gi")

        # Resources alone would now draw every node to the last machine.
        filler = (HERE / "manifests/filler.yaml").read_text()
        for machine in lab.MACHINES[:-1]:
            capacity = lab.get(f"/api/v1/nodes/{machine}")["status"]["capacity"]
            half = filler.replace("CORES", str(int(capacity["cpu"]) / 2)).replace("MACHINE", machine)
            wait_until(partial(CI.kubectl, "create", "--filename", "-", stdin=half), "the filler's admission", 30)


class OwnCertificate(Chart):
    """The chart, with the nodes' certificate in a Secret as cert-manager keeps it."""

    values = (*Chart.values, "--set", "security.existingSecrets={holdfast-coordinator-tls}")

    def prepare_kubernetes(self) -> None:
        super().prepare_kubernetes()
        self.issue_certificate()

    def issue_certificate(self) -> str:
        """Stores a new certificate from a new CA in one write, and returns it."""
        names = ["localhost", "holdfast", f"holdfast.{HOLDFAST.name}.svc", full_name("holdfast")]
        names += [f"coordinator-{ordinal}.coordinator" for ordinal in range(self.replicas)]
        extensions = (
            "basicConstraints=CA:FALSE",
            "extendedKeyUsage=serverAuth,clientAuth",
            "subjectAltName=" + ",".join(f"DNS:{name}" for name in names),
        )

        with tempfile.TemporaryDirectory() as folder:
            create = "env", "-C", folder, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "90"
            run(*create, "-subj", "/CN=issuer", "-keyout", "ca.key", "-out", "ca.crt")
            signed = "-CA", "ca.crt", "-CAkey", "ca.key", *(word for one in extensions for word in ("-addext", one))
            run(*create, "-subj", "/CN=holdfast", "-keyout", "tls.key", "-out", "tls.crt", *signed)
            files = {name: Path(folder, name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}

        metadata = {"name": "holdfast-coordinator-tls"}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": files}
        HOLDFAST.kubectl("apply", "--filename", "-", stdin=json.dumps(secret))
        return files["tls.crt"].strip()


class ReleasedChart(Chart):
    """The last release's chart, with its programs."""

    released_commit = RELEASED_CHART_COMMIT

    def apply(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            export(self.released_commit, Path(folder), "deploy/helm", "alerts", "dashboards")
            chart = Path(folder, CHART.relative_to(REPOSITORY))
            self.helm("install", "holdfast", chart, *self.values, "--set", f"image.tag={self.released_commit}")


class Template(Chart):
    """The chart as Argo CD applies it."""

    def apply(self) -> None:
        rendered = self.helm("template", "holdfast", CHART, "--values", VALUES, "--skip-tests")
        run("kubectl", "apply", "--filename", "-", stdin=rendered)


class Released(Installation):
    """The Kustomize folder of 0.3.0, with today's programs."""

    def apply(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            export(RELEASED_COMMIT, Path(folder), "deploy/kubernetes")
            apply_kustomization(Path(folder, "deploy/kubernetes/base"), self.released_commit or "lab")


class ReleasedWithItsPrograms(Released):
    released_commit = RELEASED_COMMIT
    runs_suites = False


class Guide(Installation):
    """Three bare nodes, as the operator guide has them."""

    is_complete = False

    def apply(self) -> None:
        HOLDFAST.kubectl("apply", "--filename", HERE / "manifests/guide.yaml")

    def client(self) -> Endpoint:
        running = [pod for pod in HOLDFAST.pods("coordinator") if pod.is_ready]
        if not running:
            raise Failure("no node runs")
        return self.node(random.choice(running))


def export(commit: str, folder: Path, *paths: str) -> None:
    run("git", "-C", REPOSITORY, "archive", "--output", folder / "tar", commit, *paths)
    run("tar", "-C", folder, "-xf", folder / "tar")


def apply_kustomization(folder: Path, tag: str) -> None:
    """Applies it with what an overlay would add: the lab's image, small requests, and the pager."""
    objects = lab.objects_in(run("kubectl", "create", "--kustomize", folder, "--dry-run=client", "--output", "json"))

    for one in objects:
        pod = one.get("spec", {}).get("template", {}).get("spec", {})
        for container in pod.get("containers", []) + pod.get("initContainers", []):
            container["image"] = f"{image.NAME}:{tag}"
            container.setdefault("resources", {})["requests"] = {"cpu": "50m", "memory": "16Mi"}

        if config := one.get("data", {}).get("recovery_config.json"):
            with_pager = json.loads(config) | {"alerts": {"webhook_url": PAGER_URL}}
            one["data"]["recovery_config.json"] = json.dumps(with_pager)

    listed = {"apiVersion": "v1", "kind": "List", "items": objects}
    run("kubectl", "apply", "--filename", "-", stdin=json.dumps(listed))
