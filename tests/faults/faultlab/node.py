"""One daemon, with its host, disks, clock and log."""

import abc
import contextlib
import http.client
import json
import os
import random
import re
import select
import shutil
import signal
import subprocess
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from .disks import Disk
from .network import Host
from .system import CONFIG, HADAL, HADAL_S3, WORK, HarnessError, run, spawn


@dataclass(frozen=True)
class Role:
    name: str
    http_port: int | None = None
    disks: int = 0


NAMENODE = Role("namenode", 9870, disks=1)
JOURNALNODE = Role("journalnode", 8480, disks=1)
DATANODE = Role("datanode", 9864, disks=2)
GATEWAY = Role("gateway", 9879)
S3_PORT = 9878

# As in the packaged systemd unit.
_RESTART_DELAY = 2
_REFUSED_TO_START = 76


class Daemon(abc.ABC):
    """A supervised process of Hadal or of Apache HDFS."""

    def __init__(self, role: Role, host: Host, name: str):
        self.role, self.host, self.name = role, host, name
        self.disks = [Disk(f"{name}-{n + 1}") for n in range(role.disks)]
        #: Those of `disks` that are left out of a DataNode's configuration.
        self.removed_disks: set[Disk] = set()
        self.audit_disk = Disk(f"{name}-audit") if role is NAMENODE else None
        self.log = Log(WORK / f"{name}.log")
        #: The exit codes of the processes that ended without being told to.
        self.exits: list[int] = []
        #: None while the harness keeps the node stopped.
        self.process: subprocess.Popen | None = None
        self._restart_at: float | None = None
        self._lock = threading.RLock()
        self._env = {"NO_COLOR": "1"}
        #: Only a DataNode of Hadal creates this directory.
        self._write_buffers = Path("/run", f"{name}.write-buffers")

    def start(self) -> None:
        # A real node would not compete for CPU time with the clients and the harness. Some kernels
        # divide CPU time among sessions first, so the node gets its own session.
        command = ["setsid", "nice", "-n", "-15", *self._command()]
        with self._lock:
            self._restart_at = None
            self.process = subprocess.Popen(
                command, env=os.environ | self._env, stdout=self.log.pipe, stderr=self.log.pipe
            )

    def stop(self, number: signal.Signals) -> None:
        with self._lock:
            process, self.process = self.process, None
        process.send_signal(number)
        try:
            process.wait(90)
        except subprocess.TimeoutExpired as error:
            raise HarnessError(f"{self.name} did not exit after {number.name}") from error

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def choose_disks(self, rng: random.Random) -> list[Disk]:
        """Returns the disks for a fault, which on a DataNode are one of its volumes or both."""
        return rng.sample(self.disks, rng.randint(1, len(self.disks)))

    def configured_directories(self) -> list[str]:
        return [str(it.directory) for it in self.disks if it not in self.removed_disks]

    def supervise(self) -> None:
        """Restarts the node as systemd would. Must be called periodically."""
        with self._lock:
            if self.process is None or (code := self.process.poll()) is None:
                return
            if self._restart_at is None:
                self.exits.append(code)
                is_final = code in (0, _REFUSED_TO_START)
                self._restart_at = float("inf") if is_final else time.monotonic() + _RESTART_DELAY
            elif time.monotonic() >= self._restart_at:
                self.start()

    def administer(self, *options: object) -> None:
        """Runs a one-time command of the daemon, such as `-format`."""
        run(*self._command(*options))

    def drain_write_buffers(self) -> None:
        """Does what the systemd unit does after an exit, and likewise ignores a failure."""
        if self._write_buffers.exists():
            with contextlib.suppress(HarnessError):
                self.administer("-drain")

    def lose_write_buffers(self) -> None:
        if self._write_buffers.exists():
            shutil.rmtree(self._write_buffers)

    def get(self, path: str) -> tuple[int, str]:
        """Returns the HTTP status and body, or 0 and the error if there is no response."""
        connection = http.client.HTTPConnection(self.host.address, self.role.http_port, timeout=5)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode().strip()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
        finally:
            connection.close()

    @abc.abstractmethod
    def is_in_safe_mode(self) -> bool: ...

    @abc.abstractmethod
    def accept_empty(self, disks: list[Disk]) -> None:
        """Does what an operator must do before the node can start with replaced disks."""

    @abc.abstractmethod
    def configure_disks(self) -> str:
        """Writes a DataNode's disks to its configuration. Returns its name for `-reconfig`."""

    @abc.abstractmethod
    def _command(self, *options: object) -> list[str]: ...


class Node(Daemon):
    """One of Hadal's daemons."""

    def __init__(self, role: Role, host: Host, host_name: bool, fake_clock: bool):
        super().__init__(role, host, host.name)
        self.configured_host = host.domain_name if host_name else str(host.address)
        #: Overrides for this node alone, as `KEY=VALUE`.
        self.settings: list[str] = []
        self._clock_file = Path("/run", f"{self.name}.clock")
        if fake_clock:
            self._set_clock(0)
            self._env |= {
                "LD_PRELOAD": libfaketime(),
                "FAKETIME_TIMESTAMP_FILE": str(self._clock_file),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "NO_FAKE_STAT": "1",
            }

    def accept_empty(self, disks: list[Disk]) -> None:
        if self.role is NAMENODE:
            self.administer("-bootstrapStandby")
        elif self.role is DATANODE:
            for disk in disks:
                self.administer("-acceptVolume", disk.directory)

    def configure_disks(self) -> str:
        line = f"datanode.dirs = {json.dumps(self.configured_directories())}"
        path = self._config_file()
        text, count = re.subn(r"(?m)^datanode\.dirs *=.*$", lambda _: line, path.read_text())
        if count != 1:
            raise HarnessError(f"{path} does not set datanode.dirs")
        replace_text(path, text)
        return self.name

    def is_in_safe_mode(self) -> bool:
        return "reported blocks" in self.get("/readyz")[1]

    @contextlib.contextmanager
    def clock_shifted(self, seconds: int):
        """Steps the wall clock, and steps it back afterward."""
        self._set_clock(seconds)
        try:
            # The dynamic linker ignores a library that it cannot preload, so check the effect.
            deadline = time.monotonic() + 15
            while abs(self._clock_offset() - seconds) > 5:
                if time.monotonic() > deadline:
                    raise HarnessError(f"libfaketime did not change the clock of {self.name}")
            yield
        finally:
            self._set_clock(0)

    def metrics(self) -> dict[str, float]:
        """Returns the samples by name and labels, or nothing if the node does not respond."""
        status, body = self.get("/metrics")
        lines = body.splitlines() if status == 200 else []
        samples = (line.rpartition(" ") for line in lines if line.startswith("hadal_"))
        return {name: float(value) for name, _, value in samples}

    def _clock_offset(self) -> float:
        """Makes the node log a line, and returns how far the line's timestamp is off."""
        self.signal(signal.SIGHUP)
        time.sleep(0.5)
        stamps = re.findall(r"^(\d{4}-\S+)Z ", self.log.path.read_text(), flags=re.MULTILINE)
        return datetime.fromisoformat(f"{stamps[-1]}+00:00").timestamp() - time.time()

    def _set_clock(self, offset: int) -> None:
        replace_text(self._clock_file, f"{offset:+}\n")

    def _config_file(self) -> Path:
        return CONFIG / self.configured_host / "hadal.toml"

    def _command(self, *options: object) -> list[str]:
        if self.role is GATEWAY:
            return self.host.command(
                *(HADAL_S3, "--config", CONFIG / "client.toml", "-D", f"tls.name={self.name}"),
                *("-D", f"s3.listen=0.0.0.0:{S3_PORT}"),
                *("-D", f"s3.admin_listen=0.0.0.0:{GATEWAY.http_port}", "serve"),
            )
        words = ["--config", self._config_file()]
        if self.role is DATANODE:
            self.configure_disks()
        else:
            words += ["-D", f"{self.role.name}.dir={self.disks[0].directory}"]
        if self.audit_disk:
            words += ["-D", f"audit.dir={self.audit_disk.directory}"]
        words += [word for setting in self.settings for word in ("-D", setting)]
        program = ["env", f"HADAL_WRITE_BUFFER_DIR={self._write_buffers}", HADAL]
        return self.host.command(*program, *words, self.role.name, "--id", self.name, *options)


class Log:
    """Copies a node's output from a pipe to a file, like journald or a container runtime."""

    def __init__(self, path: Path):
        self.path = path
        self._reader, self.pipe = os.pipe()
        self._draining = threading.Lock()
        spawn(self._drain)

    @contextlib.contextmanager
    def blocked(self):
        """Stops reading and fills the pipe, so that the node's next write blocks."""
        with self._draining:
            # Reopen the pipe, because a duplicate would make the node's end nonblocking too.
            filler = os.open(f"/proc/self/fd/{self.pipe}", os.O_WRONLY | os.O_NONBLOCK)
            for size in (4096, 1):
                with contextlib.suppress(BlockingIOError):
                    while True:
                        os.write(filler, bytes(size))
            os.close(filler)
            yield

    def _drain(self) -> None:
        with open(self.path, "ab", buffering=0) as file:
            while select.select([self._reader], [], []):
                with self._draining:
                    file.write(os.read(self._reader, 1 << 16).replace(b"\0", b""))


def replace_text(path: Path, text: str) -> None:
    """Rewrites a file that a running node may read at any time."""
    pending = path.with_suffix(f".{threading.get_ident()}")
    pending.write_text(text)
    pending.replace(path)


def libfaketime() -> str:
    """Returns the path of the thread-safe build of libfaketime."""
    for pattern in ("lib/*/faketime", "lib*/faketime", "local/lib/faketime"):
        for path in Path("/usr").glob(f"{pattern}/libfaketimeMT.so.1"):
            return str(path)
    raise HarnessError("clock faults require libfaketime; install it, or select other faults")
