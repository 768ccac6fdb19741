"""What a seed draws, and what is true of each kind of fault. The product never sees this table."""

import random
from dataclasses import dataclass

from .cluster import Layout

ONE = {"leader": 3, "follower": 1}
SOME = {**ONE, "minority": 1, "majority": 2}
ANY = {**SOME, "all": 1}
ONE_OR_ALL = {**ONE, "all": 2}
NOWHERE = {"cluster": 1}
MOVES = "step_down transfer_leadership contain stretch_timers release snapshot"


@dataclass(frozen=True)
class Kind:
    name: str
    weight: int
    scopes: dict[str, int]
    # The causes that name it exactly, and those that are wider but true.
    exact: str
    wider: str
    # What an instruction has to mention, so that carrying it out removes the fault.
    remedy: str
    # The steps that a daemon may take.
    steps: str = ""
    # "names" or "secure", if the site must have it.
    needs: str = ""
    # How many voters it may hit with service returning by itself: "minority", "all but one", "all" or "none".
    survives: str = "minority"
    is_gradual: bool = False
    can_flap: bool = False


HOST = "[Hh]ost.*(runs|running|is up|power)"
NETWORK = "network|link|firewall"
KINDS = [
    Kind("host dead", 8, ANY, "unreachable", "", HOST, MOVES),
    Kind("host frozen", 4, SOME, "unreachable", "", HOST, MOVES),
    Kind("process dead", 6, ANY, "crashed", "", "[Ss]tart", "start_process", survives="all"),
    Kind("process frozen", 8, ANY, "hung", "", "[Rr]estart", "restart_process", survives="all"),
    Kind("disk full", 6, ANY, "disk_full", "disk_low", "[Ff]ree space", f"{MOVES} clean_up_resources"),
    Kind("disk slow", 6, ONE_OR_ALL, "slow_disk slow_disks", "lagging", "disk", MOVES, survives="all", is_gradual=True),
    Kind("link dead", 7, SOME, "partition faulty_link", "unreachable", NETWORK, MOVES, can_flap=True),
    Kind("link one-way", 4, ONE, "partition faulty_link", "unreachable", NETWORK, MOVES, can_flap=True),
    Kind("link lossy", 6, ONE, "faulty_link", "slow_link partition unreachable", NETWORK, MOVES, is_gradual=True),
    Kind("link slow", 5, ONE, "slow_link", "faulty_link", NETWORK, MOVES, is_gradual=True),
    Kind("link by-size", 6, SOME, "faulty_link", "partition unreachable", NETWORK, MOVES),
    Kind("clients dead", 6, ANY, "client_path", "unreachable", NETWORK, survives="all but one", can_flap=True),
    Kind("clients refused", 3, SOME, "client_path", "", NETWORK, survives="all but one"),
    Kind("names dead", 5, ONE_OR_ALL, "name_resolution", "", "DNS|name", MOVES, "names"),
    Kind("certificate expired", 4, ONE_OR_ALL, "certificate", "", "[Rr]enew", MOVES, "secure"),
    Kind("monitor-token expired", 1, NOWHERE, "token_refused", "bad_report", "token", "", "secure", "all"),
    Kind("daemon-token expired", 1, NOWHERE, "token_refused", "recovery_down", "token", "", "secure", "all"),
    Kind("watcher-tokens expired", 1, NOWHERE, "token_refused", "bad_report", "token", "", "secure", "all"),
    Kind("worker-token expired", 1, NOWHERE, "no_workers", "unplaceable_tasks", "worker", "", "secure", "none"),
    Kind("secret wrong", 3, ONE, "secret_differs", "token_refused", "secret", MOVES, "secure"),
    Kind("clock wrong", 2, ONE, "clock_offset", "", "time"),
    Kind("workers dead", 3, NOWHERE, "no_workers", "unplaceable_tasks", "worker", survives="none"),
    Kind("workers frozen", 2, NOWHERE, "no_workers", "unplaceable_tasks", "worker", survives="none"),
    Kind("daemon dead", 2, ONE_OR_ALL, "unguarded recovery_down", "", "daemon", survives="all"),
    Kind("daemon frozen", 2, ONE_OR_ALL, "unguarded recovery_down", "", "daemon", survives="all"),
    # Nothing names these; the other fault of the trial has to be judged without a monitor.
    Kind("monitor dead", 0, NOWHERE, "", "", "", survives="all"),
    Kind("monitor frozen", 0, NOWHERE, "", "", "", survives="all"),
]
# Faults that leave a second one visible, and those that may come second.
FIRST = ("host", "process", "disk", "link", "clients")
SECOND = ("daemon dead", "daemon frozen", "clock wrong", "process dead", "monitor dead", "monitor frozen")


@dataclass(frozen=True)
class Fault:
    kind: Kind
    scope: str
    # The hosts that it hits: 0 is the leader, and the followers come after it.
    places: tuple[int, ...]
    flaps: bool = False

    def __str__(self) -> str:
        return f"{self.kind.name} ({self.scope}{', intermittent' * self.flaps})"


@dataclass(frozen=True)
class Draw:
    layout: Layout
    faults: list[Fault]

    def __str__(self) -> str:
        return f"{' + '.join(map(str, self.faults))} on {self.layout}"

    def recovers_alone(self) -> bool:
        """Whether service must return without an operator."""
        hosts = self.layout.hosts
        most = {"none": -1, "minority": hosts // 2, "all but one": hosts - 1, "all": hosts}
        return all(len(fault.places) <= most[fault.kind.survives] for fault in self.faults)


def draw(seed: int) -> Draw:
    dice = random.Random(seed)
    (kind,) = dice.choices(KINDS, [kind.weight for kind in KINDS])
    hosts = dice.choice([3, 3, 5])
    layout = Layout(hosts, kind.needs == "names" or dice.random() < 0.5, kind.needs == "secure" or dice.random() < 0.4)
    (scope,) = dice.choices(list(kind.scopes), list(kind.scopes.values()))
    count = {"cluster": 0, "minority": hosts // 2, "majority": hosts // 2 + 1, "all": hosts}.get(scope, 1)
    places = {"leader": [0], "follower": [1]}.get(scope) or sorted(dice.sample(range(hosts), count))
    faults = [Fault(kind, scope, tuple(places), kind.can_flap and count == 1 and dice.random() < 0.4)]
    if count == 1 and kind.name.startswith(FIRST) and dice.random() < 0.25:
        name = dice.choice([name for name in SECOND if name != kind.name and (hosts == 5 or name != "process dead")])
        second = next(kind for kind in KINDS if kind.name == name)
        is_at_desk = second.scopes is NOWHERE
        faults.append(Fault(second, "cluster" if is_at_desk else "another follower", () if is_at_desk else (2,)))
    return Draw(layout, faults)
