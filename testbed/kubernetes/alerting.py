"""Prometheus and Alertmanager, with the shipped rules and routes and the Secrets that the chart makes for them."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from . import lab
from .failures import await_replacement, freeze
from .installations import HOLDFAST, full_name
from .lab import ADDRESS, REPOSITORY, Endpoint, Object
from .pager import PORT as PAGER_PORT
from .trial import Trial
from .waiting import Failure, wait_until

PROMETHEUS = Endpoint(ADDRESS, 9090, ADDRESS)
ALERTMANAGER = Endpoint(ADDRESS, 9093, ADDRESS)


def write_secret(name: str, folder: Path) -> Path:
    """Writes a file for each entry, as a mount would."""
    (folder / name).mkdir(mode=0o700)
    for key, value in HOLDFAST.secret(name).items():
        (folder / name / key).write_text(value)
    return folder / name


def access(secret: Path, token: str = "") -> Object:
    login = {"authorization": {"type": "Bearer", "credentials_file": str(secret / token)}} if token else {}
    return {"tls_config": {"ca_file": str(secret / "ca.crt")}, **login}


def prometheus_config(secret: Path) -> str:
    def job(program: str, targets: list[str], token: str = "") -> Object:
        static = [{"targets": targets, "labels": {"cluster": HOLDFAST.name}}]
        scrape = {"job_name": program, "scheme": "https", "honor_labels": True, "static_configs": static}
        return scrape | access(secret, token)

    nodes = [f"{full_name(f'{pod.name}.coordinator')}:9090" for pod in HOLDFAST.pods("coordinator")]
    config = {
        "global": {"scrape_interval": "5s"},
        "rule_files": [f"{REPOSITORY}/alerts/rules/*.yml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [f"{ADDRESS}:{ALERTMANAGER.port}"]}]}]},
        "scrape_configs": [
            job("coordinator", nodes, "token"),
            job("monitor", [f"{full_name('monitor')}:8090"], "monitor.token"),
            job("recovery", [f"{full_name('recovery')}:8070"]),
        ],
    }
    return json.dumps(config, indent=2)


def alertmanager_config(secret: Path) -> str:
    """The shipped routes and inhibitions, with the lab's receivers. JSON is valid YAML."""
    people = "people", "people-urgent", "dead-mans-switch"
    hooks: Object = {name: {"url": f"http://{ADDRESS}:{PAGER_PORT}/{name}"} for name in people}
    daemon = f"https://{full_name('recovery')}:8070/alertmanager"
    hooks["recovery"] = {"url": daemon, "http_config": access(secret, "webhook.token")}
    receivers = [{"name": "nobody"}, *({"name": name, "webhook_configs": [hook]} for name, hook in hooks.items())]

    shipped = (REPOSITORY / "alerts/alertmanager.yml").read_text()
    kept = re.sub(r"(?m)^(receivers|templates):\n( .*\n)+", "", shipped)
    return f"{kept}receivers: {json.dumps(receivers)}\n"


def start(trial: Trial, program: str, server: Endpoint, config: str, *flags: str) -> None:
    """Runs the program where the cluster's names resolve, until the event ends."""
    if not (path := shutil.which(program)):
        raise Failure(f"{program} is missing; install the Debian package of that name")
    file = trial.folder / f"{program}.yml"
    file.write_text(config)

    listen = f"--web.listen-address={ADDRESS}:{server.port}"
    command = [str(lab.SCRIPT), "exec", path, f"--config.file={file}", listen, *flags]
    with (trial.folder / f"{program}.log").open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
    trial.undo.callback(process.wait)
    trial.undo.callback(os.killpg, process.pid, signal.SIGKILL)


def is_scraped() -> bool:
    targets = PROMETHEUS.ask("/api/v1/targets")["data"]["activeTargets"]
    for target in targets:
        if target["health"] != "up":
            raise Failure(f"{target['scrapeUrl']} is {target['health']}: {target['lastError']}")
    return bool(targets)


def is_firing(name: str) -> bool:
    return any(alert["labels"]["alertname"] == name for alert in ALERTMANAGER.ask("/api/v2/alerts"))


def alertmanager(trial: Trial) -> None:
    """A daemon that only Alertmanager can wake replaces a frozen pod."""
    chart = trial.chart
    chart.upgrade("--set", "recovery.interval=3600", "--set", "recovery.extraArgs={--no-probes}")
    chart.await_calm()

    folder = trial.folder
    routes = alertmanager_config(write_secret("holdfast-alertmanager", folder))
    scrapes = prometheus_config(write_secret("holdfast-prometheus", folder))
    alone = "--cluster.listen-address="
    start(trial, "prometheus-alertmanager", ALERTMANAGER, routes, f"--storage.path={folder}/alerts", alone)
    start(trial, "prometheus", PROMETHEUS, scrapes, f"--storage.tsdb.path={folder}/samples")
    wait_until(is_scraped, "Prometheus to scrape every pod")
    wait_until(lambda: is_firing("HoldfastWatchdog") and not is_firing("HoldfastWakeUp"), "only the watchdog to fire")

    follower = chart.follower()
    freeze(trial, follower)
    wait_until(lambda: is_firing("HoldfastWakeUp"), "Prometheus to notice", 60)
    await_replacement(follower)
    chart.await_calm()
