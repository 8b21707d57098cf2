"""Hosts in network namespaces, joined by a router that can drop and delay packets.

The router is the harness's own namespace. Faults apply only to forwarded packets, so the harness
can always reach every host, and a host gets no hint that its packets are being dropped.
"""

import collections
import contextlib
import fcntl
import itertools
import os
import random
import select
import socket
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from .system import WORK, run, spawn

MTU = 1500
_PRIORITIES = itertools.cycle(range(1, 30_000))


@dataclass(eq=False)
class Host:
    """A network namespace with a subnet to itself. `name` is also its interface on the router."""

    name: str
    subnet: str
    moves: int = 0

    @property
    def address(self) -> str:
        return f"{self.subnet}.{2 + self.moves % 250}"

    @property
    def domain_name(self) -> str:
        return f"{self.name}.hadal.test"

    def command(self, *words: object) -> list[str]:
        """Returns a command line that runs `words` on this host."""
        return ["nsenter", f"--net=/run/netns/{self.name}", *map(str, words)]


#: One direction of the path between two hosts: the sender and the receiver.
Link = tuple[Host, Host]


class Network:
    def __init__(self, names: Iterable[str]):
        self.hosts = {name: Host(name, f"10.77.{n}") for n, name in enumerate(names, 1)}
        # Delayed packets reenter the router through an interface that does not match their source.
        sysctls = {"ip_forward": 1, "conf/all/rp_filter": 0, "conf/default/rp_filter": 0}
        for key, value in sysctls.items():
            Path("/proc/sys/net/ipv4", key).write_text(str(value))
        _ip(["link set lo up"])
        for host in self.hosts.values():
            # Without `gso_max_segs`, a veth carries 64 KiB at a time regardless of its MTU.
            options = f"mtu {MTU} gso_max_segs 1"
            peer = f"peer name eth0 {options} netns {host.name}"
            _ip(
                [
                    f"netns add {host.name}",
                    f"link add {host.name} up {options} type veth {peer}",
                    f"address add {host.subnet}.1/24 dev {host.name}",
                ]
            )
            _ip(["link set lo up", "link set eth0 up"], host)
            _assign_address(host)
        self._slow_path = _SlowPath()

        (WORK / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        (WORK / "hosts").touch()
        self._publish_names()
        for name in ("hosts", "nsswitch.conf"):
            run("mount", "--bind", WORK / name, f"/etc/{name}")

    def move(self, host: Host) -> None:
        """Gives the host a new IP address without changing its name."""
        host.moves += 1
        _assign_address(host)
        self._publish_names()

    def retire_address(self, host: Host) -> None:
        """Like `move`, but a sender gets no hint that the old address is gone."""
        _ip([f"route add blackhole {host.address}"])
        self.move(host)

    def links(self, hosts: set[Host], outgoing: bool = True, incoming: bool = True) -> list[Link]:
        """Returns the links that start or end at one of these hosts."""
        pairs = itertools.permutations(self.hosts.values(), 2)
        return [(a, b) for a, b in pairs if (outgoing and a in hosts) or (incoming and b in hosts)]

    def cut(self, links: Iterable[Link]):
        """Drops every packet on these links."""
        return _diverted(links, "blackhole")

    def degraded(self, links: Iterable[Link], delay: float = 0, loss: float = 0):
        """Delays packets on these links by `delay` seconds, and drops the fraction `loss`."""
        self._slow_path.delay, self._slow_path.loss = delay, loss
        return _diverted(links, f"table {_SlowPath.TABLE}")

    @contextlib.contextmanager
    def throttled(self, host: Host, megabits: int):
        """Limits the rate at which the host receives."""
        root = ("dev", host.name, "root")
        bucket = ("rate", f"{megabits}mbit", "burst", "32k", "latency", "200ms")
        run("tc", "qdisc", "add", *root, "tbf", *bucket)
        yield
        run("tc", "qdisc", "delete", *root)

    @contextlib.contextmanager
    def rejecting(self, host: Host, port: int, allowed: Iterable[Host]):
        """Makes the host answer packets for the port as if no process were listening."""
        match = f"iifname eth0 ip saddr != {{ {', '.join(it.address for it in allowed)} }}"
        rules = f"""table ip faults {{
            chain input {{
                type filter hook input priority 0
                {match} tcp dport {port} reject with tcp reset
                {match} udp dport {port} reject
            }}
        }}"""
        run(*host.command("nft", "-f", "-"), stdin=rules + "\n")
        yield
        run(*host.command("nft", "delete table ip faults"))

    def _publish_names(self) -> None:
        lines = [f"{'127.0.0.1':15} localhost {socket.gethostname()}\n"]
        lines += [f"{it.address:15} {it.domain_name} {it.name}\n" for it in self.hosts.values()]
        # A bind-mounted file cannot be replaced. Overwriting it with text of the same length
        # ensures that no resolver finds it truncated.
        with open(WORK / "hosts", "r+") as file:
            file.write("".join(lines))


class _SlowPath:
    """A TUN device that returns packets to the router late or not at all.

    This stands in for netem, which the kernels of many virtual machines lack.
    """

    TABLE = 100
    _QUEUE_LIMIT = 20_000
    _TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000

    def __init__(self):
        self.delay = self.loss = 0.0
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        request = struct.pack("16sH22x", b"slow", self._IFF_TUN | self._IFF_NO_PI)
        fcntl.ioctl(self._device, self._TUNSETIFF, request)
        _ip(
            [
                f"link set slow up mtu {MTU} txqueuelen {self._QUEUE_LIMIT}",
                f"route add default dev slow table {self.TABLE}",
            ]
        )
        spawn(self._forward)

    def _forward(self) -> None:
        queue = collections.deque(maxlen=self._QUEUE_LIMIT)
        while True:
            timeout = max(queue[0][0] - time.monotonic(), 0) if queue else None
            if select.select([self._device], [], [], timeout)[0]:
                packet = os.read(self._device, MTU)
                if random.random() >= self.loss:
                    queue.append((time.monotonic() + self.delay, packet))
            while queue and queue[0][0] <= time.monotonic():
                os.write(self._device, queue.popleft()[1])


@contextlib.contextmanager
def _diverted(links: Iterable[Link], action: str):
    # Overlapping faults can cut the same link, so each has rules with its own priority.
    action += f" priority {next(_PRIORITIES)}"
    rules = [f"iif {sender.name} to {to.subnet}.0/24 {action}" for sender, to in links]
    _ip(f"rule add {rule}" for rule in rules)
    try:
        yield
    finally:
        _ip(f"rule delete {rule}" for rule in rules)


def _assign_address(host: Host) -> None:
    commands = [
        "address flush dev eth0",
        f"address add {host.address}/24 dev eth0",
        f"route replace default via {host.subnet}.1",
    ]
    _ip(commands, host)


def _ip(commands: Iterable[str], host: Host | None = None) -> None:
    namespace = ["-netns", host.name] if host else []
    run("ip", "-4", *namespace, "-batch", "-", stdin="\n".join(commands) + "\n")
