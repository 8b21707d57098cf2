"""Checks what recovery leaves behind: enough copies, and files that are usable."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from ..clients import Absent, CallFailed, Client
from ..cluster import BLOCK_SIZE
from .oracle import File

_REPLICATION = 3
#: Seconds that the replicas of a recovered block have to appear in its locations.
REPORT_LIMIT = 10
#: The DataNodes that a NameNode lists for each block of a file.
Locations = list[set[str]]


@dataclass
class _Recovery:
    """The DataNodes that have yet to serve the last block of a file."""

    index: int
    missing: set[str]
    #: Set once the file is closed.
    deadline: float | None = None


@dataclass
class Copies:
    """Follows the locations of files that nobody writes to.

    A replica is excused only if a fault damaged it, or if its DataNode was impaired at the time.
    """

    #: The DataNodes that a fault has hit, until they serve again.
    impaired: set[str] = field(default_factory=set)
    #: Whether the NameNodes may lack block reports.
    is_blind: bool = False
    problems: list[str] = field(default_factory=list)
    _recoveries: dict[File, _Recovery] = field(default_factory=dict)
    _latest: dict[File, Locations] = field(default_factory=dict)

    def begin_recovery(self, file: File, pipeline: Locations) -> None:
        """`pipeline` is from before the recovery, and lacks the nodes that the writer dropped."""
        self._latest.pop(file, None)
        index = len(pipeline) - 1
        if pipeline and file.acknowledged > index * BLOCK_SIZE:
            holders = file.holders.get(index, set()) & pipeline[index]
            self._recoveries[file] = _Recovery(index, holders - self.impaired)

    def impair(self, nodes: Iterable[str]) -> None:
        self.impaired = self.impaired | set(nodes)
        for recovery in list(self._recoveries.values()):
            recovery.missing -= self.impaired

    def is_pending(self) -> bool:
        """Returns whether the verdict on a closed file needs more observations."""
        return any(it.deadline is not None for it in list(self._recoveries.values()))

    def observe(self, file: File, locations: Locations, now: float) -> None:
        """Takes the locations of a closed file."""
        if self.is_blind:
            self._latest.pop(file, None)
            self._recoveries.pop(file, None)
            return
        self._check_recovery(file, locations, now)
        for index, (before, after) in enumerate(zip(self._latest.get(file, []), locations)):
            deleted = before - after - self.impaired - file.damaged_nodes(index)
            # The NameNode may have counted on a replica that has just been hit.
            if deleted and len(after | (before - deleted)) < _REPLICATION:
                self.problems.append(
                    f"block {index} of {file.path} was deleted from {_names(deleted)},"
                    f" which left {len(after)} copies"
                )
        self._latest[file] = locations

    def _check_recovery(self, file: File, locations: Locations, now: float) -> None:
        if not (recovery := self._recoveries.get(file)):
            return
        serving = locations[recovery.index] if recovery.index < len(locations) else set()
        recovery.missing -= serving | file.damaged_nodes(recovery.index)
        if recovery.deadline is None:
            recovery.deadline = now + REPORT_LIMIT
        if recovery.missing and now < recovery.deadline:
            return
        del self._recoveries[file]
        if recovery.missing:
            self.problems.append(
                f"recovery closed {file.path} without {_names(recovery.missing)},"
                " which had every acknowledged byte"
            )


def usability_problem(client: Client, file: File) -> str | None:
    """Reads a closed file to its end, and appends to it. `file` is outdated afterward."""
    if not file.must_be_usable():
        return None
    action, extra = "read to its end", b"appended after the faults"
    try:
        before = client.read(file.path)
        action = "appended to"
        client.write(file.path, extra, append=True)
        action = "read after an append"
        if client.read(file.path) != before + extra:
            return f"{file.path} has the wrong content after an append"
    except Absent:
        # The call that should have created it may have failed.
        return f"{file.path} does not exist" if file.acknowledged else None
    except CallFailed as error:
        return f"{file.path} is closed, but cannot be {action}: {error}"
    return None


def _names(nodes: set[str]) -> str:
    return " and ".join(sorted(nodes))
