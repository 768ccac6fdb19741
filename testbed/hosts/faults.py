"""What a seed draws, and what is true of each kind of fault. The product never sees this table."""

import random
from dataclasses import dataclass, replace

from .cluster import Layout
from .host import SCRIPT_HOST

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
    # "names", "secure" or "three hosts", if the site must have it.
    needs: str = ""
    # How many voters it may hit with service returning by itself: "minority", "all but one", "all" or "none".
    survives: str = "minority"
    is_gradual: bool = False
    can_flap: bool = False
    variants: tuple[str, ...] = ("",)
    # What the incident and `doctor` have to mention besides the cause.
    says: str = ""
    # Whether the pager "must", "may" or "must not" hear of it.
    pages: str = "may"
    # The seconds within which it has to be named and paged, if that may take longer than a trial lasts.
    patience: int = 0
    # The causes that are true of its hosts while it is being made, for example during a reboot.
    passing: str = ""
    # Whether making it ends the nodes' processes.
    restarts: bool = False
    # Whether the daemons can remove it.
    is_repairable: bool = False
    # Whether each variant names a fault that comes first, and that this is the wrong fix for.
    is_wrong_fix: bool = False


HOST = "[Hh]ost.*(runs|running|is up|power)"
NETWORK = "network|link|firewall"
INFRASTRUCTURE = [
    Kind("host dead", 8, ANY, "unreachable", "", HOST, MOVES, restarts=True),
    Kind("host frozen", 4, SOME, "unreachable", "", HOST, MOVES, restarts=True),
    Kind("process dead", 6, ANY, "crashed", "", "[Ss]tart", "start_process", survives="all", is_repairable=True),
    Kind("process frozen", 8, ANY, "hung", "", "[Rr]estart", "restart_process", survives="all", is_repairable=True),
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
    Kind("secret wrong", 3, ONE, "secret_differs", "token_refused", "secret", MOVES, "secure", restarts=True),
    Kind("clock wrong", 2, ONE, "clock_offset", "", "time"),
    Kind("workers dead", 3, NOWHERE, "no_workers", "unplaceable_tasks", "worker", survives="none"),
    Kind("workers frozen", 2, NOWHERE, "no_workers", "unplaceable_tasks", "worker", survives="none"),
    Kind("daemon dead", 2, ONE_OR_ALL, "unguarded recovery_down", "", "daemon", survives="all"),
    Kind("daemon frozen", 2, ONE_OR_ALL, "unguarded recovery_down", "", "daemon", survives="all"),
    # Nothing names these; the other fault of the trial has to be judged without a monitor.
    Kind("monitor dead", 0, NOWHERE, "", "", "", survives="all"),
    Kind("monitor frozen", 0, NOWHERE, "", "", "", survives="all"),
]
STALLED = "(?i)slots are busy.*nothing has finished"
WORKLOAD = [
    Kind("bad worker", 4, NOWHERE, "bad_worker", "worker_held", "worker", says="worker-2", patience=45,
         variants=("fails at once", "fails late", "lacks a tool", "kills its jobs", "times out")),
    Kind("jobs hung", 2, NOWHERE, "work_stalled", "", "", survives="none", says=STALLED, pages="must not", patience=75,
         variants=("short queue", "long queue")),
    Kind("workers unfit", 2, NOWHERE, "unplaceable_tasks", "no_workers", "worker", survives="none", pages="must",
         patience=70, variants=("wrong label", "no label", "wrong type")),
    Kind("flood", 3, NOWHERE, "task_limit", "", "[Cc]ancel|[Ss]top|unfinished_tasks", survives="none", pages="must",
         says=f"nightly|{SCRIPT_HOST}", patience=50, variants=("single tasks", "batches", "one run")),
]  # fmt: skip
EITHER, FOLLOWER = {"leader": 1, "follower": 1}, {"follower": 1}
STOPPED, POWERED_OFF = "stopped", "stopped unreachable crashed"
PEOPLE = [
    Kind("timers drifted", 3, {"follower": 1, "two followers": 1}, "settings_differ", "", "same|config|[Ss]et ", MOVES,
         survives="all", says="timer|timeout|heartbeat", passing=STOPPED, restarts=True,
         variants=("all timers", "election timeout")),
    Kind("authentication off", 1, EITHER, "authentication_off", "access_differs", "enable_auth", MOVES, "secure",
         pages="must", patience=50, passing=STOPPED, restarts=True),
    Kind("config broken", 2, EITHER, "cannot_start", "", "config|file", "start_process", pages="must", patience=75,
         says="election_timeout|cluster_secret_file", passing=STOPPED, restarts=True,
         variants=("bad value", "missing file")),
    Kind("host cloned", 3, EITHER, "cloned", "", "copy|clone", patience=45, variants=("node", "node and daemon")),
    Kind("worker cloned", 1, NOWHERE, "cloned condition", "", "id|worker", says="worker-2", patience=45),
    Kind("host reverted", 2, EITHER, "log_differs log_damaged data_removed", "cannot_start condition", "rejoin",
         f"{MOVES} backup rejoin", says="rolled back|old(er)? copy|revert", passing=POWERED_OFF, is_repairable=True,
         variants=("running snapshot", "stopped snapshot")),
    Kind("volume not mounted", 3, {**EITHER, "majority": 1}, "cannot_start", "", "[Mm]ount", says="mount", pages="must",
         patience=75, passing=POWERED_OFF, restarts=True),
    Kind("addresses swapped", 1, {"two followers": 1}, "address_mismatch", "", "address|DNS", MOVES, "names",
         pages="must", patience=50, passing=POWERED_OFF, restarts=True),
    Kind("reboots overlap", 2, {"majority": 1}, "stopped unreachable", "", f"[Ss]tart|{HOST}", pages="must",
         patience=50, restarts=True),
    Kind("wrong node emptied", 2, {"another follower": 1}, "data_removed", "", "back|[Rr]estore|recover-quorum", "",
         "three hosts", "none", pages="must", patience=70, passing=STOPPED, restarts=True, is_wrong_fix=True,
         variants=("host dead", "host frozen")),
    Kind("restart in vain", 2, FOLLOWER, "", "", "", passing=STOPPED, restarts=True, is_wrong_fix=True,
         variants=("link dead", "disk slow", "clients refused")),
]  # fmt: skip


def harmless(name: str, weight: int, *variants: str, scopes: dict[str, int] = NOWHERE, is_served: bool = True) -> Kind:
    """A change that pages nobody. It may stop the nodes in its scope, and that may be shown."""
    stops = scopes is not NOWHERE
    kind = Kind(name, weight, scopes, "", STOPPED * stops, "", pages="must not", variants=variants, restarts=stops)
    return replace(kind, survives="all" if is_served else "none")


HARMLESS = [
    harmless("growth", 3, "a learner", "a voter that leads", "two voters", "two voters, and one leads"),
    harmless("reboots", 2, "hosts in turn", "nodes in turn", scopes={"all": 1}),
    harmless("slow reboot", 2, "", scopes={**EITHER, "minority": 1}),
    harmless("maintenance", 3, "nodes run", "nodes stopped", "workers stopped", scopes={"all": 1}, is_served=False),
    harmless("red commit", 3, "one run", "a third of a run", "every task"),
    harmless("long jobs", 3, "every slot", "half of the slots", "busy queue", is_served=False),
    harmless("routine", 1, "leadership moved", "workers replaced"),
]
# The year is a long one, so that it outlasts the site's certificates and tokens either way.
TEN_MINUTES, LONG_YEAR = 600, 366 * 86400
CLOCK_ERRORS = {
    "minutes ahead": TEN_MINUTES,
    "minutes behind": -TEN_MINUTES,
    "a year ahead": LONG_YEAR,
    "a year behind": -LONG_YEAR,
}
SHIFTS = tuple(f"{error}, {moment}" for error in CLOCK_ERRORS for moment in ("at a start", "while running"))
# A site whose clocks all start a year ahead is one that was off for a year, and it is right to delete its history.
SHARED_SHIFTS = tuple(shift for shift in SHIFTS if shift != "a year ahead, at a start")
CLOCK = "[Cc]lock|date|time"
CLOCKS = [
    Kind("host clock", 4, EITHER, "clock_offset", "", CLOCK, variants=SHIFTS),
    Kind("monitor clock", 2, NOWHERE, "", "", "", survives="all", variants=SHIFTS),
    Kind("worker clock", 1, NOWHERE, "", "", "", survives="all", variants=SHIFTS),
    Kind("time server", 2, {"all": 1}, "", "condition", CLOCK, survives="all", variants=SHARED_SHIFTS),
]
FAMILIES = {
    "infrastructure": INFRASTRUCTURE,
    "workload": WORKLOAD,
    "people": PEOPLE,
    "harmless": HARMLESS,
    "clocks": CLOCKS,
}
KINDS = {kind.name: kind for kinds in FAMILIES.values() for kind in kinds}
# Consecutive seeds take these in turn, so every run has the same mix.
TURNS = ("harmless", "infrastructure", "workload", "infrastructure", "people", "infrastructure",
         "harmless", "infrastructure", "workload", "infrastructure", "people", "clocks")  # fmt: skip
PLACES = {"leader": [0], "follower": [1], "another follower": [2], "two followers": [1, 2]}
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
    variant: str = ""

    def __str__(self) -> str:
        details = [self.scope, "intermittent" * self.flaps, self.variant]
        return f"{self.kind.name} ({', '.join(filter(None, details))})"


@dataclass(frozen=True)
class Draw:
    layout: Layout
    faults: list[Fault]

    def __str__(self) -> str:
        return f"{' + '.join(map(str, self.faults))} on {self.layout}"

    @property
    def kind(self) -> Kind:
        return self.faults[0].kind

    @property
    def family(self) -> str:
        return next(family for family, kinds in FAMILIES.items() if KINDS[self.kind.name] in kinds)

    @property
    def clock_error(self) -> int:
        """The seconds by which some clock of the site is wrong."""
        if self.family == "clocks":
            return CLOCK_ERRORS[self.faults[0].variant.split(", ")[0]]
        return TEN_MINUTES * any(fault.kind.name == "clock wrong" for fault in self.faults)

    def recovers_alone(self) -> bool:
        """Whether service must return without an operator."""
        hosts = self.layout.hosts
        most = {"none": -1, "minority": hosts // 2, "all but one": hosts - 1, "all": hosts}
        return all(len(fault.places) <= most[fault.kind.survives] for fault in self.faults)


def draw(seed: int, only: str | None = None) -> Draw:
    """The trial of a seed. `only` names a family or a kind to draw from, whichever family's turn it is."""
    dice = random.Random(seed)
    kinds = [KINDS[only]] if only in KINDS else FAMILIES[only or TURNS[seed % len(TURNS)]]
    (kind,) = dice.choices(kinds, [kind.weight for kind in kinds])
    hosts = 3 if kind.needs == "three hosts" else dice.choice([3, 3, 5])
    layout = Layout(hosts, kind.needs == "names" or dice.random() < 0.5, kind.needs == "secure" or dice.random() < 0.4)
    (scope,) = dice.choices(list(kind.scopes), list(kind.scopes.values()))
    count = {"cluster": 0, "minority": hosts // 2, "majority": hosts // 2 + 1, "all": hosts}.get(scope, 1)
    places = PLACES.get(scope) or sorted(dice.sample(range(hosts), count))
    if kind not in INFRASTRUCTURE:
        variant = dice.choice(kind.variants)
        layout = replace(layout, has_pool=True, daemons_know_monitor=dice.random() < 0.5)
        if kind in CLOCKS:
            if variant.endswith("at a start") and places:
                kind = replace(kind, passing=POWERED_OFF, restarts=True)
            # A second fault shows whether a page still gets through.
            paged = Fault(KINDS["workers dead"], "cluster", ())
            return Draw(layout, [Fault(kind, scope, tuple(places), variant=variant), paged])
        if kind.is_wrong_fix:
            return Draw(layout, [Fault(kind, scope, tuple(places)), Fault(KINDS[variant], "follower", (1,))])
        return Draw(layout, [Fault(kind, scope, tuple(places), variant=variant)])
    faults = [Fault(kind, scope, tuple(places), kind.can_flap and count == 1 and dice.random() < 0.4)]
    if count == 1 and kind.name.startswith(FIRST) and dice.random() < 0.25:
        name = dice.choice([name for name in SECOND if name != kind.name and (hosts == 5 or name != "process dead")])
        second = KINDS[name]
        is_at_desk = second.scopes is NOWHERE
        faults.append(Fault(second, "cluster" if is_at_desk else "another follower", () if is_at_desk else (2,)))
    return Draw(layout, faults)
