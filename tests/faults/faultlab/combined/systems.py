"""Hadal and Apache HDFS, with the same racks and the same timers."""

import json
import shutil
from collections.abc import Iterable
from pathlib import Path

from ..cluster import BLOCK_SIZE, METADATA_ROLES, RECOVERY_LIMIT, BaseCluster, Cluster
from ..disks import Disk
from ..network import Network
from ..node import DATANODE, JOURNALNODE, NAMENODE, Daemon, Role, replace_text
from ..system import CONFIG, JAVA, SOURCE, TOOLS, WORK, HarnessError, spawn, wait_until

RACKS = {"dn1": "/a", "dn2": "/a", "dn3": "/b", "dn4": "/b", "dn5": "/c"}
#: The DataNode whose host also runs a short-circuit reader.
LOCAL_DATANODE = "dn1"
DOMAIN_SOCKET = "/run/datanode-socket"
NATIVE_LIBRARY = f"-Djava.library.path={TOOLS}"
#: In seconds. Hadoop's client adds 5 s for each node whatever this is. With a shorter timeout, that
#: margin would hide a DataNode that is too slow to report a silent neighbor.
STREAM_TIMEOUT = 30
CLIENT_TIMEOUTS = {
    "dfs.client.socket-timeout": STREAM_TIMEOUT * 1000,
    "dfs.datanode.socket.write.timeout": STREAM_TIMEOUT * 1000,
}

#: Hadal's setting and its counterpart in HDFS. Short timers let a fault run its course in a minute.
_SETTINGS = {
    f"datanode.stream_timeout={STREAM_TIMEOUT}s": CLIENT_TIMEOUTS,
    "datanode.heartbeat_interval=1s": {"dfs.heartbeat.interval": "1s"},
    "datanode.failed_volumes_tolerated=1": {"dfs.datanode.failed.volumes.tolerated": 1},
    "namenode.stale_interval=10s": {"dfs.namenode.stale.datanode.interval": 10_000},
    # HDFS waits for two rechecks and ten heartbeats.
    "namenode.dead_interval=30s": {"dfs.namenode.heartbeat.recheck-interval": 10_000},
    "namenode.pending_timeout=20s": {"dfs.namenode.reconstruction.pending.timeout-sec": 20},
    "namenode.safe_mode_extension=3s": {"dfs.namenode.safemode.extension": 3000},
    "client.sync_on_close=true": {"dfs.datanode.synconclose": "true"},
    # Long enough that a busy machine causes no failover.
    "ha.lease_ttl=4s": {
        "ha.zookeeper.session-timeout.ms": 4000,
        "ha.health-monitor.rpc-timeout.ms": 4000,
    },
    "ha.renew_interval=1s": {"ha.health-monitor.check-interval.ms": 1000},
}


def hadal() -> Cluster:
    cluster = Cluster(
        host_names=False, fake_clocks=False, datanodes=len(RACKS), gateways=0, settings=_SETTINGS
    )
    for node in cluster.with_role(DATANODE):
        node.settings.append(f"datanode.rack={RACKS[node.name]}")
        if node.name == LOCAL_DATANODE:
            node.settings.append(f"hadoop.domain_socket={DOMAIN_SOCKET}")
    return cluster


def hdfs() -> "Hdfs":
    return Hdfs(RACKS, {key: it[key] for it in _SETTINGS.values() for key in it})


_ZKFC, _ZOOKEEPER = Role("zkfc"), Role("zookeeper")
_CLASSES = {
    "namenode": "org.apache.hadoop.hdfs.server.namenode.NameNode",
    "journalnode": "org.apache.hadoop.hdfs.qjournal.server.JournalNode",
    "datanode": "org.apache.hadoop.hdfs.server.datanode.DataNode",
    "zkfc": "org.apache.hadoop.hdfs.tools.DFSZKFailoverController",
    "zookeeper": "org.apache.zookeeper.server.ZooKeeperServerMain",
    "dfs": "org.apache.hadoop.fs.FsShell",
    "dfsadmin": "org.apache.hadoop.hdfs.tools.DFSAdmin",
}
_DIRECTORY_KEYS = {
    NAMENODE: "dfs.namenode.name.dir",
    JOURNALNODE: "dfs.journalnode.edits.dir",
    DATANODE: "dfs.datanode.data.dir",
}


def _java(
    program: str, *arguments: object, options: Iterable[str] = (), config: Path = CONFIG
) -> list[object]:
    return [
        *(*JAVA, *options, NATIVE_LIBRARY, "--add-opens=java.base/java.lang=ALL-UNNAMED"),
        *(f"-Dlog4j.configuration=file:{SOURCE}/log4j.properties", f"-Djava.io.tmpdir={WORK}"),
        *("-Dzookeeper.admin.enableServer=false", "-cp", f"{config}:{CONFIG}:{TOOLS}/jars/*"),
        *(_CLASSES[program], *arguments),
    ]


class _HdfsNode(Daemon):
    def accept_empty(self, disks: list[Disk]) -> None:
        assert self.role is DATANODE, "only a DataNode formats an empty directory by itself"

    def configure_disks(self) -> str:
        # This file hides the common one.
        own = _property(_DIRECTORY_KEYS[DATANODE], ",".join(self.configured_directories()))
        common, end = (CONFIG / "hdfs-site.xml").read_text(), "</configuration>"
        (CONFIG / self.name).mkdir(exist_ok=True)
        replace_text(CONFIG / self.name / "hdfs-site.xml", common.replace(end, own + end))
        return f"{self.host.address}:9867"

    def is_in_safe_mode(self) -> bool:
        return self.bean("FSNamesystemState").get("FSState") == "safeMode"

    def bean(self, name: str) -> dict:
        """Returns a JMX bean's attributes, or nothing if the node does not respond."""
        status, body = self.get(f"/jmx?qry=Hadoop:service=*,name={name}")
        return next(iter(json.loads(body)["beans"]), {}) if status == 200 else {}

    def _command(self, *options: object) -> list[str]:
        if self.role is _ZOOKEEPER:
            port, tick_ms = 2181, 1000
            return self.host.command(*_java("zookeeper", port, WORK / "zookeeper", tick_ms))
        own = {"dfs.datanode.hostname": self.host.domain_name}
        if self.role is DATANODE:
            self.configure_disks()
        elif self.disks:
            own[_DIRECTORY_KEYS[self.role]] = self.disks[0].directory
        if self.name == LOCAL_DATANODE:
            own |= {"dfs.client.read.shortcircuit": "true", "dfs.domain.socket.path": DOMAIN_SOCKET}
        words = [f"-D{key}={value}" for key, value in own.items()]
        audit = []
        if self.audit_disk:
            audit = ["-Daudit.logger=INFO,audit", f"-Daudit.file={self.audit_disk.directory}/log"]
        java = _java(self.role.name, *words, *options, options=audit, config=CONFIG / self.name)
        return self.host.command(*java)


class Hdfs(BaseCluster):
    """Apache HDFS with automatic failover. No fault affects its one ZooKeeper server."""

    name = "HDFS"

    def __init__(self, racks: dict[str, str], properties: dict[str, object]):
        roles = METADATA_ROLES | dict.fromkeys(racks, DATANODE) | {"zk": _ZOOKEEPER}
        self.network = Network([*roles, "client"])
        hosts = self.network.hosts
        self.client_host = hosts["client"]
        self.nodes = [_HdfsNode(role, hosts[name], name) for name, role in roles.items()]
        self.nodes += [
            _HdfsNode(_ZKFC, it.host, f"{it.name}-zkfc") for it in self.with_role(NAMENODE)
        ]
        # The JARs on Maven Central lack the web UI, whose directories must exist.
        for name in ("hdfs", "datanode", "journal", "static"):
            (CONFIG / "webapps" / name).mkdir(parents=True)
        table = (
            f"{hosts[it].address} {rack}\n{hosts[it].domain_name} {rack}\n"
            for it, rack in racks.items()
        )
        (CONFIG / "racks").write_text("".join(table))
        _write_site(CONFIG, self._server_site() | properties)

    def start(self) -> None:
        journalnodes, (first, second) = self.with_role(JOURNALNODE), self.with_role(NAMENODE)
        spawn(self._supervise)
        for node in (*self.with_role(_ZOOKEEPER), *journalnodes):
            node.start()
        if not wait_until(lambda: not any(map(self._problems, journalnodes)), RECOVERY_LIMIT):
            raise HarnessError("HDFS's JournalNodes did not start")
        self.with_role(_ZKFC)[0].administer("-formatZK", "-force")
        first.administer("-format", "-force")
        shutil.copytree(first.disks[0].directory, second.disks[0].directory, dirs_exist_ok=True)
        for node in (first, second, *self.with_role(_ZKFC), *self.with_role(DATANODE)):
            node.start()
        self.active()
        self.await_recovery()

    def command(self, *words: object) -> list[str]:
        return self.client_host.command(*_java(*words))

    def write_client_config(self, directory: Path) -> None:
        # Hadal's clients get tuned settings too, from `hadal client-config`.
        failover = {
            "dfs.client.failover.sleep.base.millis": 50,
            "dfs.client.failover.sleep.max.millis": 1000,
            "dfs.client.failover.max.attempts": 60,
            "ipc.client.connect.timeout": 500,
            "ipc.client.rpc-timeout.ms": 10_000,
        }
        _write_site(directory, self._common_site() | failover)

    def _common_site(self) -> dict[str, object]:
        provider = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider"
        site = {
            "fs.defaultFS": "hdfs://faults",
            "dfs.nameservices": "faults",
            "dfs.ha.namenodes.faults": "nn1,nn2",
            "dfs.client.failover.proxy.provider.faults": provider,
            "dfs.blocksize": BLOCK_SIZE,
        }
        for node in self.with_role(NAMENODE):
            for kind, port in (("rpc", 8020), ("http", NAMENODE.http_port)):
                key = f"dfs.namenode.{kind}-address.faults.{node.name}"
                site[key] = f"{node.host.domain_name}:{port}"
        return site

    def _server_site(self) -> dict[str, object]:
        journal = ";".join(f"{node.host.address}:8485" for node in self.with_role(JOURNALNODE))
        return self._common_site() | {
            "dfs.namenode.shared.edits.dir": f"qjournal://{journal}/faults",
            "dfs.ha.automatic-failover.enabled": "true",
            "dfs.ha.fencing.methods": "shell(true)",
            "ha.zookeeper.quorum": f"{self.network.hosts['zk'].address}:2181",
            "ipc.client.connect.timeout": 2500,
            # Keeps the standby current, as Hadal's is.
            "dfs.ha.tail-edits.in-progress": "true",
            "dfs.ha.tail-edits.period": "1s",
            "net.topology.node.switch.mapping.impl": "org.apache.hadoop.net.TableMapping",
            "net.topology.table.file.name": CONFIG / "racks",
            "dfs.namenode.avoid.read.stale.datanode": "true",
            "dfs.namenode.avoid.write.stale.datanode": "true",
            # In a nearly idle cluster, a few streams would make a DataNode look overloaded.
            "dfs.namenode.redundancy.considerLoad": "false",
        }

    def _problems(self, node: _HdfsNode) -> list[str]:
        if node.role is not NAMENODE:
            is_up = not node.role.http_port or node.get("/jmx?qry=none:name=none")[0] == 200
            return [] if is_up else [f"{node.name} does not respond"]
        expected = {
            "FSState": "Operational",
            "NumLiveDataNodes": len(self.with_role(DATANODE)),
            "NumStaleDataNodes": 0,
            "VolumeFailuresTotal": 0,
        }
        if node.get("/isActive")[0] == 200:
            expected |= {"UnderReplicatedBlocks": 0, "PendingReplicationBlocks": 0}
        found = node.bean("FSNamesystemState")
        return [
            f"{node.name} reports {key} as {found.get(key)}, not {value}"
            for key, value in expected.items()
            if found.get(key) != value
        ]


def _property(key: str, value: object) -> str:
    return f"<property><name>{key}</name><value>{value}</value></property>\n"


def _write_site(directory: Path, site: dict[str, object]) -> None:
    directory.mkdir(exist_ok=True)
    lines = (_property(key, value) for key, value in site.items())
    text = f"<configuration>\n{''.join(lines)}</configuration>\n"
    for name in ("core-site.xml", "hdfs-site.xml"):
        (directory / name).write_text(text)
