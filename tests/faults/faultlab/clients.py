"""Hadal's client and Hadoop's client behind one interface.

A call returns its result, raises `Absent` if the path does not exist, and raises `CallFailed` if
the caller cannot know whether the call took effect.
"""

import base64
import contextlib
import socket
import subprocess
import threading
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

from .cluster import USER, Cluster
from .kerberos import KRB5_CONF
from .network import Host
from .system import JAVA, SOURCE, TOOLS, WORK, HarnessError

#: Seconds after which the harness abandons a call.
CALL_TIMEOUT = 300


class Absent(Exception):
    pass


class CallFailed(Exception):
    pass


class ClientDied(HarnessError):
    pass


class Client(Protocol):
    """What all clients have in common. The third one is in s3.py."""

    name: str
    #: Seconds for which a fault may deny service.
    outage_limit: int

    def delete(self, path: str) -> None: ...
    def stat(self, path: str) -> None: ...
    def list(self, path: str) -> list[str]: ...
    def read(self, path: str) -> bytes: ...
    def write(self, path: str, data: bytes, append: bool) -> None: ...


class HadalClient:
    """Runs `hadal dfs` once per call."""

    name = "Hadal"
    outage_limit = 60

    def __init__(self, cluster: Cluster):
        self._cluster = cluster

    def touch(self, path: str) -> None:
        self._dfs("-touchz", path)

    def rename(self, path: str, new_path: str) -> None:
        self._dfs("-mv", path, new_path)

    def delete(self, path: str) -> None:
        self._dfs("-rm", "-skipTrash", path)

    def stat(self, path: str) -> None:
        self._dfs("-stat", path)

    def list(self, path: str) -> list[str]:
        return [line.rpartition("/")[2] for line in self._dfs("-ls", "-C", path).decode().split()]

    def read(self, path: str) -> bytes:
        return self._dfs("-cat", path)

    def write(self, path: str, data: bytes, append: bool) -> None:
        self._dfs("-appendToFile" if append else "-put", "-", path, stdin=data)

    def reset_times(self, path: str) -> None:
        self._dfs("-touch", "-c", path)

    def space_per_byte(self, path: str) -> float:
        length, space, _ = self._dfs("-du", path).split()
        return int(space) / int(length)

    def create_snapshot(self, path: str, name: str) -> None:
        self._dfs("-createSnapshot", path, name)

    def delete_snapshot(self, path: str, name: str) -> None:
        self._dfs("-deleteSnapshot", path, name)

    def _dfs(self, *words: str, stdin: bytes = b"") -> bytes:
        command = self._cluster.command("dfs", *words, user=USER)
        try:
            done = subprocess.run(command, input=stdin, capture_output=True, timeout=CALL_TIMEOUT)
        except subprocess.TimeoutExpired as error:
            raise CallFailed(f"{words[0]} did not end within {CALL_TIMEOUT} s") from error
        message = " ".join(done.stderr.decode(errors="replace").split())
        if done.returncode == 0:
            return done.stdout
        if message.endswith("': No such file or directory"):
            raise Absent(message)
        raise CallFailed(message or f"{words[0]} exited with {done.returncode}")


class Jvm:
    """A process that serves `HadoopClient`s. `properties` override the files in `CONFIG`."""

    CONFIG = WORK / "hadoop"

    def __init__(
        self,
        name: str,
        host: Host,
        properties: dict[str, object] | None = None,
        options: Iterable[str] = (),
    ):
        self.name, self.host, self.log = name, host, WORK / f"{name}.log"
        self.is_running = threading.Event()
        self._process: subprocess.Popen | None = None
        self._command = host.command(
            *JAVA,
            *options,
            f"-DHADOOP_USER_NAME={USER}",
            f"-Djava.security.krb5.conf={KRB5_CONF}",
            f"-Dlog4j.configuration=file:{SOURCE}/log4j.properties",
            *("-cp", f"{self.CONFIG}:{TOOLS}:{TOOLS}/jars/*", "HadoopClient", _socket_of(name)),
            *(f"{key}={value}" for key, value in (properties or {}).items()),
        )

    def start(self) -> None:
        _socket_of(self.name).unlink(missing_ok=True)
        with open(self.log, "a") as log:
            self._process = subprocess.Popen(self._command, stdout=subprocess.PIPE, stderr=log)
        if not self._process.stdout.readline():
            raise HarnessError(f"Hadoop's client did not start; see {self.log.name}")
        self.is_running.set()

    def kill(self) -> None:
        self.is_running.clear()
        self._process.kill()
        self._process.communicate()

    def has_crashed(self) -> bool:
        return self.is_running.is_set() and self._process.poll() is not None


def _socket_of(jvm: str) -> Path:
    return Path("/run", f"{jvm}-client")


class HadoopClient:
    """One long-lived client in the `Jvm` with the given name. See HadoopClient.java."""

    name = "Hadoop"
    #: Hadoop's client waits over a minute on a silent pipeline, and may then blame the wrong node.
    outage_limit = 240

    def __init__(self, jvm: str = "hadoop"):
        self._jvm = jvm
        self._stream = None

    @staticmethod
    def start_jvm(cluster: Cluster) -> None:
        cluster.write_client_config(Jvm.CONFIG)
        Jvm("hadoop", cluster.client_host).start()

    def disconnect(self) -> None:
        """Closes the client. The next call creates a new one."""
        stream, self._stream = self._stream, None
        if stream:
            with contextlib.suppress(ConnectionError):
                stream.close()

    def pipeline(self) -> set[str]:
        """Returns the IP addresses of the open file's DataNodes, or nothing between blocks."""
        return set(self._call("pipeline", "/").split())

    def first_datanode(self) -> str:
        """Returns the IP address to which the client sends the open file's data."""
        return self._call("pipeline", "/").split()[0]

    def locate(self, path: str) -> list[set[str]]:
        """Returns the IP addresses of each block's DataNodes."""
        return [set(block.split()) for block in self._call("locate", path).split(",")]

    def read_range(self, path: str, offset: int, length: int) -> tuple[int, bytes]:
        """Returns the file's visible length, and the part of the range that lies within it."""
        visible, _, data = self._call("range", path, f"{offset}+{length}").partition(" ")
        return int(visible), base64.b64decode(data)

    def short_circuit_bytes(self) -> int:
        """Returns how much `read_range` has read from local files since the client was created."""
        return int(self._call("short-circuited", "/"))

    def recover_lease(self, path: str) -> bool:
        """Returns whether the file is closed."""
        return self._call("recover", path) == "true"

    def is_closed(self, path: str) -> bool:
        return self._call("closed", path) == "true"

    def delete_tree(self, path: str) -> None:
        self._call("delete", path, "recursive")

    def touch(self, path: str) -> None:
        self.write(path, b"", append=False)

    def rename(self, path: str, new_path: str) -> None:
        self._call("rename", path, new_path)

    def delete(self, path: str) -> None:
        self._call("delete", path)

    def stat(self, path: str) -> None:
        self._call("stat", path)

    def list(self, path: str) -> list[str]:
        return self._call("list", path).split()

    def read(self, path: str) -> bytes:
        return base64.b64decode(self._call("read", path))

    def write(self, path: str, data: bytes, append: bool) -> None:
        self.open(path, append)
        self.send(path, data, "close")

    def write_unreplicated(self, path: str, data: bytes) -> None:
        self._call("create-unreplicated", path)
        self.send(path, data, "close")

    def open(self, path: str, append: bool) -> None:
        self._call("append" if append else "create", path)

    def send(self, path: str, data: bytes, then: str) -> None:
        """Writes to the open file. `then` is `hflush`, `hsync`, `close`, or `write` for none."""
        self._call(then, path, base64.b64encode(data).decode())

    def _call(self, *words: str) -> str:
        try:
            if self._stream is None:
                with socket.socket(socket.AF_UNIX) as connection:
                    connection.connect(str(_socket_of(self._jvm)))
                    connection.settimeout(CALL_TIMEOUT)
                    self._stream = connection.makefile("rw")
            print(*words, file=self._stream, flush=True)
            response = self._stream.readline()
        except TimeoutError as error:
            self._stream = None
            raise CallFailed(f"{words[0]} did not end within {CALL_TIMEOUT} s") from error
        except (ConnectionError, FileNotFoundError):
            response = ""
        if not response.endswith("\n"):
            self.disconnect()
            raise ClientDied(f"Hadoop's client died; see {self._jvm}.log")
        match response.strip().partition(" "):
            case "ok", _, result:
                return result
            case "absent", _, _:
                raise Absent(f"{words[0]} {words[1]}: not found")
            case "error", _, message:
                raise CallFailed(f"{words[0]} {words[1]}: {message}")
        raise HarnessError(f"unexpected response to {words[0]}: {response!r}")
