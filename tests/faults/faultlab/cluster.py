"""Sets up the cluster, and decides whether it has fully recovered."""

import os
import time

from .network import Network
from .node import DATANODE, JOURNALNODE, NAMENODE, Node, Role, libfaketime
from .system import HADAL, WORK, HarnessError, run, spawn

# The fourth DataNode lets writers replace a failed one.
_ROLES = {
    **{f"jn{n}": JOURNALNODE for n in (1, 2, 3)},
    **{f"nn{n}": NAMENODE for n in (1, 2)},
    **{f"dn{n}": DATANODE for n in (1, 2, 3, 4)},
}
USER = "tester"
#: Seconds that the cluster has to restore full redundancy once a fault is over.
RECOVERY_LIMIT = 300


class Cluster:
    """Every node has its own host, and the clients share another. All timers are the defaults."""

    def __init__(self, host_names: bool, fake_clocks: bool):
        self.network = Network([*_ROLES, "client"])
        self.client_host = self.network.hosts["client"]
        self.nodes = [
            Node(role, self.network.hosts[name], fake_clocks) for name, role in _ROLES.items()
        ]
        self._host_names = host_names
        self._issue_certificates(backdate=fake_clocks)
        for node in self.nodes:
            node.config.write_text(self._common_config("hdfs") + self._node_config(node))
        for user in ("hdfs", USER):
            (WORK / f"{user}.toml").write_text(self._common_config(user))

    def start(self) -> None:
        first, second = self.with_role(NAMENODE)
        spawn(self._supervise)
        for node in self.with_role(JOURNALNODE):
            node.start()
        first.administer("-format")
        first.start()
        self.active()
        second.administer("-bootstrapStandby")
        for node in (second, *self.with_role(DATANODE)):
            node.start()
        self.await_recovery()

    def with_role(self, role: Role) -> list[Node]:
        return [node for node in self.nodes if node.role is role]

    def command(self, *words: object, user: str = "hdfs") -> list[str]:
        """Returns the command line that runs `hadal` on the clients' host."""
        return self.client_host.command(HADAL, "--config", WORK / f"{user}.toml", *words)

    def active(self) -> Node:
        """Waits for an active NameNode."""
        deadline = time.monotonic() + RECOVERY_LIMIT
        while time.monotonic() < deadline:
            for node in self.with_role(NAMENODE):
                if node.get("/isActive")[0] == 200:
                    return node
            time.sleep(0.2)
        raise HarnessError(f"no NameNode became active within {RECOVERY_LIMIT} s")

    def standby(self) -> Node:
        active = self.active()
        return next(node for node in self.with_role(NAMENODE) if node is not active)

    def await_recovery(self) -> None:
        """Waits until the cluster could survive another fault of any kind."""
        deadline = time.monotonic() + RECOVERY_LIMIT
        while problems := [problem for node in self.nodes for problem in self._problems(node)]:
            if time.monotonic() > deadline:
                details = "; ".join(problems)
                raise HarnessError(f"no full recovery within {RECOVERY_LIMIT} s: {details}")
            time.sleep(0.5)

    def _problems(self, node: Node) -> list[str]:
        status, body = node.get("/healthz")
        if status != 200:
            return [f"{node.name} is unhealthy: {body}"]
        if node.role is JOURNALNODE:
            expected = {"votes": 1}
        elif node.role is DATANODE:
            expected = {"registered": 1, "failed_volumes": 0}
        else:
            live = len(self.with_role(DATANODE))
            expected = {"safe_mode": 0, 'datanodes{state="live"}': live}
            if node.get("/isActive")[0] == 200:
                expected |= {"journalnode_up": 1, "missing_blocks": 0, "under_replicated_blocks": 0}

        metrics, problems = node.metrics(), []
        for suffix, value in expected.items():
            name = f"hadal_{node.role.name}_{suffix}"
            found = [metrics[key] for key in metrics if name in (key, key.partition("{")[0])]
            if set(found) != {value}:
                problems.append(f"{node.name} reports {name} as {found}, not {value}")
        return problems

    def _supervise(self) -> None:
        while True:
            for node in self.nodes:
                node.supervise()
            time.sleep(0.1)

    def _issue_certificates(self, backdate: bool) -> None:
        # A node whose clock jumps back would reject certificates that were issued just now.
        past = {"LD_PRELOAD": libfaketime(), "FAKETIME": "-1d"} if backdate else {}
        env, directory = os.environ | past, WORK / "tls"
        run(HADAL, "tls", "init-ca", directory, env=env)
        holders = {node.name: node.role.name for node in self.nodes}
        for name, role in (holders | {"hdfs": "admin", USER: "client"}).items():
            run(HADAL, "tls", "issue", "--role", role, "--name", name, directory, env=env)

    def _address(self, node: Node, port: int) -> str:
        return f"{node.host.domain_name if self._host_names else node.host.address}:{port}"

    def _common_config(self, user: str) -> str:
        def members(role: Role) -> str:
            return ", ".join(
                f'{{ id = "{node.name}", address = "{self._address(node, role.port)}", '
                f'http = "{self._address(node, role.http_port)}" }}'
                for node in self.with_role(role)
            )

        return f"""
cluster.nameservice = "faults"
cluster.namenodes = [{members(NAMENODE)}]
cluster.journalnodes = [{members(JOURNALNODE)}]
hadoop.listen = "0.0.0.0"
hadoop.domain_socket = ""
tls.dir = "{WORK}/tls"
tls.name = "{user}"
# Small blocks, so that small files cross block boundaries.
namenode.block_size = "2MiB"
"""

    def _node_config(self, node: Node) -> str:
        if node.role is JOURNALNODE:
            return f'journalnode.dir = "{node.disk.directory}"\n'
        if node.role is NAMENODE:
            return f"""
namenode.dir = "{node.disk.directory}"
namenode.shards = 2
# Low thresholds, so that checkpoints and purges happen during the run.
namenode.checkpoint_txns = 5000
namenode.extra_edits_retained = 5000
audit.dir = "{node.audit_disk.directory}"
audit.max_size = "32MiB"
"""
        return f"""
datanode.address = "{self._address(node, DATANODE.port)}"
datanode.http = "{self._address(node, DATANODE.http_port)}"
datanode.dirs = ["{node.disk.directory}"]
datanode.state_dir = "{WORK}/state/{node.name}"
datanode.shards = 2
"""
