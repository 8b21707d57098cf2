"""The events. Each function injects one, and its docstring is the title of its row."""

import contextlib
import itertools
import os
import signal
import time

from ..clients import Absent, CallFailed, ClientDied, HadoopClient, Jvm
from ..cluster import BLOCK_SIZE
from ..disks import Disk
from ..node import JOURNALNODE, Daemon
from ..system import HarnessError, all_of, run, spawn, wait_until
from .load import CAP, THREADS, in_parallel
from .trial import Event, Layout, Trial

EVENTS: dict[str, Event] = {}
#: Seconds after which both systems consider a silent DataNode stale, with a margin.
_PAST_STALE = 36
_RPC_PORT = 8020


def _event(**properties):
    def register(inject):
        name = inject.__name__.strip("_").replace("_", "-")
        EVENTS[name] = Event(name, inject.__doc__.rstrip("."), inject, **properties)

    return register


@_event(hold=3, takeover=1)
def _killed_active(trial: Trial):
    """The active gets kill -9."""
    trial.start_load()
    trial.kill(trial.active)
    trial.await_takeover()


@_event(hold=5, takeover=3)
def _silent_active(trial: Trial):
    """The active's host goes silent."""
    trial.start_load()
    trial.silence(trial.active)
    trial.await_takeover()


@_event()
def _firewalled_active(trial: Trial):
    """A firewall rejects calls to the live active."""
    trial.start_load()
    journal = [node.host for node in trial.cluster.with_role(JOURNALNODE)]
    trial.fault.enter_context(trial.network.rejecting(trial.active.host, _RPC_PORT, journal))


@_event(hold=2, forbids=("elections", "reloads"))
def _hiccups(trial: Trial):
    """16 pauses or link drops of 0.3 to 0.8 s."""
    trial.start_load()
    for n in range(16):
        active, seconds = trial.cluster.active(), 0.3 + 0.5 * n / 15
        if n % 2:
            _pause(active, seconds)
        else:
            with trial.network.cut(trial.network.links({active.host})):
                time.sleep(seconds)
        time.sleep(2)


@_event(hold=8, forbids=("elections", "reloads"))
def _standby_in_safe_mode(trial: Trial):
    """The active pauses while the standby is in safe mode."""
    # The threshold of safe mode is rounded down, so one missing block would not be enough.
    holders = [_unreplicated_file(trial, b"missing")[1] for _ in range(16)]
    holder = max(holders, key=holders.count)
    run(*trial.cluster.command("dfsadmin", "-rollEdits"))
    holder.stop(signal.SIGTERM)
    trial.fault.callback(holder.start)
    trial.standby.stop(signal.SIGTERM)
    trial.standby.start()
    # Otherwise, the row would measure the stopped DataNode.
    time.sleep(_PAST_STALE)
    if not wait_until(trial.standby.is_in_safe_mode, CAP):
        raise HarnessError("the standby is not in safe mode")
    trial.start_load()
    _pause(trial.active, 0.5)


@_event(hold=5)
def _moved_standby(trial: Trial):
    """Failover to a standby with a new address."""
    trial.start_load()
    daemons = trial.on_hosts_of(trial.standby)
    for node in daemons:
        node.stop(signal.SIGTERM)
    trial.network.retire_address(trial.standby.host)
    for node in daemons:
        node.start()
    trial.cluster.await_recovery()
    trial.kill(trial.active, signal.SIGTERM)
    trial.await_takeover()


@_event()
def _hung_audit_disk(trial: Trial):
    """The active's audit disk hangs."""
    trial.start_load()
    trial.fault.enter_context(trial.active.audit_disk.frozen())

    def stat(client: HadoopClient, _):
        trial.load.timed("stat", lambda: client.stat("/"))

    # The load alone would take minutes to fill Hadal's queue of audit lines.
    spawn(lambda: in_parallel(stat, range(20_000))).join(CAP - Event.hold)


@_event(silent=1)
def _silent_datanode(trial: Trial):
    """A DataNode goes silent."""
    trial.silence(trial.start_load())


@_event(silent=1)
def _send_only_datanode(trial: Trial):
    """A DataNode can only send."""
    trial.silence(trial.start_load(), outgoing=False)


@_event()
def _split_datanodes(trial: Trial):
    """Two of five DataNodes cannot reach the rest."""
    trial.start_load()
    hosts = [trial.nodes[f"dn{n}"].host for n in range(1, 6)]
    links = list(itertools.product(hosts[:3], hosts[3:]))
    trial.fault.enter_context(trial.network.cut(links + [(b, a) for a, b in links]))


@_event()
def _slow_datanode(trial: Trial):
    """A DataNode is slow."""
    links = trial.network.links({trial.start_load().host})
    trial.fault.enter_context(trial.network.degraded(links, delay=0.2))


@_event()
def _slow_disk(trial: Trial):
    """A disk is slow."""
    _stall(trial, trial.start_load().disks[:1], seconds=1, pause=0.2)


@_event(hold=_PAST_STALE, forbids=("evictions",))
def _busy_datanode(trial: Trial):
    """A healthy DataNode is very busy."""
    node, writers = trial.start_load(), []
    for _ in range(100):
        client = HadoopClient()
        file = trial.load.create(client, "hsync")
        if node.host.address in client.pipeline():
            writers.append((client, file))
        if len(writers) == THREADS:
            break
    else:
        raise HarnessError(f"too few pipelines include {node.name}")
    trial.fault.enter_context(trial.network.throttled(node.host, megabits=4))
    _stall(trial, node.disks, seconds=3, pause=3)
    for client, file in writers:
        trial.load.keep_writing(client, file, "hsync", size=BLOCK_SIZE // 16)


@_event(hold=0)
def _vanished_replica(trial: Trial):
    """The files of a block's only replica vanish for 5 s."""
    data = os.urandom(BLOCK_SIZE)
    path, holder = _unreplicated_file(trial, data)
    # An open descriptor or a write buffer would hide that the files are gone.
    holder.stop(signal.SIGTERM)
    holder.start()
    trial.cluster.await_recovery()
    time.sleep(8)
    moves = [
        (file, disk.directory.parent / file.name)
        for disk in holder.disks
        for file in disk.directory.rglob("blk_*")
    ]
    if not moves:
        raise HarnessError(f"{holder.name} has no replica files")
    results = []

    def read():
        # No system can serve the block while it is gone, so these calls may fail.
        with contextlib.suppress(CallFailed, Absent, ClientDied):
            results.append(HadoopClient().read(path))

    for file, hidden in moves:
        file.rename(hidden)
    # Each read has its own thread, because Hadoop's client backs off for many seconds.
    trial.repeat(lambda: spawn(read), pause=1)
    time.sleep(5)
    if results:
        raise HarnessError("the replica was readable without its files")
    for file, hidden in moves:
        hidden.rename(file)
    start = time.monotonic()
    trial.load.wait_for("read", lambda: data in results, start)
    # A read can succeed while the NameNode still considers the replica corrupt.
    trial.load.wait_for("health", lambda: not trial.cluster.problems(), start)


@_event(hold=0)
def _open_files(trial: Trial):
    """A host dies with 1,000 open files."""
    node, load, client = trial.nodes["dn1"], trial.load, HadoopClient()
    server = Jvm("server", node.host)
    server.start()
    writers = [HadoopClient(server.name) for _ in range(THREADS)]
    files = in_parallel(lambda writer, _: load.create(writer, "hflush"), range(1000), writers)
    client.stat("/")
    trial.silence(node)
    start = time.monotonic()
    server.kill()
    trial.kill(node)
    load.recover_leases(files, start + CAP)

    def are_closed() -> bool:
        while files and client.is_closed(files[-1].path):
            files.pop()
        return not files

    load.wait_for("lease recovery", are_closed, start)


@_event(hold=_PAST_STALE, silent=2)
def _lost_rack(trial: Trial):
    """One of two racks is lost."""
    trial.start_load()
    trial.lose(trial.nodes["dn4"], trial.nodes["dn5"])


@_event(hold=_PAST_STALE, silent=2, layout=Layout.ZONES)
def _lost_zone(trial: Trial):
    """One of three zones is lost, with the active."""
    trial.start_load()
    trial.lose(trial.active, *(trial.nodes[name] for name in ("jn1", "dn1", "dn2")))


@_event(hold=_PAST_STALE, silent=1, layout=Layout.THREE_HOSTS)
def _lost_host(trial: Trial):
    """One of three hosts is lost, with the active."""
    trial.lose(trial.start_load(), trial.active, trial.nodes["jn1"])


def _pause(node: Daemon, seconds: float) -> None:
    node.signal(signal.SIGSTOP)
    time.sleep(seconds)
    node.signal(signal.SIGCONT)


def _stall(trial: Trial, disks: list[Disk], seconds: float, pause: float) -> None:
    def freeze():
        with all_of(disk.frozen() for disk in disks):
            time.sleep(seconds)

    trial.repeat(freeze, pause)


def _unreplicated_file(trial: Trial, data: bytes) -> tuple[str, Daemon]:
    """Writes a file of one block, and returns its path and its only DataNode."""
    client, path = HadoopClient(), trial.load.new_path()
    client.write_unreplicated(path, data)
    [[address]] = client.locate(path)
    return path, trial.node_at(address)
