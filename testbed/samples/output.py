"""Turns a command's output into what a page shows, and into the form in which two outputs are compared.

A page shows the real output, but with the ports, paths and host name of an imagined laptop. For the comparison, all
that differs between two runs of the same program is masked as well. Any other word, column or line counts.
"""

import itertools
import re

# A regular expression and its replacement, in a syntax that Python and JavaScript share.
Rename = tuple[str, str]

TABLE_HEADER = re.compile(r" ?[A-Z][A-Z ()]*  [A-Z][A-Z ()]*")
COLUMN_START = re.compile(r"(?<=  )\S")

# A slow machine prints more of these lines.
BACKUP_PROGRESS = re.compile(r"(exported|imported) \d+ of \d+ ")
RUN_PROGRESS = re.compile(r"\d+/\d+ ended")

DURATION = r"\d+(?:\.\d+)? ?(?:ms|s|m|min|h)\b"
MASKS = [
    # A quick repair may be over before the monitor has confirmed the crash.
    (r" The monitor confirmed it .*", ""),
    # A run has an estimate only if the previous run's durations have reached the history by then.
    (r", longest first; about .*", ""),
    (r"\b[0-9A-Z]{26}\b", "ID"),
    (r"\b(?=[a-f]*\d)[0-9a-f]{8,}\b|\b[a-f]{8}\b", "ID"),
    (rf"(?:under )?{DURATION}(?: {DURATION})*", "DURATION"),
    (r"\d+(?:\.\d+)? ?(?:bytes|[kKMG]i?B)\b", "SIZE"),
    (r"\bpython[\d.]*", "python"),
    (r"\d+(?:[.,]\d+)*", "#"),
    # These numbers depend on the machine's processors, and may be 1.
    (r"# (batch|slot)(?:es|s)?\b", r"# \1"),
    # pytest prints one character for each test as it ends, and fills its rules up to the line's width.
    (r"^[.F]+ +\[ *#%\]$", "PROGRESS"),
    (r"([=_])\1{2,}", r"\1\1\1"),
    (r"\s+", " "),
]

# Neighbouring lines of these kinds have no fixed order: any node may lead, and any test may end first.
UNORDERED = [re.compile(r"node-# "), re.compile(r"FAILED |FLAKY |#/# ended")]

# These lines come and go with the machine's speed, so they are not compared.
RACES = [
    # An incident's record keeps what each program happened to see in the second of the crash: its lists, and all rows
    # of its timeline and log but those of the repair.
    re.compile(r"- "),
    re.compile(r"\| \d\d:\d\d:\d\d \| (?!repair )"),
    # Whether a run has several batches depends on how long its tests took before.
    re.compile(r"batches run in separate processes"),
    # An incident that has ended by itself cools for some seconds.
    re.compile(r"Cooling: "),
    # What took longest in a run of a second or two is chance.
    re.compile(r"time[: ]|why  |  .*, now \d|  .* of the run's \d"),
]


def for_page(output: str, renames: list[Rename]) -> list[str]:
    """The lines that a page shows for this output."""
    lines = without_progress([line.rstrip() for line in output.rstrip().splitlines()])
    shown: list[str] = []

    while lines:
        table = table_at_start(lines)
        if table:
            shown += aligned([[renamed(cell, renames) for cell in row] for row in table])
        else:
            shown.append(renamed(lines[0], renames))
        lines = lines[max(len(table), 1) :]
    return shown


def without_progress(lines: list[str]) -> list[str]:
    """Leaves out the reports of progress, except a run's last one."""
    reports = [at for at, line in enumerate(lines) if RUN_PROGRESS.match(line)]
    return [line for at, line in enumerate(lines) if at not in reports[:-1] and not BACKUP_PROGRESS.match(line)]


def renamed(text: str, renames: list[Rename]) -> str:
    for pattern, replacement in renames:
        text = re.sub(pattern, replacement, text)
    return text


def table_at_start(lines: list[str]) -> list[list[str]]:
    """The cells of the table with which these lines begin, or nothing if they begin with something else."""
    if not TABLE_HEADER.fullmatch(lines[0]):
        return []

    starts = [0] + [found.start() for found in COLUMN_START.finditer(lines[0])]
    ends = [*starts[1:], None]

    def is_row(line: str) -> bool:
        return bool(line) and not any(line[start - 2 : start].strip() for start in starts[1:])

    rows = itertools.takewhile(is_row, lines)
    return [[row[start:end].rstrip() for start, end in zip(starts, ends, strict=True)] for row in rows]


def aligned(table: list[list[str]]) -> list[str]:
    """Lays a table out again, because a new name may be longer or shorter than the old one."""
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in table]


def comparable(lines: list[str]) -> list[str]:
    """The form in which the output of two runs is equal, unless the program has changed."""
    settled = [line for line in lines if not any(race.match(line) for race in RACES)]
    masked = [renamed(line, MASKS).strip() for line in settled]

    # A list that was left out leaves two empty lines behind.
    masked = re.sub(r"\n{3,}", "\n\n", "\n".join(masked)).splitlines()

    def unordered_kind(line: str) -> re.Pattern[str] | None:
        return next((kind for kind in UNORDERED if kind.match(line)), None)

    ordered: list[str] = []
    for kind, group in itertools.groupby(masked, unordered_kind):
        neighbours = list(group)
        ordered += sorted(neighbours) if kind else neighbours
    return ordered
