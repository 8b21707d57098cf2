"""Runs one event on a healthy cluster, and checks the outcome against Hadal's limits."""

import contextlib
import enum
import os
import re
import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ..clients import CallFailed, HadoopClient, Jvm
from ..cluster import BaseCluster, Cluster
from ..combined.systems import Hdfs
from ..node import DATANODE, NAMENODE, Daemon
from ..system import log, spawn, wait_until
from .load import CAP, Load

#: In seconds.
_WAIT_LIMIT, _WAIT_PER_SILENT_DATANODE = 15, 30


class Layout(enum.Enum):
    """The rack of each DataNode."""

    RACKS = ("/a", "/a", "/a", "/b", "/b")
    ZONES = ("/a/1", "/a/2", "/b/1", "/b/2", "/c/1", "/c/2")
    THREE_HOSTS = ("/a", "/a", "/a")

    def hadal(self) -> Cluster:
        cluster = Cluster(host_names=True, fake_clocks=False, datanodes=len(self.value), gateways=0)
        for node, rack in zip(cluster.with_role(DATANODE), self.value):
            node.settings.append(f"datanode.rack={rack}")
        return cluster

    def hdfs(self) -> Hdfs:
        # HDFS has no zones, so its operators declare each zone a rack and spread over all racks.
        racks = {f"dn{n}": "/" + rack.split("/")[1] for n, rack in enumerate(self.value, 1)}
        properties = {"dfs.datanode.synconclose": "true"}
        if self is Layout.ZONES:
            properties["dfs.block.replicator.classname"] = (
                "org.apache.hadoop.hdfs.server.blockmanagement"
                ".BlockPlacementPolicyRackFaultTolerant"
            )
        return Hdfs(racks, properties)


@dataclass
class Outcome:
    """README.md defines the figures. Times are in seconds, and at most `CAP`."""

    build: str
    date: str = field(default_factory=lambda: time.strftime("%F", time.gmtime()))
    load_per_core: float = 0
    lost: int = 0
    failed_calls: int = 0
    dead_writers: int = 0
    #: The longest wait for each kind of work.
    waits: dict[str, float] = field(default_factory=dict)
    evictions: int = 0
    single_replicas: int = 0
    #: Elections, reloads of the namespace and panics, which only Hadal's logs are searched for.
    elections: int = 0
    reloads: int = 0
    panics: int = 0
    errors: list[str] = field(default_factory=list)

    @property
    def outage(self) -> float:
        return max(self.waits.values())


@dataclass(frozen=True)
class Event:
    name: str
    title: str
    inject: Callable[["Trial"], None]
    #: Seconds for which clients keep starting new work after `inject` returns.
    hold: int = 20
    layout: Layout = Layout.RACKS
    #: The number of DataNodes that do not answer the client.
    silent: int = 0
    #: Seconds within which the standby must be active.
    takeover: float = _WAIT_LIMIT
    #: Further figures of the outcome that must be zero.
    forbids: tuple[str, ...] = ()

    @property
    def limit(self) -> int:
        return self.silent * _WAIT_PER_SILENT_DATANODE or _WAIT_LIMIT

    def violations(self, outcome: Outcome) -> list[str]:
        zeros = ("lost", "failed_calls", "dead_writers", "single_replicas", "panics", *self.forbids)
        found = [name.replace("_", " ") for name in zeros if getattr(outcome, name)]
        for work, seconds in outcome.waits.items():
            # Creating an empty file involves no DataNode.
            limit = {"takeover": self.takeover, "create": _WAIT_LIMIT}.get(work, self.limit)
            if seconds > limit:
                found.append(f"{work} over {limit} s")
        return found


class Trial:
    def __init__(self, cluster: BaseCluster):
        self.cluster, self.network, self.load = cluster, cluster.network, Load()
        self.nodes = {node.name: node for node in cluster.nodes}
        self.active, self.standby = cluster.active(), cluster.standby()
        #: Undone when the waits have been measured.
        self.fault = contextlib.ExitStack()
        #: These stay down while the files are read back, so that their replicas do not count.
        self._killed: list[Daemon] = []
        self._jvm = Jvm("hadoop", cluster.client_host)
        self._log_starts = {}

    def run(self, event: Event, build: str) -> Outcome:
        self._jvm.log.unlink(missing_ok=True)
        self._jvm.start()
        with self.fault:
            event.inject(self)
            time.sleep(event.hold)
            self.load.finish()
            outcome = self._measure(build)
        outcome.lost = self.load.lost_bytes()
        return outcome

    def clean_up(self) -> bool:
        """Returns whether the cluster is fit for another trial."""
        try:
            HadoopClient().delete_tree(self.load.directory)
        except CallFailed:
            return False
        self._jvm.kill()
        for node in self._killed:
            node.start()
        return wait_until(lambda: not self.cluster.problems(), CAP, pause=3)

    def start_load(self) -> Daemon:
        """Warms up the clients, and returns the DataNode at the head of an open file's pipeline."""
        first = self.load.start()
        time.sleep(2)
        warm_up = list(self.load.waits)
        wait_until(lambda: all(it.end for it in warm_up), CAP, pause=0.1)
        for wait in warm_up:
            if wait.end:
                self.load.waits.remove(wait)
        logs = [node.log.path for node in self.cluster.with_role(NAMENODE)]
        self._log_starts = {path: path.stat().st_size for path in logs}
        log(f"    the load is running, {self.active.name} is active, a pipeline starts at {first}")
        return self.node_at(first)

    def node_at(self, address: str) -> Daemon:
        return next(node for node in self.cluster.nodes if node.host.address == address)

    def on_hosts_of(self, *nodes: Daemon) -> list[Daemon]:
        return [it for it in self.cluster.nodes if any(it.host is node.host for node in nodes)]

    def kill(self, node: Daemon, number: signal.Signals = signal.SIGKILL) -> None:
        node.stop(number)
        self._killed.append(node)

    def silence(self, *nodes: Daemon, outgoing: bool = True) -> None:
        links = self.network.links({node.host for node in nodes}, outgoing)
        self.fault.enter_context(self.network.cut(links))

    def lose(self, *nodes: Daemon) -> None:
        """Takes the nodes' hosts down. No peer sees a connection close."""
        self.silence(*nodes)
        for node in self.on_hosts_of(*nodes):
            self.kill(node)

    def await_takeover(self) -> None:
        now = time.monotonic()
        self.load.wait_for("takeover", lambda: self.standby.get("/isActive")[0] == 200, now)

    def repeat(self, step: Callable[[], None], pause: float) -> None:
        """Repeats the step in the background until the fault ends."""
        done = threading.Event()

        def loop():
            while not done.wait(pause):
                step()

        self.fault.callback(spawn(loop).join)
        self.fault.callback(done.set)

    def _measure(self, build: str) -> Outcome:
        load = self.load
        logs = b"".join(path.read_bytes()[start:] for path, start in self._log_starts.items())
        outcome = Outcome(
            build,
            load_per_core=os.getloadavg()[0] / os.cpu_count(),
            failed_calls=len(load.failures),
            dead_writers=sum(work == "open file" for work, _ in load.failures),
            evictions=len(re.findall(r"\) is bad|Excluding datanode", self._jvm.log.read_text())),
            elections=len(re.findall(rb"active in epoch \d+ from", logs)),
            reloads=logs.count(b"namespace loaded at"),
            panics=sum(b"panicked" in node.log.path.read_bytes() for node in self.cluster.nodes),
            errors=[f"{work}: {error:.300}" for work, error in dict(load.failures[::-1]).items()],
        )
        for wait in load.waits:
            seconds = min(round(wait.seconds, 2), CAP)
            outcome.waits[wait.work] = max(seconds, outcome.waits.get(wait.work, 0))
        # Otherwise, there may be no NameNode to ask.
        if outcome.outage < CAP:
            client = HadoopClient()
            blocks = [
                it for file in load.files if file.is_closed for it in client.locate(file.path)
            ]
            outcome.single_replicas = sum(len(holders) == 1 for holders in blocks)
        return outcome
