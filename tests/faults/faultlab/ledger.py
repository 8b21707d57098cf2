"""The record of acknowledged bytes, and the check that reads return them."""

import contextlib
import enum
import hashlib
import random
import threading
from dataclasses import dataclass

from .clients import Absent, Client


class Status(enum.Enum):
    WRITING = enum.auto()
    #: A write failed. The file may still be open, and needs lease recovery.
    ABANDONED = enum.auto()
    CLOSED = enum.auto()


@dataclass(eq=False)
class File:
    """A file whose content is derived from its name, so that two lengths describe it."""

    path: str
    #: Whether the file stays until the end of the run, instead of being verified and deleted.
    permanent: bool = False
    status: Status = Status.WRITING
    #: Bytes passed to the client, including those of a call that failed or is in progress.
    sent: int = 0
    #: Bytes that must survive, or None until the file's creation has been acknowledged.
    acknowledged: int | None = None

    def content(self, length: int) -> bytes:
        return hashlib.shake_128(self.path.rpartition("/")[2].encode()).digest(length)


class Ledger:
    def __init__(self):
        self.violations: list[str] = []
        self.bytes_acknowledged = self.bytes_verified = 0
        self._files: list[File] = []
        self._claimed: set[File] = set()
        self._lock = threading.Lock()

    def add(self, file: File) -> File:
        with self._lock:
            self._files.append(file)
        return file

    def remove(self, file: File) -> None:
        with self._lock:
            self._files.remove(file)

    def files(self) -> list[File]:
        with self._lock:
            return list(self._files)

    @contextlib.contextmanager
    def writing(self, file: File, length: int):
        """Yields the file's next bytes. They count as acknowledged unless the body raises."""
        start = file.sent
        file.sent += length
        try:
            yield file.content(file.sent)[start:]
        except Exception:
            file.status, file.permanent = Status.ABANDONED, True
            raise
        file.acknowledged = file.sent
        with self._lock:
            self.bytes_acknowledged += length

    @contextlib.contextmanager
    def claim(self, rng: random.Random, condition):
        """Yields a random matching file that no other reader has claimed, or None."""
        with self._lock:
            candidates = [it for it in self._files if condition(it) and it not in self._claimed]
            file = rng.choice(candidates) if candidates else None
            self._claimed.add(file)
        try:
            yield file
        finally:
            with self._lock:
                self._claimed.discard(file)

    def verify(self, file: File, client: Client) -> None:
        """Reads the file, and records a violation if it is wrong. Raises if the read fails."""
        # The writer may still be running. The read must return all bytes acknowledged before it
        # began, and may return any bytes sent before it ended.
        required = file.acknowledged
        try:
            data = client.read(file.path)
        except Absent:
            if required is not None:
                self._violation(file, client, "the file is missing")
            return
        if len(data) < (required or 0):
            self._violation(file, client, f"{len(data)} bytes, but {required} were acknowledged")
        elif len(data) > file.sent:
            self._violation(file, client, f"{len(data)} bytes, but only {file.sent} were written")
        elif data != file.content(len(data)):
            self._violation(file, client, "the content differs from what was written")
        with self._lock:
            self.bytes_verified += len(data)

    def _violation(self, file: File, client: Client, problem: str) -> None:
        # Keep the file, so that the final check shows whether the damage lasts.
        file.permanent = True
        status = file.status.name.lower()
        self.violations.append(f"{client.name}'s client read {file.path} ({status}): {problem}")
