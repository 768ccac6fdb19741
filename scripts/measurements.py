"""`./dev bench page`: measures again, and rewrites the tables of docs/benchmarks.md.

A code block that is marked `sh measured` has a command on each line. Every benchmark prints its figures as the rows of
Markdown tables. Those replace the tables that follow the block, and a caption names the build and the machine.
"""

import argparse
import os
import re
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
MEASURED = re.compile(
    r"^(?P<block>```sh measured\n(?P<commands>[^`]*)```\n)(?P<results>(?:\n(?:\|.*\n|\*Measured .*\n)+)*)", re.MULTILINE
)
HEADER_RULE = re.compile(r"[|:\- ]+")

# Runs a command, and returns its output's lines.
Runner = Callable[[str], list[str]]


def tables_in(output: list[str]) -> str:
    """The tables among the lines, each after a blank line. Progress may be printed between the rows of one table."""
    rows = [line.rstrip() for line in output if line.startswith("|")]

    text = ""
    for row, next_row in zip(rows, [*rows[1:], ""], strict=False):
        is_header = HEADER_RULE.fullmatch(next_row)
        text += f"\n{row}\n" if is_header else f"{row}\n"
    return text


def section_of(page: str, position: int) -> str:
    """The anchor of the last heading before that position, such as `large-fleets`."""
    title: str = HEADING.findall(page, 0, position)[-1]
    return re.sub(r"[^a-z0-9 -]", "", title.lower()).replace(" ", "-")


def results_of(commands: list[str], run: Runner, caption: str) -> str | None:
    """The text that follows a block with these commands. None if one of them has printed no table."""
    tables = [tables_in(run(command)) for command in commands]
    return f"{''.join(tables)}\n{caption}\n" if all(tables) else None


def describe_build_and_machine() -> str:
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    model = re.search(r"^model name\s*: (.+)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    processor = model[1] if model else os.uname().machine
    cores = len(os.sched_getaffinity(0))
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"*Measured with a build of version {version} on {processor}, {cores} cores, {memory_gib:.0f} GiB.*"


def main() -> int:
    parser = argparse.ArgumentParser(prog="./dev bench page", description="Rewrites the tables of Measurements.")
    parser.add_argument("sections", nargs="*", metavar="SECTION", help="such as writes; by default all")
    parser.add_argument("--list", action="store_true", help="only print the sections and their commands")
    parser.add_argument("--page", type=Path, default=ROOT / "docs/benchmarks.md", help="the page to rewrite")
    options = parser.parse_args()

    if not options.page.is_file():
        parser.error(f"there is no page {options.page}")

    page = options.page.read_text()
    blocks = [(section_of(page, block.start()), block) for block in MEASURED.finditer(page)]
    names = list(dict.fromkeys(section for section, _ in blocks))
    if unknown := [name for name in options.sections if name not in names]:
        parser.error(f"no measured section is named {unknown[0]}; choose from {', '.join(names)}")
    chosen = [(section, block) for section, block in blocks if section in (options.sections or names)]

    if options.list:
        for section, block in chosen:
            print("".join(f"{section:<28}{command}\n" for command in block["commands"].splitlines()), end="")
        return 0

    failed: list[str] = []

    def run(command: str) -> list[str]:
        print(f"=== {command}", flush=True)
        output = []
        with subprocess.Popen(shlex.split(command), cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
            for line in process.stdout or []:
                print(line, end="", flush=True)
                output.append(line)

        # A benchmark that misses an aim fails, but its figures are true, so they are written all the same.
        if process.returncode or not tables_in(output):
            failed.append(command)
        return output

    # The monitor embeds the page, so writing it between two benchmarks would build the programs again.
    caption = describe_build_and_machine()
    rewritten: dict[str, str] = {}
    try:
        for _, block in chosen:
            if results := results_of(block["commands"].splitlines(), run, caption):
                rewritten[block["block"]] = block["block"] + results
    finally:
        latest = options.page.read_text()
        options.page.write_text(MEASURED.sub(lambda block: rewritten.get(block["block"], block[0]), latest))

    print(f"rewrote the results of {len(rewritten)} of {len(chosen)} blocks in {options.page}")
    for command in failed:
        print(f"failed, printed no table, or missed an aim: {command}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
