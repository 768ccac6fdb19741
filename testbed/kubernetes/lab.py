"""The Kubernetes that lab.sh runs: its machines, its volumes and its API."""

import base64
import http.client
import json
import os
import shutil
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .waiting import Failure, run

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
SCRIPT = HERE / "lab.sh"
# Where pods reach the API server, and the servers of this harness.
ADDRESS = "10.77.0.1"
MACHINES = "node1", "node2", "node3"

Object = dict[str, Any]


@dataclass(frozen=True)
class Endpoint:
    """A server that is dialled by its address, and asked by its name. Without `authorities`, it speaks plain HTTP."""

    address: str
    port: int
    name: str
    authorities: str = ""
    token: str = ""

    def ask(self, path: str, body: object = None, seconds: float = 5) -> Any:
        """Sends one request on a new connection, and returns the JSON of a successful answer."""
        headers = {"content-type": "application/json"}
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"

        connection = http.client.HTTPConnection(self.name, self.port)
        try:
            connection.sock = socket.create_connection((self.address, self.port), seconds)
            if self.authorities:
                context = ssl.create_default_context(cadata=self.authorities)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=self.name)
            if body is None:
                connection.request("GET", path, None, headers)
            else:
                connection.request("POST", path, json.dumps(body), headers)

            response = connection.getresponse()
            if response.status >= 300:
                raise Refusal(response.status, f"{self.name}{path}: {response.read(300).decode(errors='replace')}")
            return json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise Failure(f"{self.name}{path}: {error}") from error
        finally:
            connection.close()


class Refusal(Failure):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status} from {text}")
        self.status = status


@dataclass(frozen=True)
class Pod:
    name: str
    uid: str
    app: str
    machine: str
    address: str
    is_ready: bool
    has_ended: bool
    # The id of its first container, as containerd knows it.
    container: str

    @staticmethod
    def of(pod: Object) -> "Pod":
        metadata, status = pod["metadata"], pod["status"]
        conditions = {condition["type"]: condition["status"] for condition in status.get("conditions", [])}
        container = status.get("containerStatuses", [{}])[0].get("containerID", "")
        return Pod(
            name=metadata["name"],
            uid=metadata["uid"],
            app=metadata.get("labels", {}).get("app", ""),
            machine=pod["spec"].get("nodeName", ""),
            address=status.get("podIP", ""),
            is_ready=conditions.get("Ready") == "True" and "deletionTimestamp" not in metadata,
            has_ended=status.get("phase") in ("Succeeded", "Failed"),
            container=container.removeprefix("containerd://"),
        )


def script(*words: str | Path) -> str:
    return run(SCRIPT, *words, seconds=1800)


def on(machine: str, *command: str | Path) -> str:
    return script("on", machine.removeprefix("node"), *command)


def folder() -> Path:
    return Path(os.environ["LAB"])


def state_folder() -> Path:
    """What is in this folder ends with the running lab."""
    return folder() / "run"


def get(path: str) -> Any:
    """Reads from the API server. For polling, this is much cheaper than kubectl."""
    token = (state_folder() / "tokens.csv").read_text().partition(",")[0]
    authority = (state_folder() / "ca.pem").read_text()
    return Endpoint(ADDRESS, 6443, ADDRESS, authority, token).ask(path, seconds=20)


def objects_in(printed: str) -> list[Object]:
    """Parses the JSON documents that kubectl prints one after another."""
    objects = []
    while printed := printed.lstrip():
        one, end = json.JSONDecoder().raw_decode(printed)
        objects.append(one)
        printed = printed[end:]
    return objects


def set_machines(is_strict: bool) -> None:
    """A usual machine has a zone of its own, and takes any pod. A strict one has no zone, and a taint."""
    for machine in MACHINES:
        zone = None if is_strict else machine.replace("node", "zone")
        taints = [{"key": "dedicated", "value": "ci", "effect": "NoSchedule"}] if is_strict else None
        patch = {"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}, "spec": {"taints": taints}}
        run("kubectl", "patch", "node", machine, "--patch", json.dumps(patch))


def free_volumes() -> None:
    """Wipes the volumes whose claims are gone, and offers them again."""
    released = [v for v in get("/api/v1/persistentvolumes")["items"] if v["status"]["phase"] == "Released"]
    for volume in released:
        path = Path(volume["spec"]["local"]["path"])
        shutil.rmtree(path)
        (path / "lost+found").mkdir(parents=True)

    if names := [volume["metadata"]["name"] for volume in released]:
        run("kubectl", "patch", "persistentvolume", *names, "--patch", '{"spec": {"claimRef": null}}')


@dataclass(frozen=True)
class Namespace:
    name: str

    def command(self, *words: str | Path) -> list[str | Path]:
        return ["kubectl", "--namespace", self.name, *words]

    def kubectl(self, *words: str | Path, stdin: str = "", seconds: float = 300) -> str:
        return run(*self.command(*words), stdin=stdin, seconds=seconds)

    def get(self, path: str) -> Any:
        group = "apis/apps/v1" if path.startswith(("statefulsets", "deployments")) else "api/v1"
        return get(f"/{group}/namespaces/{self.name}/{path}")

    def pods(self, app: str = "") -> list[Pod]:
        pods = [Pod.of(pod) for pod in self.get("pods")["items"]]
        return [pod for pod in pods if app in ("", pod.app) and not pod.has_ended]

    def pod(self, name: str) -> Pod:
        return Pod.of(self.get(f"pods/{name}"))

    def secret(self, name: str) -> dict[str, str]:
        entries = self.get(f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode().strip() for key, value in entries.items()}

    def address_of(self, service: str) -> str:
        return str(self.get(f"services/{service}")["spec"]["clusterIP"])

    def volume_of(self, pod: str) -> Path:
        """The folder on this machine that holds the pod's data."""
        volume = self.get(f"persistentvolumeclaims/data-{pod}")["spec"]["volumeName"]
        return state_folder() / "volumes" / str(volume)

    def exists(self) -> bool:
        return self.name in (namespace["metadata"]["name"] for namespace in get("/api/v1/namespaces")["items"])
