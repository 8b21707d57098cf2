"""Hadal's client and Hadoop's client behind one interface.

A call returns its result, raises `Absent` if the path does not exist, and raises `CallFailed` if
the caller cannot know whether the call took effect.
"""

import base64
import socket
import subprocess
from typing import Protocol

from .cluster import USER, Cluster
from .kerberos import KRB5_CONF
from .system import TOOLS, WORK, HarnessError, run

#: Seconds after which the harness abandons a call.
CALL_TIMEOUT = 300


class Absent(Exception):
    pass


class CallFailed(Exception):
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


class HadoopClient:
    """One long-lived client in the JVM that `start_jvm` runs. See HadoopClient.java."""

    name = "Hadoop"
    #: Hadoop's client waits over a minute on a silent pipeline, and may then blame the wrong node.
    outage_limit = 240

    _SOCKET = "/run/hadoop-client"

    def __init__(self):
        self._stream = None

    @classmethod
    def start_jvm(cls, cluster: Cluster) -> None:
        conf = WORK / "hadoop"
        run(*cluster.command("client-config", "--hadoop", "--dir", conf))
        command = cluster.client_host.command(
            *("java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"),
            # By default, the JVM caches a host's address for 30 s.
            *("-Dsun.net.inetaddr.ttl=1", "-XX:-UsePerfData", f"-DHADOOP_USER_NAME={USER}"),
            f"-Djava.security.krb5.conf={KRB5_CONF}",
            *("-cp", f"{conf}:{TOOLS}:{TOOLS}/jars/*", "HadoopClient", cls._SOCKET),
        )
        with open(WORK / "hadoop.log", "w") as log:
            jvm = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)
        if not jvm.stdout.readline():
            raise HarnessError("Hadoop's client did not start; see hadoop.log")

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

    def open(self, path: str, append: bool) -> None:
        self._call("append" if append else "create", path)

    def send(self, path: str, data: bytes, then: str) -> None:
        """Writes to the open file. `then` is `hflush`, `hsync`, `close`, or `write` for none."""
        self._call(then, path, base64.b64encode(data).decode())

    def _call(self, *words: str) -> str:
        if self._stream is None:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(self._SOCKET)
                connection.settimeout(CALL_TIMEOUT)
                self._stream = connection.makefile("rw")
        try:
            print(*words, file=self._stream, flush=True)
            response = self._stream.readline()
        except TimeoutError as error:
            self._stream = None
            raise CallFailed(f"{words[0]} did not end within {CALL_TIMEOUT} s") from error
        match response.strip().partition(" "):
            case "ok", _, result:
                return result
            case "absent", _, _:
                raise Absent(f"{words[0]} {words[1]}: not found")
            case "error", _, message:
                raise CallFailed(f"{words[0]} {words[1]}: {message}")
        raise HarnessError("Hadoop's client died; see hadoop.log")
