"""Injects faults that may overlap on one node, and tells the oracle what they destroy."""

import collections
import contextlib
import random
import signal
from collections.abc import Iterator

from ..cluster import BaseCluster
from ..disks import KEY_BYTES, SECTOR, Disk, find_sectors
from ..node import DATANODE, NAMENODE, Daemon
from ..system import all_of, log, spawn, wait_until
from .load import Load
from .oracle import blocks
from .schedule import Fault

#: Seconds to wait for the nodes to serve again. A NameNode can stay in safe mode for good.
_RETURN_LIMIT = 30


class Injector:
    def __init__(self, cluster: BaseCluster, load: Load):
        self._cluster, self._load = cluster, load
        self._nodes = {node.name: node for node in cluster.nodes}
        self._nodes |= {"active": cluster.active(), "standby": cluster.standby()}
        #: The number of faults that keep each node down.
        self._holds = collections.Counter()
        self._empty_disks: dict[Daemon, set[Disk]] = collections.defaultdict(set)
        self.flipped_bits = 0

    def nodes(self, fault: Fault) -> list[Daemon]:
        return [self._nodes[name] for name in fault.nodes]

    def inject(self, fault: Fault) -> contextlib.AbstractContextManager:
        method = getattr(self, "_" + fault.kind.replace("-", "_"))
        nodes, copies = self.nodes(fault), self._load.copies
        copies.impair(node.name for node in nodes if node.role is DATANODE)
        copies.is_blind |= any(node.role is NAMENODE for node in nodes)
        return method(nodes, random.Random(fault.seed))

    def finish(self) -> None:
        """Replaces the removed disks and waits for the nodes. Call this after all faults."""
        cluster, copies = self._cluster, self._load.copies
        for node in cluster.nodes:
            if node.removed_disks:
                for disk in node.removed_disks:
                    disk.wipe()
                node.removed_disks.clear()
                cluster.reconfigure(node)
        namenodes, datanodes = cluster.with_role(NAMENODE), cluster.with_role(DATANODE)
        wait_until(lambda: all(map(cluster.is_serving, namenodes + datanodes)), _RETURN_LIMIT)
        copies.impaired = {node.name for node in datanodes if not cluster.is_serving(node)}
        copies.is_blind = not all(map(cluster.is_serving, namenodes))
        self._load.defers_recovery = False

    @contextlib.contextmanager
    def _kill(self, nodes: list[Daemon], _rng: random.Random):
        running = [node for node in nodes if not self._holds[node]]
        self._holds.update(nodes)
        # Halt all nodes first, so that none of them can react to the death of another.
        self._signal(running, signal.SIGSTOP)
        for node in running:
            node.stop(signal.SIGKILL)
        yield
        self._holds.subtract(nodes)
        for node in nodes:
            if not self._holds[node]:
                if disks := self._empty_disks.pop(node, None):
                    node.accept_empty(list(disks))
                node.start()

    @contextlib.contextmanager
    def _pause(self, nodes: list[Daemon], _rng: random.Random):
        self._signal(nodes, signal.SIGSTOP)
        yield
        self._signal(nodes, signal.SIGCONT)

    def _partition(self, nodes: list[Daemon], _rng: random.Random):
        network = self._cluster.network
        return network.cut(network.links({node.host for node in nodes}))

    def _frozen_disk(self, nodes: list[Daemon], rng: random.Random):
        return all_of(disk.frozen() for node in nodes for disk in node.choose_disks(rng))

    def _full_disk(self, nodes: list[Daemon], rng: random.Random):
        return all_of(disk.full() for node in nodes for disk in node.choose_disks(rng))

    @contextlib.contextmanager
    def _wiped_disk(self, nodes: list[Daemon], rng: random.Random):
        with self._kill(nodes, rng):
            for node in nodes:
                self._wipe(node, node.choose_disks(rng))
            yield

    @contextlib.contextmanager
    def _removed_disk(self, nodes: list[Daemon], rng: random.Random) -> Iterator[None]:
        """The disk's data never returns, so a recovery that waits for it never ends."""
        for node in nodes:
            disk = rng.choice(node.disks)
            if self._holds[node]:
                node.drain_write_buffers()
                node.removed_disks.add(disk)
            else:
                node.removed_disks.add(disk)
                self._cluster.reconfigure(node)
            self._record_loss(node, disk)
        yield

    @contextlib.contextmanager
    def _rack_loss(self, nodes: list[Daemon], rng: random.Random):
        with self._hosts_down(nodes, rng):
            for node in nodes:
                self._wipe(node, node.disks)
            yield

    @contextlib.contextmanager
    def _power_loss(self, nodes: list[Daemon], rng: random.Random):
        datanodes = [node for node in nodes if node.role is DATANODE]
        # The kernel may have just written everything back, which leaves replicas of unequal length.
        written_back = rng.sample(datanodes, rng.randint(0, len(datanodes) // 2))
        log(f"    written back: {' '.join(node.name for node in written_back) or 'none'}")
        with self._hosts_down(nodes, rng):
            for node in nodes:
                if node in written_back:
                    node.drain_write_buffers()
                    for disk in node.disks:
                        disk.sync()
                elif node in datanodes:
                    for file in self._load.files:
                        file.lose_unsynced(node.name)
            for node in nodes:
                node.lose_write_buffers()
                for disk in node.disks:
                    disk.lose_power()
            yield

    @contextlib.contextmanager
    def _bit_rot(self, nodes: list[Daemon], rng: random.Random):
        for node in nodes:
            targets = {}
            for file in self._load.files:
                for block in blocks(file.acknowledged - KEY_BYTES):
                    offset = rng.choice(block[::SECTOR])
                    targets[file.content(offset, KEY_BYTES)] = file, offset
            for disk in node.disks:
                for key in find_sectors(disk.directory, targets, corrupt=True):
                    file, offset = targets[key]
                    file.rot(node.name, offset)
                    self.flipped_bits += 1
        yield

    @contextlib.contextmanager
    def _writer_death(self, _nodes: list[Daemon], rng: random.Random):
        # Lease recovery either races with the other faults, or has to deal with what they left.
        self._load.defers_recovery = rng.random() < 0.5
        self._load.clients.writers.kill()
        self._load.abandon_streams()
        restart = spawn(self._load.clients.writers.start)
        yield
        restart.join()

    @contextlib.contextmanager
    def _hosts_down(self, nodes: list[Daemon], rng: random.Random):
        """Kills every process on the nodes' hosts. No peer sees a connection close."""
        hosts = {node.host for node in nodes}
        daemons = [node for node in self._cluster.nodes if node.host in hosts]
        jvms = [it for it in self._load.clients.jvms if it.host in hosts and it.is_running.is_set()]
        # The network goes down before the processes do, and is back before they are.
        with contextlib.ExitStack() as processes, self._partition(nodes, rng):
            for jvm in jvms:
                jvm.kill()
                processes.callback(jvm.start)
            processes.enter_context(self._kill(daemons, rng))
            yield

    def _wipe(self, node: Daemon, disks: list[Disk]) -> None:
        # The search below would miss a replica that is only in memory.
        node.drain_write_buffers()
        for disk in disks:
            self._record_loss(node, disk)
            disk.wipe()
            # Otherwise, a power loss could bring the data back.
            disk.sync()
        self._empty_disks[node].update(disks)

    def _record_loss(self, node: Daemon, disk: Disk) -> None:
        first_sectors = {
            file.content(block.start, KEY_BYTES): (file, block)
            for file in self._load.files
            for block in blocks(file.sent)
        }
        for key in find_sectors(disk.directory, first_sectors):
            file, block = first_sectors[key]
            file.wipe(node.name, block)

    @staticmethod
    def _signal(nodes: list[Daemon], number: signal.Signals) -> None:
        for node in nodes:
            if node.process:
                node.signal(number)
