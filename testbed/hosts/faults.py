"""What is true of each kind of fault, and how often it is drawn. The product never sees this table."""

from dataclasses import dataclass, replace
from enum import StrEnum

from .cluster import CI_USER
from .host import SCRIPT_HOST
from .receivers import ALERTMANAGER, WEBHOOK

ONE = {"leader": 3, "follower": 1}
SOME = {**ONE, "minority": 1, "majority": 2}
ANY = {**SOME, "all": 1}
ONE_OR_ALL = {**ONE, "all": 2}
NOWHERE = {"cluster": 1}
MOVES = "step_down transfer_leadership contain stretch_timers release snapshot"
# In place of a kind's causes: any will do, if the incident names the right place and quotes the true error.
ANY_CAUSE = "*"
# In place of a kind of change: any will do, if the change is one of workers.
OF_WORKERS = "workers"
# The scopes that are workers. The second worker unpacks files in place, and the others use namespaces.
WORKER_SCOPES = {"worker-2": {2}, "worker-3": {3}, "two workers": {2, 3}}


class Harm(StrEnum):
    """The rows of the table of shared harm. A person has to hear of each, whoever is to blame."""

    NO_VERDICT = "runs get no verdict"
    RED_RUNS = "the main branch stays red"
    SHELL_TASKS = "shell tasks don't finish, or keep failing"
    USELESS_WORKER = "a worker is of no use"
    SLOW_SUBMISSIONS = "submissions are slow"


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
    # The shared harm that it does. The pager then has to hear of it by the table's clock, and not by its patience.
    harm: Harm | None = None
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
    # The causes that are true of its hosts at any time, but do not name it: each single crash of a series.
    meanwhile: str = ""
    # The causes that may stay open after it is removed, because they speak of the recent past.
    lingering: str = ""
    # The causes that would be false even as a note.
    untrue_notes: str = ""
    # The kind of change that it follows, which the incident and its record have to list.
    follows: str = ""
    # What the pager has to hear, in the page or in an update of it.
    pager_says: str = ""
    # What the record's title has to mention, if the cause alone does not tell.
    title: str = ""
    # Whether a note is too little, although it need not page.
    needs_warning: bool = False
    # Whether it has to leave a record even if the monitor never showed it.
    needs_record: bool = False
    # Whether it is one page even if the daemons can't hear each other.
    is_one_page: bool = False
    # Whether an incident may name only some of its hosts, because the others have not suffered yet.
    is_latent: bool = False
    # The receiver that it breaks. The workers then die too, so that there is something to deliver.
    receiver: str = ""
    # With ANY_CAUSE, how an incident names its place, unless that is one of WORKER_SCOPES.
    culprit: str = ""
    # What would be false or misleading in any incident or page.
    never_says: str = ""
    # The amounts in which it comes, the weakest first, and the words for one of them.
    strengths: tuple[int, ...] = ()
    unit: str = ""
    # The seconds for which it lasts at least, however soon it is named.
    lasts: int = 0
    # Whether it makes healthy tests fail.
    fails_tests: bool = False
    is_critical: bool = False
    # Whether the headline, the incident and the page have to hold still while it lasts.
    is_steady: bool = False
    # Whether it leaves no sign for many seconds at a time. Its incident may then be cooling, but not resolved.
    has_long_pauses: bool = False
    # Whether jobs that do run may occupy every slot.
    takes_slots: bool = False
    # Whether the operator has announced it, so that runs without a verdict are no news.
    is_announced: bool = False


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
STALLED = "(?is)busy.*(nothing|no task|none) (has |have )?finish|(nothing|no task) (has )?finish.*busy"
WORKLOAD = [
    Kind("bad worker", 4, NOWHERE, "bad_worker", "worker_held", "worker", says="worker-2", pages="must",
         harm=Harm.USELESS_WORKER, pager_says="worker-2", patience=45,
         variants=("fails at once", "fails late", "lacks a tool", "kills its jobs", "times out")),
    Kind("jobs hung", 2, NOWHERE, "work_stalled", "", "", survives="none", says=STALLED, pages="must",
         harm=Harm.SHELL_TASKS, patience=75, takes_slots=True, variants=("short queue", "long queue")),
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
    replace(
        harmless("maintenance", 3, "nodes run", "nodes stopped", "workers stopped", scopes={"all": 1}, is_served=False),
        is_announced=True,
    ),
    harmless("red commit", 3, "one run", "a third of a run"),
    replace(
        harmless("long jobs", 3, "every slot", "half of the slots", "busy queue", is_served=False),
        takes_slots=True,
    ),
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
ALL = {"all": 1}
NAMES = "DNS|[Rr]esol|name server|look-?up"
DISK = "disk|[Mm]ount|file system|volume"
SECOND_WORKER = "worker-2|runner-2"


def names(name: str, weight: int, scopes: dict[str, int]) -> Kind:
    return Kind(name, weight, scopes, "name_resolution", "", "DNS|name", MOVES, "names", says=NAMES, patience=50)


def share(name: str, weight: int) -> Kind:
    """The share with the project fails on one worker."""
    causes = "bad_worker worker_held"
    return Kind(name, weight, NOWHERE, causes, "condition", "worker|runner", says=SECOND_WORKER, pages="must",
                harm=Harm.USELESS_WORKER, pager_says=SECOND_WORKER, patience=70)  # fmt: skip


def receiver_faults(receiver: str) -> list[Kind]:
    """One that only half works still gets its alerts, and so need not be named."""
    says = f"(?i){receiver}"
    broken = Kind("", 1, NOWHERE, "condition", "", f"{says}|receiver", says=says, title=f"{receiver}|alert",
                  needs_warning=True, lingering="condition", patience=90, receiver=receiver)  # fmt: skip
    return [
        replace(broken, name=f"{receiver} refuses"),
        replace(broken, name=f"{receiver} hangs"),
        replace(broken, name=f"{receiver} half works", exact="", wider="condition", says=""),
    ]


# Each dependency refuses, hangs and half works. Names that are refused and a disk that is slow are in INFRASTRUCTURE,
# and the program on disk is in CHANGES.
DEPENDENCIES = [
    replace(names("name server hangs", 3, ALL), pages="must", pager_says=NAMES),
    names("name server slow", 1, ALL),
    names("one name hangs", 2, EITHER),
    Kind("disk read-only", 4, EITHER, "disk_failing", "", DISK, f"{MOVES} start_process", says="(?i)read-only",
         pages="must", pager_says="(?i)read-only", is_one_page=True, patience=60, passing="crashed", restarts=True),
    Kind("disk hangs", 3, EITHER, "disk_stalled", "disk_failing slow_disk", DISK, f"{MOVES} restart_process",
         pages="must", pager_says=DISK, is_one_page=True, patience=75, restarts=True),
    share("share gone", 2),
    share("share hangs", 2),
    share("share read-only", 2),
    Kind("mirror down", 3, NOWHERE, "tasks_failing", "", "", says="package mirror", pages="must",
         harm=Harm.SHELL_TASKS, pager_says="package mirror", patience=70),
    *receiver_faults(WEBHOOK),
    *receiver_faults(ALERTMANAGER),
]  # fmt: skip


def broken_upgrade(name: str, weight: int, error: str) -> Kind:
    """An upgrade stops the node in good order, and the new program can't start."""
    return Kind(name, weight, EITHER, "cannot_start crash_loop", "", "program|[Ii]nstall|version|error|upgrade",
                "start_process", says=error, pages="must", pager_says=error, is_one_page=True, patience=75,
                meanwhile=STOPPED, restarts=True, follows="program")  # fmt: skip


KEEPS_CRASHING = Kind("node keeps crashing", 3, EITHER, "keeps_crashing", "crash_loop", "", f"{MOVES} start_process",
                      survives="all", needs_warning=True, patience=75, meanwhile="crashed", lingering="keeps_crashing",
                      restarts=True)  # fmt: skip
REFUSED = "(?i)refus|revok|reject"
CHANGES = [
    broken_upgrade("upgrade lacks a library", 2, "libnewer"),
    broken_upgrade("upgrade not executable", 1, "[Pp]ermission|execut"),
    broken_upgrade("upgrade cut short", 1, "SIG(BUS|SEGV)|signal|[Ss]egmentation|[Bb]us error"),
    # A new process has a minute to start.
    replace(broken_upgrade("upgrade hangs", 1, ""), exact="cannot_start", wider="hung crash_loop", remedy="",
            steps="start_process restart_process", pager_says="start|respond|answer", patience=95),
    replace(KEEPS_CRASHING, name="upgrade keeps crashing", weight=2, passing=STOPPED, follows="program"),
    Kind("typo pushed", 3, ALL, "cannot_start crash_loop", "condition", "config|file|error", "start_process",
         survives="none", says="heartbeat_interval", pages="must", pager_says="heartbeat_interval", is_one_page=True,
         patience=75, passing="crashed stopped", restarts=True, is_latent=True, follows="config",
         title="config|start|crash", variants=("a node crashes", "a node crashes, and another is restarted")),
    Kind("token revoked", 3, NOWHERE, "no_workers token_refused", "unplaceable_tasks", "token", "", "secure", "none",
         says=REFUSED, pages="must", pager_says=REFUSED, is_one_page=True, patience=70, follows="credential"),
    Kind("workers relabelled", 2, NOWHERE, "unplaceable_tasks", "no_workers", "worker", survives="none", says="pool",
         pages="must", pager_says="pool|label", patience=70, follows="worker_labels",
         variants=("wrong label", "no label")),
    Kind("reboot closes the port", 1, EITHER, "client_path", "", NETWORK, survives="all but one", needs_warning=True,
         passing=POWERED_OFF, restarts=True, follows="reboot"),
    Kind("reboot loses the daemon", 1, EITHER, "unguarded", "", "daemon", survives="all", needs_warning=True,
         passing=POWERED_OFF, restarts=True, follows="reboot"),
    Kind("reboot loses the volume", 1, EITHER, "cannot_start", "", "[Mm]ount", says="mount", pages="must",
         pager_says="mount", patience=75, passing=POWERED_OFF, restarts=True, follows="reboot"),
]  # fmt: skip
FLEET = [
    KEEPS_CRASHING,
    Kind("worker keeps crashing", 2, NOWHERE, "worker_keeps_crashing", "bad_worker", "", says=SECOND_WORKER,
         needs_warning=True, patience=75, lingering="worker_keeps_crashing bad_worker"),
    Kind("workers vanish", 3, NOWHERE, "capacity_lost", "", "worker", says="(worker|runner)-[23]|(2|[Tt]wo) of",
         pages="must", harm=Harm.USELESS_WORKER, patience=70, variants=("killed", "silent")),
    Kind("power cut", 3, ALL, "unreachable", "", HOST, f"{MOVES} start_process", "three hosts", "none", pages="must",
         is_one_page=True, needs_record=True, patience=75, meanwhile="crashed", restarts=True,
         variants=("the monitor runs", "the monitor too")),
    Kind("everything crashes", 1, ALL, "crashed", "unreachable", f"[Ss]tart|{HOST}", "start_process", survives="all",
         is_one_page=True, needs_record=True, is_repairable=True),
    Kind("slow start", 2, EITHER, "crashed", "", "[Ss]tart", "start_process", survives="all", needs_record=True,
         is_repairable=True),
]  # fmt: skip
# The harmless siblings of the three families above.
UPKEEP = [
    replace(kind, untrue_notes="capacity_lost keeps_crashing worker_keeps_crashing tasks_failing")
    for kind in (
        harmless("workers leave", 3, "in good order", "while nothing waits"),
        harmless("good upgrade", 2, "", scopes=ALL),
        harmless("good config", 2, "reloaded", "restarted in turn", scopes=ALL),
        harmless("node restarted often", 1, "", scopes=EITHER),
        harmless("worker restarted often", 1, ""),
        harmless("slow restart", 2, "", scopes=EITHER),
        replace(harmless("token replaced", 1, ""), needs="secure"),
    )
]
ONE_WORKER = {"worker-2": 1, "worker-3": 1}
SPOILS_RUNS = Kind("", 2, NOWHERE, ANY_CAUSE, "", "", pages="must", needs_warning=True, is_one_page=True, patience=100,
                   is_steady=True)  # fmt: skip
SPOILS_WORKER = replace(SPOILS_RUNS, scopes=ONE_WORKER, harm=Harm.USELESS_WORKER, pager_says="worker|runner|image=")
# CI is hit, and none of its runs gets a verdict.
STOPS_CI = replace(SPOILS_RUNS, harm=Harm.NO_VERDICT, is_critical=True)
SHUTS_WORKERS_OUT = replace(SPOILS_RUNS, needs="secure", survives="none", culprit="(?i)worker", is_critical=True,
                            never_says="(?i)cancel the|right label")  # fmt: skip
REFUSES_CI = replace(STOPS_CI, weight=1, needs="secure", culprit=CI_USER, remedy="token", patience=70)
NO_INODES = "(?i)no space left|inode"
# A fault with strengths lasts for all of its patience, so that each strength is watched equally long.
RUNS = [
    replace(SPOILS_WORKER, name="image lacks a library", weight=4, scopes={**ONE_WORKER, "two workers": 3},
            says="libledger", pager_says="libledger", fails_tests=True, strengths=(6, 18), unit="for {} tests",
            lasts=100),
    replace(SPOILS_WORKER, name="worker out of inodes", says=NO_INODES, pager_says=NO_INODES, needs_warning=False,
            fails_tests=True, can_flap=True, lasts=75),
    replace(SPOILS_WORKER, name="worker MTU wrong", needs_warning=False, strengths=(1400, 900), unit="{} bytes",
            lasts=100),
    replace(SPOILS_WORKER, name="worker starved", needs_warning=False, fails_tests=True, can_flap=True,
            strengths=(8, 4), unit="{}% of a core", patience=120, lasts=120),
    replace(STOPS_CI, name="test hangs", culprit="test_consumer|test_queue", needs_warning=False, survives="none",
            never_says="Nothing is broken", patience=140, lasts=75, takes_slots=True, meanwhile="work_stalled"),
    replace(REFUSES_CI, name="ci token expired", says="(?i)expired"),
    replace(REFUSES_CI, name="ci token revoked", says="(?i)revoked"),
    replace(SHUTS_WORKERS_OUT, name="proxy pushed", follows=OF_WORKERS),
    replace(SHUTS_WORKERS_OUT, name="workers lack the CA", says=r"TLS|handshake|certificate|authority|CA\b",
            variants=("after a restart", "after a crash")),
]  # fmt: skip
# An incident about all of the project's runs has to name the project, its branch or its CI server.
PROJECT = rf"\bshop\b|(?<!=)\bmain\b|{CI_USER}"
TURNS_MAIN_RED = replace(SPOILS_RUNS, harm=Harm.RED_RUNS, culprit=PROJECT, pager_says="(?i)commit", patience=0,
                         lasts=60, untrue_notes="bad_worker worker_held")  # fmt: skip
# No node and no single worker is at fault. Only the table of shared harm says how soon these have to be named.
TEAM = [
    replace(TURNS_MAIN_RED, name="main stays red", weight=3, variants=("a third of the tests", "every test")),
    replace(TURNS_MAIN_RED, name="database refuses", says="401", pager_says="401", never_says="(?i)skip the test"),
    replace(STOPS_CI, name="database slow", weight=3, culprit=f"{PROJECT}|test_order", survives="none", patience=0,
            takes_slots=True, meanwhile="work_stalled", variants=("jobs are cancelled", "jobs are killed")),
    replace(STOPS_CI, name="all workers out of inodes", culprit=NO_INODES, survives="none", says=NO_INODES,
            pager_says=NO_INODES, fails_tests=True, patience=0),
    Kind("shell tasks fail", 1, NOWHERE, "tasks_failing", "", "", says="no rule to make", pages="must",
         harm=Harm.SHELL_TASKS, pager_says="no rule to make", is_one_page=True, is_steady=True),
]  # fmt: skip
# The harmless siblings of RUNS and TEAM.
EVERYDAY = [
    replace(kind, lasts=75, untrue_notes="bad_worker worker_held worker_keeps_crashing")
    for kind in (
        harmless("red side branch", 1, "pushes", "a pull request", "on a laptop"),
        harmless("red commit mended", 1, "a third of the tests", "every test"),
        harmless("red on one pool", 3, "the small pool", "the large pool"),
        harmless("flaky test", 2, "one test, often", "every test, seldom"),
        harmless("own environment broken", 2, "a package is missing", "pytest is broken"),
        harmless("unequal machines", 2, ""),
        harmless("scaling", 2, ""),
        replace(harmless("strangers", 2, ""), needs="secure"),
        harmless("worker lost as a run ends", 2, ""),
        harmless("mistyped command", 1, ""),
    )
]
ALARMS = [
    Kind("disks throttled", 4, ALL, "slow_disk slow_disks", "disk_stalled lagging repeated_elections no_leader", "",
         MOVES, survives="none", is_gradual=True, can_flap=True, says="disk", pages="must", pager_says="disk",
         is_one_page=True, is_steady=True, strengths=(1000, 2500), unit="syncs of up to {} ms", lasts=120),
    Kind("link degraded", 2, ONE, "faulty_link", "slow_link partition unreachable", NETWORK, MOVES, is_gradual=True,
         can_flap=True, is_steady=True, strengths=(25, 40, 60), unit="{}% loss", lasts=75),
    replace(KEEPS_CRASHING, name="node out of memory", weight=2, says="[Oo]ut of memory|OOM|for (lack of )?memory",
            never_says="Not tried|look for a lack of memory"),
    Kind("second host dies", 2, {"two followers": 1}, "unreachable", "", HOST, MOVES, "three hosts", "none",
         pages="must", restarts=True, is_critical=True, is_steady=True, lasts=60),
    Kind("crashes while paused", 2, {"majority": 1}, "crashed", "", "resume|[Ss]tart", "start_process", survives="none",
         says="repair resume", pages="must", pager_says="repair resume", patience=60, restarts=True),
    Kind("webhook limits its rate", 1, NOWHERE, "", "condition", "(?i)webhook|receiver", lingering="condition",
         patience=90, receiver=WEBHOOK),
    # Only `--only` draws these, so that the seeds of known failures keep their faults.
    Kind("link flaps", 0, EITHER, "partition faulty_link", "unreachable", NETWORK, MOVES, is_gradual=True,
         is_steady=True, has_long_pauses=True, strengths=(12, 22), unit="pauses of {} s", lasts=110),
    Kind("network lossy", 0, ALL, "faulty_link",
         "slow_link slow_network partition unreachable repeated_elections no_leader", NETWORK, MOVES, survives="none",
         is_gradual=True, pages="must", pager_says=NETWORK, is_one_page=True, is_steady=True, strengths=(20, 35, 50),
         unit="{}% loss", patience=110, lasts=110),
]  # fmt: skip
FAMILIES = {
    "infrastructure": INFRASTRUCTURE,
    "workload": WORKLOAD,
    "people": PEOPLE,
    "harmless": HARMLESS,
    "clocks": CLOCKS,
    "dependencies": DEPENDENCIES,
    "changes": CHANGES,
    "fleet": FLEET,
    "upkeep": UPKEEP,
    "runs": RUNS,
    "team": TEAM,
    "everyday": EVERYDAY,
    "alarms": ALARMS,
}
KINDS = {kind.name: kind for kinds in FAMILIES.values() for kind in kinds}
