"""Prints each figure as soon as it is known, and compares two builds."""

import statistics
from dataclasses import dataclass, field

# The head of the table to which each report adds its rows.
HEADER = "| Scenario   | Build    | Aim    | Result |\n|---|---|---|---|"


@dataclass
class Samples:
    unit: str
    # The highest acceptable ratio to the baseline.
    aim: float
    values: list[float] = field(default_factory=list)

    def median(self) -> float:
        return statistics.median(self.values)

    def describe(self) -> str:
        spread = f" ({min(self.values):.2f} to {max(self.values):.2f})" if len(self.values) > 1 else ""
        return f"{self.median():.2f} {self.unit}{spread}"


class Report:
    """The results of one scenario with one build."""

    def __init__(self, scenario: str, build: str) -> None:
        self.scenario = scenario
        self.build = build
        self.is_good = True
        self.samples: dict[str, Samples] = {}

    def say(self, text: str, verdict: str = "") -> None:
        print(f"| {self.scenario:<10} | {self.build:<8} | {verdict:<6} | {' '.join(text.split())} |", flush=True)

    def fail(self, reason: str) -> None:
        self.is_good = False
        self.say(reason, "FAILED")

    def check(self, claim: str, holds: bool, figures: str) -> None:
        self.is_good &= holds
        self.say(f"{claim}  [{figures}]", "met" if holds else "MISSED")

    def ratio(self, name: str, value: float, aim: float, figures: str) -> None:
        self.check(f"{name}: {value:.3f}, aim {aim:g}", value <= aim, figures)

    def sample(self, name: str, value: float, unit: str, aim: float) -> None:
        """Records a figure whose aim is a ratio to the baseline's."""
        self.samples.setdefault(name, Samples(unit, aim)).values.append(value)
        self.say(f"{name}: {value:.2f} {unit}")

    def compare(self, baseline: "Report") -> None:
        for name, ours in self.samples.items():
            theirs = baseline.samples.get(name)
            if theirs is None:
                self.say(f"{name}: {ours.describe()}; the ratio needs a figure from --baseline", "open")
                continue

            figures = f"{ours.describe()} against {theirs.describe()}"
            if min(ours.median(), theirs.median()) <= 0:
                self.say(f"{name}: too small to measure  [{figures}]", "open")
            else:
                self.ratio(f"{name}, against the baseline", ours.median() / theirs.median(), ours.aim, figures)
