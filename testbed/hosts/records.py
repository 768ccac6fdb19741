"""The rules for the monitor's records, as somebody reads them after the incident: title, nodes and time lost."""

import re
from typing import Any

from .draws import Fault
from .evidence import Evidence, describe, gaps
from .misses import Failure, Miss

# A title has to use one of these words for its cause. They are meant to admit every true wording.
SILENT = "reach|answer|respon|silent|contact|connect"
NETWORK = f"network|link|packet|partition|cut off|hear|{SILENT}"
SPACE = "disk|space|volume|storage"
CREDENTIAL = "token|secret|certificate|auth|log ?in|access|refus|reject"
TITLES = {
    "unreachable": f"{SILENT}|down|power|off|gone|lost",
    "crashed": "crash|ended|exit|kill|died|not running|gone|down|stopped",
    "stopped": "stop|shut",
    "crash_loop": "crash|start|ends|exit",
    "keeps_crashing": "crash|kill",
    "cannot_start": "start|wait|mount",
    "hung": f"{SILENT}|hang|hung|froze|stuck",
    "name_resolution": "name|DNS|resol",
    "clock_offset": "clock|time",
    "task_limit": "limit|queue|too many|full|as many",
    "unplaceable_tasks": "worker|task",
    **dict.fromkeys(["disk_full", "disk_low", "disk_failing", "slow_disk", "slow_disks"], SPACE),
    "disk_stalled": f"{SPACE}|writ",
    **dict.fromkeys(["partition", "faulty_link", "slow_link"], NETWORK),
    "client_path": f"client|{NETWORK}",
    **dict.fromkeys(["certificate", "token_refused", "secret_differs", "authentication_off"], CREDENTIAL),
    **dict.fromkeys(["no_workers", "bad_worker", "worker_held", "worker_keeps_crashing"], "worker|runner"),
    "capacity_lost": "worker|runner|slot|capacity",
    **dict.fromkeys(["unguarded", "recovery_down"], "daemon|repair"),
}
# How a title may stand for nodes that it does not name.
AND_OTHERS = r"other|more|\ball\b"
# The steady client submits three tasks a second, so a longer pause than this means that one has failed or was slow.
PAUSE_SECONDS = 0.9
# A pause this long is an outage. A shorter one may be the client's own search for a node that answers.
OUTAGE_SECONDS = 10
# Faults under which the monitor can't record, or records at other times than the judge asks for.
NO_RECORD = ("monitor dead", "monitor frozen", "monitor clock", "time server")
# Faults that hide from the monitor, for good, whether tasks were accepted.
BLINDING = ("clients dead", "monitor-token expired", "watcher-tokens expired")


def record_misses(evidence: Evidence) -> list[Miss]:
    if any(fault.kind.name in NO_RECORD for fault in evidence.draw.faults):
        return []

    misses = [miss for fault in evidence.draw.faults if fault.kind.exact for miss in naming_misses(evidence, fault)]
    return misses + outage_misses(evidence)


def naming_misses(evidence: Evidence, fault: Fault) -> list[Miss]:
    own = [record for record in evidence.final_records if evidence.is_about(fault, record)]
    if not own:
        # A note leaves no record, and a fault that was never named has its own miss.
        was_shown = any(evidence.is_about(fault, i) for reading in evidence.readings() for i in reading.incidents)
        found = ", ".join(map(describe, evidence.final_records)) or "none"
        is_owed = was_shown or fault.kind.needs_record
        return [Miss(Failure.OMISSION, f"{fault} has no record; the records are: {found}")] if is_owed else []

    misses = [Miss(Failure.REPEATED, f"{fault} has {len(own)} records")] if len(own) > 1 else []
    for record in own:
        if not re.search(fault.kind.title or TITLES.get(record["cause"], ""), record["title"], re.IGNORECASE):
            misses.append(Miss(Failure.FALSE_STATEMENT, f"{fault}: the record's title is {record['title']!r}"))
    return misses + (place_misses(evidence, fault, own[0]) if len(own) == 1 else [])


def place_misses(evidence: Evidence, fault: Fault, record: dict[str, Any]) -> list[Miss]:
    """A record keeps the widest extent. One for every node may also name none."""
    place = evidence.place(fault)
    if not place or fault.kind.is_latent or evidence.has_no_side(fault, record):
        return []

    is_everywhere = len(place) == len(evidence.nodes)
    if set(record["nodes"]) != place and (record["nodes"] or not is_everywhere):
        return [Miss(Failure.FALSE_STATEMENT, f"{fault}: the record is {describe(record)}")]

    title = record["title"]
    in_title = {node for node in place if node in title}
    stands_for_several = len(place) > 1 and (not in_title or re.search(AND_OTHERS, title, re.IGNORECASE))
    if in_title == place or stands_for_several:
        return []
    return [Miss(Failure.OMISSION, f"{fault}: the record's title is {title!r}")]


def outage_misses(evidence: Evidence) -> list[Miss]:
    """The recorded time without service lies between the client's outages and all its pauses."""
    kind, records = evidence.draw.kind, evidence.final_records
    pauses = gaps(list(evidence.users.accepted.values()), evidence.began_at, evidence.final_records_at)
    least = sum(pause for pause in pauses if pause >= OUTAGE_SECONDS)
    most = sum(pause for pause in pauses if pause > PAUSE_SECONDS)
    tolerance = min(evidence.grace(), 15)

    # Two incidents may both be charged with one outage.
    charged = [record["seconds_without_writes"] for record in records]
    unobserved = sum(record["unobserved_seconds"] for record in records) if kind.name in BLINDING else 0
    if not evidence.draw.is_harmless and sum(charged) + unobserved < least - tolerance:
        text = f"the client got no task accepted for {least:.0f} s, but the records have {sum(charged):.0f} s"
        return [Miss(Failure.FALSE_STATEMENT, text)]
    # During a flood, the client is lucky now and then while others are refused.
    if max(charged, default=0) > most + tolerance and kind.name != "flood":
        text = f"a record has {max(charged):.0f} s without service, but the client waited only {most:.0f} s"
        return [Miss(Failure.FALSE_STATEMENT, text)]
    return []
