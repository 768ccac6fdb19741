"""Measures what the nodes and a client use: processor time, memory and traffic."""

import os
import re
import subprocess
import time
import urllib.error
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster
from .waiting import Failure

# Refusals during an election are over sooner than this.
REFUSAL_SECONDS = 5


def processor_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks = int(fields[11])
    system_ticks = int(fields[12])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid: int, field: str) -> float:
    """A field of /proc/PID/status, or 0 if the process has ended."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith(field):
                return int(line.split()[1]) / 1024
    return 0


def loopback_bytes() -> int:
    counters = Path("/proc/self/net/dev").read_text().partition("lo:")[2]
    return int(counters.split()[0])


@dataclass(frozen=True)
class Usage:
    """What the leader used in a period."""

    seconds: float
    processor_seconds: float
    worker_requests: float
    # All traffic, including that between the nodes and to the monitor.
    network_bytes: int
    # At the period's end.
    connections: float

    @property
    def core_percent(self) -> float:
        return 100 * self.processor_seconds / self.seconds


class LeaderMeter:
    """Measures from its creation on."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.leader = cluster.leader()
        self.requests_before = self.worker_requests()
        self.bytes_before = loopback_bytes()
        self.processor_before = processor_seconds(self.leader.pid)
        self.began = time.monotonic()

    def worker_requests(self) -> float:
        return self.cluster.metric(self.leader, "http_server_request_duration_seconds_count", "/api/workers/")

    def read(self, after_seconds: float = 0) -> Usage:
        time.sleep(after_seconds)
        usage = Usage(
            seconds=time.monotonic() - self.began,
            processor_seconds=processor_seconds(self.leader.pid) - self.processor_before,
            network_bytes=loopback_bytes() - self.bytes_before,
            worker_requests=self.worker_requests() - self.requests_before,
            connections=self.cluster.metric(self.leader, "holdfast_http_connections"),
        )

        if any(node.term > self.leader.term for node in self.cluster.nodes()):
            raise Failure("an election spoiled the measurement; the machine may be too busy")
        return usage


class NodeWatch:
    """Follows the nodes' peak memory across restarts, and whether another user can still submit a task."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.limit_mib = cluster.metric(cluster.leader(), "holdfast_memory_limit_bytes") / 2**20
        self.offset_of_pid: dict[int, int] = {}
        self.peaks_mib: dict[int, float] = {}
        self.refused_since: float | None = None
        self.note_memory()

    def note_memory(self) -> None:
        self.offset_of_pid |= {node.pid: node.offset for node in self.cluster.nodes()}
        for pid, offset in self.offset_of_pid.items():
            self.peaks_mib[offset] = max(self.peaks_mib.get(offset, 0), memory_mib(pid, "VmHWM"))

    def check(self) -> None:
        """Fails once the cluster has refused a small task for several seconds."""
        self.note_memory()
        try:
            self.cluster.ask_leader("/api/tasks", {"type": "noop"})
            self.refused_since = None
        except OSError as error:
            self.refused_since = self.refused_since or time.monotonic()
            if time.monotonic() - self.refused_since > REFUSAL_SECONDS:
                reason = error.read().decode() if isinstance(error, urllib.error.HTTPError) else error
                raise Failure(f"the cluster refuses other users' tasks: {reason}") from None

    def peak_share(self) -> float:
        return max(self.peaks_mib.values()) / self.limit_mib

    def describe(self) -> str:
        peaks = ", ".join(f"{peak:.0f}" for peak in self.peaks_mib.values())
        return f"{peaks} MiB of {self.limit_mib:.0f}"


def bytes_by_connection(pid: int) -> dict[str, int]:
    """What each open connection of a process has carried in both directions, by its local address."""
    listing = subprocess.check_output(["ss", "--tcp", "--numeric", "--info", "--processes", "--oneline"], text=True)
    carried = {}
    for line in listing.splitlines():
        if f"pid={pid}," in line:
            local_address = line.split()[3]
            counters = re.findall(r"bytes_(?:sent|received):(\d+)", line)
            carried[local_address] = sum(map(int, counters))
    return carried


def bytes_per_second(pid: int, seconds: float) -> float:
    """One process's traffic. In the network's counters, the workers' heartbeats would drown it."""
    before = bytes_by_connection(pid)
    began = time.monotonic()

    # A connection's counters go when it closes. So this misses up to a second of such a connection's traffic.
    latest = dict(before)
    while time.monotonic() - began < seconds:
        time.sleep(1)
        latest |= bytes_by_connection(pid)

    carried_bytes = sum(latest.values()) - sum(before.values())
    return carried_bytes / (time.monotonic() - began)
