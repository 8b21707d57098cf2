"""The kinds of fault, and the order in which a seed injects them.

Each fault is a context manager that injects the fault, yields a description, and undoes it.
"""

import contextlib
import enum
import random
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .clients import CALL_TIMEOUT
from .cluster import Cluster
from .disks import Disk
from .network import Link
from .node import DATANODE, GATEWAY, JOURNALNODE, NAMENODE, Node
from .system import HarnessError, all_of, run
from .workload import WIDE_TREE


class Target(enum.Enum):
    ACTIVE = "active NameNode"
    STANDBY = "standby NameNode"
    JOURNALNODE = "JournalNode"
    DATANODE = "DataNode"
    PIPELINES = "all DataNodes but one"
    GATEWAY = "S3 gateway"
    AUDIT = "active's audit disk"
    ALL = "all nodes"

    def choose(self, cluster: Cluster, rng: random.Random) -> list[Node]:
        match self:
            case Target.ACTIVE | Target.AUDIT:
                return [cluster.active()]
            case Target.STANDBY:
                return [cluster.standby()]
            case Target.JOURNALNODE:
                return [rng.choice(cluster.with_role(JOURNALNODE))]
            case Target.DATANODE:
                return [rng.choice(cluster.with_role(DATANODE))]
            case Target.PIPELINES:
                datanodes = cluster.with_role(DATANODE)
                return rng.sample(datanodes, len(datanodes) - 1)
            case Target.GATEWAY:
                return [rng.choice(cluster.with_role(GATEWAY))]
        return cluster.nodes


@dataclass(frozen=True)
class Kind:
    name: str
    inject: Callable[["Fault"], contextlib.AbstractContextManager[str]]
    targets: tuple[Target, ...]
    #: Whether the harness restarts a process, which would hide a leak.
    restarts: bool = False
    #: Whether the node may exit in response. Any other exit fails the run.
    may_exit: bool = False
    #: Whether the writer of the open log must survive.
    spares_log: bool = False


@dataclass(frozen=True)
class Fault:
    kind: Kind
    target: Target
    nodes: list[Node]
    cluster: Cluster
    rng: random.Random

    @property
    def node(self) -> Node:
        [node] = self.nodes
        return node

    def choose_disks(self) -> list[Disk]:
        if self.target is Target.AUDIT:
            return [self.node.audit_disk]
        return self.node.choose_disks(self.rng)

    def links(self, outgoing: bool = True, incoming: bool = True) -> list[Link]:
        """Returns the links between the affected nodes and all other hosts."""
        return self.cluster.network.links({node.host for node in self.nodes}, outgoing, incoming)


@contextlib.contextmanager
def _kill(fault: Fault):
    # Halt all nodes first, so that none of them can react to the death of another.
    for node in fault.nodes:
        node.signal(signal.SIGSTOP)
    for node in fault.nodes:
        node.stop(signal.SIGKILL)
    if fault.target is Target.ALL:
        # No service is possible until the nodes are back, so only their recovery is tested.
        for node in fault.nodes:
            node.start()
        yield "restarted at once"
    else:
        yield ""
        fault.node.start()


@contextlib.contextmanager
def _pause(fault: Fault):
    fault.node.signal(signal.SIGSTOP)
    yield ""
    fault.node.signal(signal.SIGCONT)


@contextlib.contextmanager
def _partition(fault: Fault):
    with fault.cluster.network.cut(fault.links()):
        yield ""


@contextlib.contextmanager
def _one_way(fault: Fault):
    outgoing = fault.rng.random() < 0.5
    with fault.cluster.network.cut(fault.links(outgoing, not outgoing)):
        yield "cannot send" if outgoing else "cannot receive"


@contextlib.contextmanager
def _partial(fault: Fault):
    """Cuts a node off from the nodes that it replicates to, while clients still reach it."""
    role = DATANODE if fault.node.role is DATANODE else JOURNALNODE
    peers = {node.host for node in fault.cluster.with_role(role)} - {fault.node.host}
    with fault.cluster.network.cut(link for link in fault.links() if peers.intersection(link)):
        # The node answers clients differently once its connections have timed out, after 10 s.
        time.sleep(12)
        yield f"cut off from the {role.name}s"


@contextlib.contextmanager
def _loss(fault: Fault):
    percent = fault.rng.randint(1, 3 if fault.target is Target.ALL else 10)
    with fault.cluster.network.degraded(fault.links(), loss=percent / 100):
        _force_election(fault)
        yield f"{percent}% of packets"


@contextlib.contextmanager
def _delay(fault: Fault):
    # A single node's latency may be too high to hold the 250 ms lease. When all nodes are delayed,
    # the latency must stay low enough to hold it.
    round_trip = fault.rng.randint(20, 140 if fault.target is Target.ALL else 400)
    with fault.cluster.network.degraded(fault.links(), delay=round_trip / 2000):
        _force_election(fault)
        yield f"{round_trip} ms round trip"


def _force_election(fault: Fault) -> None:
    """Lets the lease expire, because a bad network may allow renewals but prevent elections."""
    if fault.target is Target.ALL:
        active = fault.cluster.active()
        active.signal(signal.SIGSTOP)
        time.sleep(4)
        active.signal(signal.SIGCONT)


@contextlib.contextmanager
def _frozen_disk(fault: Fault):
    with all_of(disk.frozen() for disk in fault.choose_disks()):
        _overflow_audit_queue(fault)
        yield ""


@contextlib.contextmanager
def _full_queue(fault: Fault) -> Iterator[str]:
    node = fault.node
    with node.disks[0].queue_full():
        # Long enough for reads of the disk to arrive, and for the node to detect the hang.
        time.sleep(15)
        # The shards themselves supply this figure.
        metrics = node.metrics()
        if {metrics[it] for it in metrics if it.startswith("hadal_datanode_hung_volumes")} != {1}:
            raise HarnessError(f"{node.name} does not report exactly one hung volume")
        yield ""


@contextlib.contextmanager
def _paused_storage(fault: Fault) -> Iterator[str]:
    """Every pipeline has at most one healthy disk, so only the writers' survival is tested."""
    seconds = fault.rng.randint(15, 40)
    with all_of(disk.frozen() for node in fault.nodes for disk in node.disks):
        time.sleep(seconds)
    yield f"paused for {seconds} s"


@contextlib.contextmanager
def _full_disk(fault: Fault):
    with all_of(disk.full() for disk in fault.choose_disks()):
        if fault.target is Target.JOURNALNODE:
            # The current segment and a spare are preallocated, so use them up.
            for _ in range(4):
                run(*fault.cluster.command("dfsadmin", "-rollEdits"))
        _overflow_audit_queue(fault)
        yield ""


def _overflow_audit_queue(fault: Fault) -> None:
    """Makes 20,000 calls, because the workload alone would take minutes to fill the queue."""
    if fault.target is not Target.AUDIT:
        return
    command = ["timeout", str(CALL_TIMEOUT), *fault.cluster.command("dfs", "-ls", "-R", WIDE_TREE)]
    discard = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    for listing in [subprocess.Popen(command, **discard) for _ in range(20)]:
        listing.wait()


@contextlib.contextmanager
def _wiped_disk(fault: Fault):
    node, disks = fault.node, fault.choose_disks()
    node.stop(signal.SIGKILL)
    for disk in disks:
        disk.wipe()
    yield ""
    # Service must continue without intervention, but the new disk has to be set up as the handbook
    # describes.
    node.accept_empty(disks)
    node.start()


@contextlib.contextmanager
def _clock(fault: Fault):
    # Kerberos rightly refuses logins once clocks differ by minutes.
    jumps = [30] if fault.cluster.has_kerberos else [30, 900, 7200]
    seconds = fault.rng.choice([-1, 1]) * fault.rng.choice(jumps)
    with fault.node.clock_shifted(seconds):
        yield f"{seconds:+} s"


@contextlib.contextmanager
def _address(fault: Fault):
    fault.node.stop(signal.SIGTERM)
    fault.cluster.network.move(fault.node.host)
    fault.node.start()
    yield f"now at {fault.node.host.address}"


@contextlib.contextmanager
def _blocked_log(fault: Fault):
    journalnodes = fault.cluster.with_role(JOURNALNODE)
    victim = fault.rng.choice([node for node in journalnodes if [node] != fault.nodes])
    with all_of(node.log.blocked() for node in fault.nodes):
        # A healthy cluster logs little, so give the nodes something to report.
        for node in fault.nodes:
            node.signal(signal.SIGHUP)
        victim.stop(signal.SIGKILL)
        yield f"while {victim.name} is down"
    victim.start()


_NODES = (Target.ACTIVE, Target.STANDBY, Target.JOURNALNODE, Target.DATANODE)

KINDS = {
    kind.name: kind
    for kind in (
        Kind("kill", _kill, (*_NODES, Target.GATEWAY, Target.ALL), restarts=True),
        Kind("pause", _pause, (*_NODES, Target.GATEWAY)),
        Kind("partition", _partition, (*_NODES, Target.GATEWAY)),
        Kind("one-way", _one_way, _NODES),
        Kind("partial", _partial, (Target.ACTIVE, Target.STANDBY, Target.DATANODE)),
        Kind("loss", _loss, (*_NODES, Target.ALL)),
        Kind("delay", _delay, (*_NODES, Target.ALL)),
        Kind("frozen-disk", _frozen_disk, (*_NODES, Target.AUDIT), may_exit=True),
        Kind("full-queue", _full_queue, (Target.DATANODE,)),
        Kind("paused-storage", _paused_storage, (Target.PIPELINES,), spares_log=True),
        Kind("full-disk", _full_disk, (*_NODES, Target.AUDIT), may_exit=True),
        Kind("wiped-disk", _wiped_disk, _NODES, restarts=True),
        Kind("clock", _clock, _NODES),
        Kind("address", _address, _NODES, restarts=True),
        Kind("blocked-log", _blocked_log, (*_NODES, Target.ALL), restarts=True),
    )
}

#: A kind of fault and what it hits.
Case = tuple[Kind, Target]


def shuffled(cluster: Cluster, cases: list[Case], seed: int) -> Iterator[Fault]:
    """Yields faults in rounds, each of which covers every case once."""
    order = random.Random(seed)
    while True:
        for kind, target in order.sample(cases, len(cases)):
            rng = random.Random(order.random())
            yield Fault(kind, target, target.choose(cluster, rng), cluster, rng)


def rolling(cluster: Cluster, seed: int) -> Iterator[Fault]:
    """Yields address changes in rounds, each of which moves every node once."""
    rng = random.Random(seed)
    while True:
        for node in rng.sample(cluster.storage_nodes, len(cluster.storage_nodes)):
            if node.role is NAMENODE:
                target = Target.ACTIVE if node is cluster.active() else Target.STANDBY
            else:
                target = Target.DATANODE if node.role is DATANODE else Target.JOURNALNODE
            yield Fault(KINDS["address"], target, [node], cluster, rng)
