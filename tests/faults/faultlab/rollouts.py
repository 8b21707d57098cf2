"""Restarts all three roles at once, gated only by /readyz, while clients keep files open.

Every node comes back at a new address, and there is no spare DataNode. No call may fail.
"""

import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from functools import partial

from . import system
from .clients import CALL_TIMEOUT, CallFailed, HadalClient, HadoopClient
from .cluster import RECOVERY_LIMIT, USER, Cluster
from .node import DATANODE, JOURNALNODE, NAMENODE, Role
from .system import HarnessError, log, spawn

#: Not a multiple of the checksum chunk, so that recoveries find a partial chunk.
_RECORD_BYTES = 20_001
#: Seconds that a node may take to exit after SIGTERM.
_STOP_LIMIT = 30


def _keep_open(then: str, path: str, records: Iterator[bytes]) -> None:
    client = HadoopClient()
    client.open(path, append=False)
    for record in records:
        client.send(path, record, then)
    client.send(path, b"", "close")


def _append(client, path: str, records: Iterator[bytes]) -> None:
    """Appends each record, and also writes it to a new file that it reads back."""
    for number, record in enumerate(records):
        client.write(path, record, append=number > 0)
        client.write(f"{path}-{number}", record, append=False)
        if client.read(f"{path}-{number}") != record:
            raise CallFailed(f"file {number} has the wrong contents")


def _pipe(cluster: Cluster, path: str, records: Iterator[bytes]) -> None:
    command = cluster.command("dfs", "-put", "-", path, user=USER)
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        process.stdin.writelines(records)
    if process.returncode != 0:
        raise CallFailed(f"-put exited with {process.returncode}")


class _Rollouts:
    def __init__(self, cluster: Cluster):
        self.cluster = cluster
        self.is_over = threading.Event()
        self._network_lock = threading.Lock()

    def write(self, name: str, writer, pause: float) -> None:
        path, written, waits = f"/rollouts/{name}", [], []

        def records():
            while not written or not self.is_over.wait(pause):
                written.append(os.urandom(_RECORD_BYTES))
                started = time.monotonic()
                yield written[-1]
                waits.append(time.monotonic() - started)

        writer(path, records())
        if HadalClient(self.cluster).read(path) != b"".join(written):
            raise HarnessError(f"{path} has the wrong contents")
        log(f"{name}: {len(written)} records, longest wait {max(waits):.1f} s")

    def roll(self, role: Role) -> None:
        for node in self.cluster.with_role(role):
            started = time.monotonic()
            node.stop(signal.SIGTERM)
            stop_time = time.monotonic() - started
            if stop_time > _STOP_LIMIT:
                raise HarnessError(f"{node.name} took {stop_time:.0f} s to exit")
            with self._network_lock:
                self.cluster.network.retire_address(node.host)
            node.start()
            while (answer := node.get("/readyz"))[0] != 200:
                if time.monotonic() > started + RECOVERY_LIMIT:
                    raise HarnessError(f"{node.name} did not become ready: {answer[1]}")
                time.sleep(0.2)
            total = time.monotonic() - started
            log(f"    {node.name} exited after {stop_time:.1f} s, ready after {total:.1f} s")


def run(count: int, has_kerberos: bool) -> None:
    """Ends the process at the first failure."""
    cluster = Cluster(host_names=True, fake_clocks=False, datanodes=3, has_kerberos=has_kerberos)
    rollouts = _Rollouts(cluster)
    cluster.start()
    system.run(*cluster.command("dfs", "-mkdir", "/rollouts"))
    system.run(*cluster.command("dfs", "-chown", USER, "/rollouts"))
    HadoopClient.start_jvm(cluster)
    HadoopClient().write("/rollouts/warmup", b"x", append=False)
    writers = [
        spawn(partial(rollouts.write, *writer))
        for writer in (
            ("hadoop-hflush", partial(_keep_open, "hflush"), 0.1),
            ("hadoop-stream", partial(_keep_open, "write"), 0.1),
            ("hadoop-idle", partial(_keep_open, "hflush"), 3600),
            ("hadoop-append", partial(_append, HadoopClient()), 0.3),
            ("hadal-stream", partial(_pipe, cluster), 0.1),
            ("hadal-append", partial(_append, HadalClient(cluster)), 1),
        )
    ]
    for number in range(count):
        log(f"rollout {number + 1}")
        roles = (JOURNALNODE, NAMENODE, DATANODE)
        for thread in [spawn(partial(rollouts.roll, role)) for role in roles]:
            thread.join()
    rollouts.is_over.set()
    for writer in writers:
        writer.join(CALL_TIMEOUT)
        if writer.is_alive():
            raise HarnessError("a writer is stuck")
    if crashed := [node.name for node in cluster.nodes if node.exits]:
        raise HarnessError(f"these nodes exited by themselves: {', '.join(crashed)}")
    cluster.await_recovery()
    log("no call failed")
