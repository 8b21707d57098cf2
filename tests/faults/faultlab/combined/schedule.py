"""Derives combinations of faults from a seed. The schedule does not depend on the system."""

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass

from .systems import RACKS, STREAM_TIMEOUT

#: For each kind of target, the candidates' names and nodes.
_TARGETS = {
    "datanode": {name: (name,) for name in RACKS},
    "rack": {
        f"rack {rack}": tuple(it for it in RACKS if RACKS[it] == rack) for rack in ("/a", "/b")
    },
    "datanodes": {"all DataNodes": tuple(RACKS)},
    "active": {"active": ("active",)},
    "standby": {"standby": ("standby",)},
    "journalnode": {name: (name,) for name in ("jn1", "jn2", "jn3")},
    "all": {"all nodes": ("jn1", "jn2", "jn3", "active", "standby", *RACKS)},
    "writers": {"": ()},
}

#: Each kind's weight in the schedule, and its targets.
KINDS = {
    "bit-rot": (4, ("datanode", "rack", "datanodes")),
    "power-loss": (4, ("datanode", "rack", "datanodes", "active", "all")),
    "writer-death": (3, ("writers",)),
    "rack-loss": (2, ("rack",)),
    "kill": (4, ("datanode", "datanodes", "active", "standby", "journalnode")),
    "pause": (1, ("datanode", "active")),
    "partition": (2, ("datanode", "rack", "active", "journalnode")),
    "frozen-disk": (1, ("datanode", "journalnode")),
    "full-disk": (1, ("datanode", "rack")),
    "wiped-disk": (2, ("datanode",)),
    "removed-disk": (3, ("datanode",)),
}


@dataclass(frozen=True)
class Fault:
    kind: str
    target: str
    #: `active` and `standby` stand for the NameNodes that have these roles before the first fault.
    nodes: tuple[str, ...]
    #: Determines the details, such as the volume.
    seed: float

    def __str__(self) -> str:
        return f"{self.kind} of {self.target}" if self.target else self.kind


@dataclass(frozen=True)
class Combination:
    #: The position in the schedule, from 1.
    number: int
    faults: tuple[Fault, ...]
    #: Seconds for which all faults are in place together.
    overlap: float
    #: Determines the load, the pauses between the faults, and the order in which they end.
    seed: float

    def __str__(self) -> str:
        return " + ".join(map(str, self.faults))


def combinations(seed: int, kinds: list[str]) -> Iterator[Combination]:
    """Yields combinations that differ in more than order and node names, until they run out."""
    rng, used, rejected = random.Random(seed), set(), 0
    weights = [KINDS[kind][0] for kind in kinds]
    while rejected < 10_000:
        chosen = rng.choices(kinds, weights, k=rng.choice([2, 3, 3]))
        cases = [(kind, _choose_target(kind, rng)) for kind in chosen]
        faults = tuple(
            Fault(kind, *rng.choice(list(_TARGETS[target].items())), rng.random())
            for kind, target in cases
        )
        key = tuple(sorted(cases))
        if (
            key in used
            or any(_conflict(*pair) for pair in itertools.permutations(faults, 2))
            or any(_prevents(*pair) for pair in itertools.combinations(faults, 2))
        ):
            rejected += 1
            continue
        used.add(key)
        # A writer gives up on a silent pipeline after the timeout plus 5 s for each node.
        overlap = (
            STREAM_TIMEOUT + 25 if any(map(_silences_datanode, faults)) else rng.uniform(5, 15)
        )
        yield Combination(len(used), faults, overlap, rng.random())


def _choose_target(kind: str, rng: random.Random) -> str:
    _, targets = KINDS[kind]
    # Clients rarely notice the loss of a standby or of one JournalNode.
    weights = [1 if it in ("standby", "journalnode") else 4 for it in targets]
    return rng.choices(targets, weights)[0]


def _silences_datanode(fault: Fault) -> bool:
    return fault.kind in ("rack-loss", "partition", "pause") and fault.nodes[0] in RACKS


def _prevents(earlier: Fault, later: Fault) -> bool:
    # `dfsadmin -reconfig` asks the active NameNode for the DataNode's address.
    return later.kind == "removed-disk" and not RACKS.keys() >= set(earlier.nodes)


def _conflict(one: Fault, other: Fault) -> bool:
    if one.kind == other.kind in ("writer-death", "rack-loss"):
        return True
    if set(one.nodes).isdisjoint(other.nodes):
        return False
    # A process that waits for a frozen disk cannot be killed, and the harness cannot write to that
    # disk either. A disk that is being kept full cannot be unmounted or replaced.
    if one.kind == "frozen-disk":
        return other.kind != "partition"
    if one.kind == "full-disk" and other.kind in ("power-loss", "rack-loss", "wiped-disk"):
        return True
    # The DataNode must either respond to the operator or be down, and must keep its other disk.
    if one.kind == "removed-disk":
        return other.kind not in ("kill", "power-loss", "bit-rot")
    return one.kind == other.kind
