"""Routine work with a chart. What has to hold was decided without a look at this one."""

import json
import time
from dataclasses import replace

from . import lab
from .access import status_of_refusal
from .failures import await_replacement
from .installations import CHART, CI, HOLDFAST, NODE_PORT, Chart
from .lab import Endpoint, Namespace, Object
from .lifecycle import claims
from .trial import Trial
from .waiting import Failure, attempt, ending_of, run, wait_until

NEIGHBOUR = Namespace("neighbour")
# Helm takes no more than 53 characters.
LONGEST_NAME = "holdfast-for-the-nightly-tests-of-the-payments-branch"
# Helm reads it from a file as a float, and prints that as 8.388608e+06.
LARGE_NUMBER = 8388608
OTHER_PORT = 9000
LARGER_SIZE = "21Gi"
# Long enough for the controller to begin a restart, which it must not.
HOLD_SECONDS = 10


def restarts() -> dict[str, int]:
    """How often the containers of each running pod have restarted, by the pod's uid."""
    return {
        pod["metadata"]["uid"]: sum(one["restartCount"] for one in pod["status"].get("containerStatuses", []))
        for pod in HOLDFAST.get("pods")["items"]
        if pod["status"]["phase"] == "Running"
    }


def secrets() -> dict[str, Object]:
    listed = HOLDFAST.get("secrets?labelSelector=owner!%3Dhelm")["items"]
    return {secret["metadata"]["name"]: secret.get("data", {}) for secret in listed}


def history(chart: Chart) -> list[Object]:
    return list(json.loads(chart.helm("history", "holdfast", "--output", "json")))


def values_of(chart: Chart) -> Object:
    return dict(json.loads(chart.helm("get", "values", "holdfast", "--output", "json")))


def keep_values(trial: Trial) -> None:
    """Puts the release's values back when the event ends."""
    file = trial.folder / "earlier-values.json"
    file.write_text(json.dumps(values_of(trial.chart)))
    trial.undo.callback(trial.chart.upgrade, "--reset-values", "--values", file)


def voters_at(endpoint: Endpoint) -> int:
    return sum(member["voter"] and member["reachable"] for member in endpoint.ask("/api/cluster/members")["members"])


def run_task(endpoint: Endpoint, task_id: str) -> None:
    task = {"task_id": task_id, "type": "command", "config": {"command": "true"}}
    wait_until(lambda: endpoint.ask("/api/tasks", task), f"{endpoint.name} to accept a task", 30)
    wait_until(lambda: endpoint.ask(f"/api/tasks/{task_id}")["state"] == "completed", f"{task_id} to complete", 60)


def run_helm_test(trial: Trial) -> None:
    printed = trial.chart.helm("test", "holdfast", "--logs")
    trial.log(printed)
    trial.expect("Succeeded" in printed, "helm test runs no test")


def remove_neighbour(release: str) -> None:
    if NEIGHBOUR.exists():
        run("helm", "--namespace", NEIGHBOUR.name, "uninstall", release, "--ignore-not-found")
        run("kubectl", "delete", "namespace", NEIGHBOUR.name, "--wait=false")
        NEIGHBOUR.kubectl("delete", "pods", "--all", "--force", "--wait=false")
        wait_until(lambda: not NEIGHBOUR.exists(), "the second namespace to be deleted")


def install_neighbour(trial: Trial, release: str) -> str:
    """Installs a small second cluster, which has no CI namespace and pages nobody. Returns Helm's refusal, if any."""
    values = values_of(trial.chart)
    del values["ci"], values["recovery"]["config"]
    values["workers"]["defaults"]["replicas"] = 1
    file = trial.folder / "neighbour.json"
    file.write_text(json.dumps(values))

    lab.free_volumes()
    run("kubectl", "create", "namespace", NEIGHBOUR.name)
    trial.undo.callback(remove_neighbour, release)
    done = attempt("helm", "--namespace", NEIGHBOUR.name, "install", release, CHART, "--values", file)
    return ending_of(done) if done.returncode else ""


def await_neighbour() -> Endpoint:
    def serving() -> Endpoint | None:
        for owner in NEIGHBOUR.get("statefulsets")["items"] + NEIGHBOUR.get("deployments")["items"]:
            if owner["status"].get("readyReplicas", 0) != owner["spec"]["replicas"]:
                raise Failure(f"{owner['metadata']['name']} is not ready")

        admin = NEIGHBOUR.secret("holdfast-admin")
        name = f"holdfast.{NEIGHBOUR.name}.svc.cluster.local"
        endpoint = Endpoint(NEIGHBOUR.address_of("holdfast"), NODE_PORT, name, admin["ca.crt"], admin["token"])
        return endpoint if voters_at(endpoint) == 3 else None

    return wait_until(serving, "the second cluster to form")


def upgrade_unchanged(trial: Trial) -> None:
    """An upgrade that changes nothing restarts no pod, and changes no Secret."""
    pods, before = restarts(), secrets()
    trial.chart.upgrade()
    time.sleep(HOLD_SECONDS)
    trial.expect(restarts() == pods, "a pod is replaced or restarted")
    trial.expect(secrets() == before, "a Secret changes")


def restart_everything(trial: Trial) -> None:
    """`kubectl rollout restart` replaces the pods of every workload at once. Each comes back without a crash."""
    before = restarts()
    workloads = HOLDFAST.kubectl("get", "statefulsets,deployments", "--output", "name").split()
    HOLDFAST.kubectl("rollout", "restart", *workloads)
    wait_until(lambda: not before.keys() & restarts().keys(), "every pod to be replaced", 180)
    trial.installation.await_calm()
    trial.expect(not any(restarts().values()), "a new pod has crashed")


def newer_chart(trial: Trial) -> None:
    """The release moves to a chart that differs only in its version, and is rolled back."""
    chart = trial.chart
    version = "99.0.0"
    revision = max(entry["revision"] for entry in history(chart) if entry["status"] == "deployed")
    run("helm", "package", CHART, "--version", version, "--destination", trial.folder)

    trial.undo.callback(chart.helm, "rollback", "holdfast", str(revision), "--force-conflicts")
    chart.helm("upgrade", "holdfast", trial.folder / f"holdfast-{version}.tgz", "--reuse-values", "--force-conflicts")
    chart.await_calm()


def larger_volumes(trial: Trial) -> None:
    """A larger `storage.size` is accepted, or is refused without harm and then set in the manual's way."""
    chart = trial.chart
    pods, volumes = restarts(), claims()

    def size() -> str:
        (claim,) = HOLDFAST.get("statefulsets/coordinator")["spec"]["volumeClaimTemplates"]
        return str(claim["spec"]["resources"]["requests"]["storage"])

    def allow_expansion(is_allowed: bool) -> None:
        run("kubectl", "patch", "storageclass", "lab", "--patch", json.dumps({"allowVolumeExpansion": is_allowed}))

    def orphan_nodes() -> None:
        HOLDFAST.kubectl("delete", "statefulset", "coordinator", "--cascade=orphan", "--ignore-not-found")

    # The lab's volumes don't grow, so later claims need the old size again.
    keep_values(trial)
    trial.undo.callback(orphan_nodes)
    allow_expansion(True)
    trial.undo.callback(allow_expansion, False)

    larger = "--set", f"coordinator.storage.size={LARGER_SIZE}"
    try:
        chart.upgrade(*larger)
    except Failure as refusal:
        trial.log(str(refusal))
        chart.await_calm(20)
        trial.expect(restarts() == pods, "the refused upgrade restarts a pod")

        names = [f"data-{pod.name}" for pod in HOLDFAST.pods("coordinator")]
        patch = json.dumps({"spec": {"resources": {"requests": {"storage": LARGER_SIZE}}}})
        HOLDFAST.kubectl("patch", "persistentvolumeclaim", *names, "--patch", patch)
        orphan_nodes()
        chart.upgrade(*larger)

    chart.await_calm()
    trial.expect(history(chart)[-1]["status"] == "deployed", "the release is not deployed")
    trial.expect(size() == LARGER_SIZE, f"the StatefulSet asks for {size()}")
    trial.expect(claims() == volumes, "a volume is replaced")


def second_namespace(trial: Trial) -> None:
    """A release of the same name in another namespace shares no data, and its removal leaves the first alone."""
    chart = trial.chart

    def cluster_wide() -> set[str]:
        return set(run("kubectl", "get", "clusterroles,clusterrolebindings", "--output", "name").split())

    before = chart.cluster_id(), restarts(), secrets(), cluster_wide()
    ours = wait_until(trial.client.submit, "a task to be accepted", 30)
    if refusal := install_neighbour(trial, "holdfast"):
        raise Failure(f"the second installation {refusal}")

    neighbour = await_neighbour()
    theirs = f"neighbour-{trial.client.prefix}"
    run_task(neighbour, theirs)
    trial.expect(status_of_refusal(neighbour, f"/api/tasks/{ours}") == 404, "the second cluster has the first's task")
    trial.expect(trial.client.state_of(theirs) == "unknown", "the first cluster has the second's task")

    remove_neighbour("holdfast")
    after = chart.cluster_id(), restarts(), secrets(), cluster_wide()
    for what, old, new in zip(("id", "pods", "Secrets", "cluster-wide roles"), before, after, strict=True):
        trial.expect(old == new, f"the second release changes the first's {what}")


def restricted_namespace(trial: Trial) -> None:
    """The namespace enforces the Pod Security Standard `restricted`. Every pod is admitted without a warning."""
    label = "pod-security.kubernetes.io/enforce"
    trial.undo.callback(run, "kubectl", "label", "namespace", HOLDFAST.name, f"{label}-")
    # Kubernetes answers with a warning for each present pod that it would refuse.
    done = attempt("kubectl", "label", "namespace", HOLDFAST.name, f"{label}=restricted")
    trial.expect(not done.returncode and not done.stderr, f"enforcing the standard {ending_of(done)}")

    # The chart's client lives beside the CI job's pod, which is not restricted, so a copy is tried here.
    spec = CI.get("pods/holdfast-client-0")["spec"]
    copy = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec})
    HOLDFAST.kubectl("create", "--dry-run=server", "--filename", "-", stdin=copy)

    follower = trial.installation.follower()
    HOLDFAST.kubectl("delete", "pod", follower.name)
    await_replacement(follower, 60)
    trial.installation.await_calm()
    run_helm_test(trial)


def large_number(trial: Trial) -> None:
    """A number of seven digits in a values file reaches the program as it was written."""
    chart = trial.chart
    monitor = HOLDFAST.pod("monitor-0")
    file = trial.folder / "values.yaml"
    file.write_text(f"monitor:\n  config:\n    history:\n      max_rows: {LARGE_NUMBER}\n")

    keep_values(trial)
    chart.upgrade("--values", file)
    await_replacement(monitor, 60)
    chart.await_calm(60)

    config = HOLDFAST.kubectl("exec", monitor.name, "--", "cat", "/etc/holdfast/config/monitor.json")
    written = json.loads(config, parse_int=str, parse_float=str)["history"]["max_rows"]
    trial.expect(written == str(LARGE_NUMBER), f"{LARGE_NUMBER} reaches the monitor as {written}")


def other_port(trial: Trial) -> None:
    """One value moves the clients' port. The cluster stays whole, and serves there."""
    chart = trial.chart
    keep_values(trial)
    chart.upgrade("--set", f"service.port={OTHER_PORT}")
    moved = replace(chart.client(), port=OTHER_PORT)

    def is_whole() -> bool:
        chart.check_pods()
        return voters_at(moved) == chart.replicas

    wait_until(is_whole, f"the whole cluster to answer on port {OTHER_PORT}")
    run_task(moved, f"moved-{trial.client.prefix}")
    told = CI.get("configmaps/holdfast-ci")["data"]["HOLDFAST_COORDINATORS"]
    trial.expect(f":{OTHER_PORT}" in told, f"CI jobs are still sent to {told}")


def helm_test_twice(trial: Trial) -> None:
    """`helm test` passes twice in a row on a cluster that asks for credentials, and disturbs no pod."""
    anonymous = replace(trial.chart.client(), token="")
    trial.expect(status_of_refusal(anonymous, "/api/tasks") == 401, "the cluster asks for no credentials")
    before = restarts()
    run_helm_test(trial)
    run_helm_test(trial)
    trial.expect(before.items() <= restarts().items(), "helm test replaces or restarts a pod")


def longest_name(trial: Trial) -> None:
    """A release with the longest name that Helm takes either serves, or is refused cleanly for its name."""
    if refusal := install_neighbour(trial, LONGEST_NAME):
        trial.expect("release name" in refusal.lower(), f"the installation does not blame the name, but {refusal}")
        left = NEIGHBOUR.kubectl("get", "all,secrets,persistentvolumeclaims", "--output", "name").split()
        trial.expect(not left, f"the refused installation leaves {', '.join(left)}")
    else:
        run_task(await_neighbour(), f"neighbour-{trial.client.prefix}")
