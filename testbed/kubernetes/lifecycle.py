"""Installing in other ways, upgrading, restoring and uninstalling. The data has to outlast all of it."""

import time
from datetime import UTC, datetime, timedelta

from .failures import await_replacement
from .installations import CHART, HOLDFAST, VALUES, Chart, apply_kustomization
from .lab import REPOSITORY
from .trial import Trial
from .waiting import Failure, wait_until


def claims() -> set[str]:
    return {claim["metadata"]["uid"] for claim in HOLDFAST.get("persistentvolumeclaims")["items"]}


def credentials() -> list[str]:
    """What would differ if the Secrets had been made anew."""
    admin = HOLDFAST.secret("holdfast-admin")
    return [admin["password"], admin["ca.crt"], HOLDFAST.secret("holdfast-coordinator")["token.keyring"]]


def submit(trial: Trial) -> str:
    return wait_until(trial.client.submit, "a task to be accepted", 30)


def backup_and_restore(trial: Trial) -> None:
    """One command restores the nightly backup. A later upgrade with restarts does not restore it again."""
    chart = trial.chart
    old_id = chart.cluster_id()

    def backups() -> set[str]:
        listed = HOLDFAST.kubectl("exec", chart.operators_pod, "--", "ls", "/backups").split()
        return {name for name in listed if name.endswith(".tar")}

    earlier = wait_until(backups, "the backup that a new cluster gets at once", 180)
    began = time.monotonic()
    # The controller needs a moment to restart with the new time.
    night = datetime.now(UTC) + timedelta(seconds=80)
    chart.upgrade("--set-string", f"backups.at={night:%H:%M}")
    backup = min(wait_until(lambda: backups() - earlier, "the nightly backup", 180))

    undone = submit(trial)
    trial.log(chart.holdfast("kubernetes", "restore", f"/backups/{backup}", "--yes", seconds=600))
    wait_until(lambda: chart.cluster_id() != old_id, "the restored cluster")
    chart.await_calm()
    trial.client.forget(began, time.monotonic())
    trial.expect(trial.client.state_of(undone) == "unknown", "a task from after the backup is still there")

    restored_id = chart.cluster_id()
    submit(trial)
    chart.upgrade("--set-string", "coordinator.podAnnotations.upgraded=yes")
    chart.await_calm(300)
    trial.expect(chart.cluster_id() == restored_id, "an upgrade restores the backup again")


def reinstall(trial: Trial) -> None:
    """`helm uninstall` keeps the volumes and the Secrets, and a new installation goes on with them."""
    chart = trial.chart
    before = chart.cluster_id(), claims(), credentials()

    chart.helm("uninstall", "holdfast")
    wait_until(lambda: not HOLDFAST.pods(), "the pods to end", 320)
    chart.apply()
    chart.await_calm(300)

    after = chart.cluster_id(), claims(), credentials()
    for what, old, new in zip(("the cluster's id", "the volumes", "the credentials"), before, after, strict=True):
        trial.expect(old == new, f"reinstalling changes {what}")


def template(trial: Trial) -> None:
    """`helm template | kubectl apply` installs a working cluster, and a second sync changes nothing."""
    before = {pod.uid for pod in HOLDFAST.pods()}, credentials()
    trial.installation.apply()
    wait_until(lambda: trial.ci.green_runs or trial.ci.failures, "a run to end", 250)
    trial.installation.await_calm()
    trial.expect(({pod.uid for pod in HOLDFAST.pods()}, credentials()) == before, "a sync replaces pods or Secrets")


def upgrade(trial: Trial) -> None:
    """An installation of 0.3.0 moves to today's Kustomize folder, and then to the chart, with its data."""
    installation = trial.installation
    cluster_id, volumes = installation.cluster_id(), claims()

    def check(step: str) -> None:
        installation.await_calm(400)
        trial.log(f"upgraded to {step}")
        if installation.cluster_id() != cluster_id or not volumes <= claims():
            raise Failure(f"the move to {step} loses the cluster or a volume")
        trial.ci.run_suite()

    apply_kustomization(REPOSITORY / "deploy/kubernetes/base", "lab")
    check("today's Kustomize folder")

    adoption = "--set", "security.enabled=false", "--take-ownership", "--force-conflicts"
    Chart().helm("install", "holdfast", CHART, "--values", VALUES, *adoption)
    check("the chart")

    trial.log(HOLDFAST.kubectl("exec", Chart.operators_pod, "--", "holdfast", "upgrade", "finalize"))


def upgrade_chart(trial: Trial) -> None:
    """The last release's chart is upgraded to today's, and keeps its cluster, volumes and credentials."""
    chart = trial.chart
    before = chart.cluster_id(), claims(), credentials()
    pods = {pod.uid for pod in HOLDFAST.pods()}

    chart.helm("upgrade", "holdfast", CHART, "--reuse-values", "--set", "image.tag=lab", "--wait", "--timeout", "9m")
    chart.await_calm()
    trial.expect(not pods & {pod.uid for pod in HOLDFAST.pods()}, "a pod keeps the old image")
    trial.expect((chart.cluster_id(), claims(), credentials()) == before, "the cluster, a volume or a key is new")
    trial.log(chart.holdfast("upgrade", "finalize"))


def guide(trial: Trial) -> None:
    """The operator guide's own StatefulSet forms a cluster, which survives the deletion of its leader."""
    leader = trial.installation.leader()
    HOLDFAST.kubectl("delete", "pod", leader.name)
    await_replacement(leader)
