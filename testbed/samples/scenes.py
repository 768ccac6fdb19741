"""The scenes that a page can show. They follow each other on one cluster, in the order of `SCENES`."""

from collections.abc import Callable
from dataclasses import dataclass, field

from laptop import Laptop


def nothing(_laptop: Laptop) -> None:
    pass


@dataclass
class Scene:
    name: str
    # Prepares the scene, without showing anything.
    before: Callable[[Laptop], None] = nothing
    # The commands that change something, each with its exit code. They run once, whether or not a page shows them.
    commands: dict[str, int] = field(default_factory=dict)
    # Waits until the commands have had their effect. The pages' other commands run afterwards, perhaps repeatedly.
    after: Callable[[Laptop], None] = nothing
    # The names of pictures in docs/images, each with its path in the cluster view.
    pictures: dict[str, str] = field(default_factory=dict)


def wait_until_healthy(laptop: Laptop) -> None:
    def is_healthy() -> bool:
        are_records_closed = all(incident["ended_at"] for incident in crashes(laptop))
        return are_records_closed and laptop.verdict()["service"]["state"] == "serving"

    laptop.wait_until("a healthy cluster", is_healthy)


def crashes(laptop: Laptop) -> list[dict[str, str]]:
    return [incident for incident in laptop.incidents() if incident["cause"] == "crashed"]


def wait_for_the_drills_record(laptop: Laptop) -> None:
    laptop.wait_until("the record of the drill", lambda: bool(crashes(laptop)))
    wait_until_healthy(laptop)
    laptop.drill_incident = crashes(laptop)[0]["id"]


def let_node_2_lead(laptop: Laptop) -> None:
    """The transfer to node-1 then has something to do, whichever node won the last election."""
    laptop.run("holdfast transfer --to node-2")
    laptop.wait_until("node-2 to lead", lambda: laptop.node_status(2)["role"] == "leader")


def kill_node_3(laptop: Laptop) -> None:
    laptop.kill_node(3)
    wait_for_crash(laptop, ["node-3"], "serving_without_spare")


def kill_node_2(laptop: Laptop) -> None:
    laptop.kill_node(2)
    wait_for_crash(laptop, ["node-2", "node-3"], "not_serving")


def wait_for_crash(laptop: Laptop, nodes: list[str], state: str) -> None:
    def is_reported() -> bool:
        verdict = laptop.verdict()
        paged = [incident["nodes"] for incident in verdict["incidents"] if incident["needs_operator"]]
        return nodes in paged and verdict["service"]["state"] == state

    laptop.wait_until(f"the monitor to report the crash of {' and '.join(nodes)}", is_reported)


SCENES = [
    Scene("healthy", commands={"holdfast up --detach": 0}, after=wait_until_healthy),
    Scene(
        "drill",
        commands={"holdfast drill crash": 0},
        after=wait_for_the_drills_record,
        pictures={"incident": "/incidents/{drill_incident}"},
    ),
    Scene("green-run", commands={"holdfast test pytest tests/test_cart.py": 0}, pictures={"run-time": "/runs/1"}),
    Scene(
        "red-run",
        commands={"holdfast test pytest": 1},
        pictures={"run": "/runs/2", "project": "/projects?name=shop", "workers": "/workers"},
    ),
    Scene(
        "backup",
        commands={"holdfast backup --out ~/backup.tar": 0},
        pictures={"cluster-view": "/", "node": "/nodes/node-1", "protection": "/protection", "report": "/report"},
    ),
    Scene("transfer", before=let_node_2_lead, commands={"holdfast transfer --to node-1": 0}),
    Scene("paused", commands={"holdfast repair pause --for 2h replacing a switch": 0}),
    Scene("node-down", before=kill_node_3),
    Scene("outage", before=kill_node_2, pictures={"outage": "/"}),
    Scene("resumed", commands={"holdfast repair resume": 0}, after=wait_until_healthy),
    # Maintenance follows the outage, whose incident would list it as a change only if it had lasted a second.
    Scene("maintenance", commands={"holdfast maintenance enable --wait": 0}),
    Scene("maintenance-over", commands={"holdfast maintenance disable": 0}, after=wait_until_healthy),
    Scene("down", commands={"holdfast down": 0}),
]
