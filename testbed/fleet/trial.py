"""What a scenario is given: the programs, its size, and where its results go."""

from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster, fresh_cluster
from .report import Report

# Shorter periods would hold too few heartbeats to measure anything.
SMALLEST_TIME_SCALE = 0.2


@dataclass(frozen=True)
class Trial:
    programs: Path
    baseline: Path | None
    scale: float
    kept_logs: Path | None
    report: Report

    def cluster(self) -> AbstractContextManager[Cluster]:
        name = f"{self.report.scenario}-{self.report.build}"
        return fresh_cluster(self.programs, self.kept_logs / name if self.kept_logs else None)

    def count(self, at_full_scale: int, least: int = 1) -> int:
        return max(least, round(at_full_scale * self.scale))

    def seconds(self, at_full_scale: float) -> float:
        return at_full_scale * min(1, max(SMALLEST_TIME_SCALE, self.scale))
