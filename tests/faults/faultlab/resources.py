"""Samples each daemon's memory and file descriptors, and detects growth."""

import ctypes
import os
import statistics
import time
from dataclasses import dataclass, field
from pathlib import Path

from .node import Node
from .system import WORK, HarnessError, spawn

_INTERVAL = 2
#: Seconds that a process must live to be judged. The retry cache alone takes ten minutes to fill.
MIN_LIFETIME = 30 * 60
#: Growth counts if it exceeds this fraction plus the slack.
_TOLERANCE = 0.1
_SLACK = {"MiB": 8, "descriptors": 8}
_PR_SET_THP_DISABLE = 41


def disable_huge_pages() -> None:
    """Turns off transparent huge pages for this process and its future children.

    Whenever khugepaged gets to a process, it fills the gaps in its heap. That adds tens of MiB,
    which can look like a leak, and can also hide one.
    """
    arguments = map(ctypes.c_ulong, (1, 0, 0, 0))
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_THP_DISABLE, *arguments) != 0:
        raise HarnessError(f"cannot disable huge pages: {os.strerror(ctypes.get_errno())}")


@dataclass
class Usage:
    """The samples of one process, by unit."""

    node: str
    lifetime: float = 0
    samples: dict[str, list[float]] = field(default_factory=lambda: {it: [] for it in _SLACK})

    @property
    def is_judged(self) -> bool:
        return self.lifetime >= MIN_LIFETIME

    def quarters(self, unit: str) -> list[float]:
        """Returns the median of each quarter of the lifetime, to ignore spikes during faults."""
        values = self.samples[unit]
        bounds = [(len(values) * n // 4, len(values) * (n + 1) // 4) for n in range(4)]
        return [statistics.median(values[start : max(end, start + 1)]) for start, end in bounds]

    def leaks(self) -> list[str]:
        found = []
        for unit, slack in _SLACK.items():
            # The first quarter is the warmup, in which caches and pools fill.
            _, before, _, after = self.quarters(unit)
            if self.is_judged and after > before * (1 + _TOLERANCE) + slack:
                found.append(f"{self.node} grew from {before:.0f} to {after:.0f} {unit}")
        return found


class Monitor:
    def __init__(self, nodes: list[Node]):
        self._nodes = nodes
        self._processes: dict[object, Usage] = {}
        spawn(self._sample_forever)

    def processes(self) -> list[Usage]:
        return list(self._processes.values())

    def longest_lived(self) -> list[Usage]:
        """Returns one process per node."""
        by_age = sorted(self.processes(), key=lambda it: it.lifetime)
        oldest = {usage.node: usage for usage in by_age}
        return [oldest[node.name] for node in self._nodes if node.name in oldest]

    def _sample_forever(self) -> None:
        start, first_seen = time.monotonic(), {}
        with open(WORK / "resources.csv", "w", buffering=1) as file:
            print("seconds,node,pid,resident_mib,descriptors", file=file)
            while True:
                for node in self._nodes:
                    process, now = node.process, time.monotonic()
                    if not process or not (sample := _sample(process.pid)):
                        continue
                    usage = self._processes.get(process) or Usage(node.name)
                    usage.lifetime = now - first_seen.setdefault(process, now)
                    for unit, value in sample.items():
                        usage.samples[unit].append(value)
                    self._processes[process] = usage
                    row = (round(now - start), node.name, process.pid, *sample.values())
                    print(*row, sep=",", file=file)
                time.sleep(_INTERVAL)


def _sample(pid: int) -> dict[str, float] | None:
    """Returns None if the process has exited."""
    try:
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))
    except OSError:
        return None
    resident = round(pages * os.sysconf("SC_PAGE_SIZE") / 2**20, 1)
    return {"MiB": resident, "descriptors": descriptors} if pages else None
