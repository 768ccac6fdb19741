"""Generated projects. Their tests sleep for as long as their names say, on real and on simulated workers alike."""

import random
from dataclasses import dataclass
from pathlib import Path

TESTS_IN_FILE = 50
MODULE = """\
import time

import pytest


@pytest.mark.parametrize("case", {cases!r})
def test_case(case):
    with open({starts!r}, "a") as starts:
        starts.write(case + "\\n")
    time.sleep(int(case.split("-")[1].removesuffix("ms")) / 1000)
"""
# It prints a JUnit report. Without one, the client would run each test again, alone.
SCRIPT = """\
echo '<testsuite>'
for name; do
    duration=${name#*-}
    seconds=${duration%ms}e-3
    sleep "$seconds"
    printf '<testcase name="%s" time="%s"/>' "$name" "$seconds"
done
echo '</testsuite>'
"""


@dataclass(frozen=True)
class Suite:
    folder: Path
    # The runner and its arguments, for `holdfast test`.
    runner: list[str]
    durations: list[float]

    def ideal_seconds(self, slots: int) -> float:
        """No plan can be faster than this."""
        return max(sum(self.durations) / slots, max(self.durations))

    def real_starts(self) -> int:
        """How often a real worker has begun one of the tests of a pytest suite."""
        return self.folder.with_suffix(".starts").read_text().count("\n")


def mixed_durations(count: int, mean_seconds: float) -> list[float]:
    """Many short tests and a few long ones, the same in every run of the benchmark."""
    draw = random.Random(count)
    weights = [min(draw.expovariate(1), 4) for _ in range(count)]
    factor = mean_seconds * count / sum(weights)
    return [round(weight * factor, 3) for weight in weights]


def case_names(durations: list[float]) -> list[str]:
    return [f"{number}-{round(seconds * 1000)}ms" for number, seconds in enumerate(durations)]


def pytest_suite(folder: Path, durations: list[float], conftest: str = "") -> Suite:
    folder.mkdir()
    (folder / "pytest.ini").touch()
    (folder / "conftest.py").write_text(conftest)
    starts = folder.with_suffix(".starts")
    starts.touch()

    cases = case_names(durations)
    for first in range(0, len(cases), TESTS_IN_FILE):
        module = MODULE.format(cases=cases[first : first + TESTS_IN_FILE], starts=str(starts))
        (folder / f"test_from_{first:06}.py").write_text(module)
    return Suite(folder, ["pytest", "-q"], durations)


def command_suite(folder: Path, durations: list[float]) -> Suite:
    folder.mkdir()
    (folder / "cases").write_text("\n".join(case_names(durations)) + "\n")
    (folder / "run.sh").write_text(SCRIPT)

    runner = ["command", "--list", "cat cases", "--run", "sh run.sh {tests} >{batch}/report.xml"]
    return Suite(folder, runner, durations)
