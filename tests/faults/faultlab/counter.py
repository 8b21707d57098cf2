"""An object that clients race to increment with conditional PUTs, like a table's commit log."""

import itertools
import threading

from .clients import Absent
from .s3 import S3Client

_PATH = "/data/counter"


class Counter:
    """The object holds a count and the number of the attempt that wrote it."""

    def __init__(self):
        self.violations: list[str] = []
        #: The highest count that was acknowledged or read.
        self.count = 0
        self._attempts = itertools.count(1)
        #: The count in each content that was sent.
        self._sent = {b"0 0": 0}
        self._winners: dict[int, bytes] = {}
        self._refused: set[bytes] = set()
        self._lock = threading.Lock()

    def create(self, client: S3Client) -> None:
        client.write(_PATH, b"0 0", append=False)

    def increment(self, client: S3Client) -> None:
        required = self.count
        try:
            old, etag = client.read_with_etag(_PATH)
        except Absent:
            self.violations.append(f"{_PATH} is missing")
            return
        count = self._sent.get(old)
        if count is None or count < required:
            self.violations.append(f"{_PATH} holds {old[:40]} after it had reached {required}")
            return
        self._record(old, has_won=True)
        new = f"{count + 1} {next(self._attempts)}".encode()
        self._sent[new] = count + 1
        self._record(new, client.replace(_PATH, new, etag))

    def _record(self, content: bytes, has_won: bool) -> None:
        count = self._sent[content]
        with self._lock:
            if has_won:
                self.count = max(self.count, count)
                if self._winners.setdefault(count, content) != content:
                    self.violations.append(f"two conditional PUTs set {_PATH} to {count}")
            else:
                self._refused.add(content)
            if self._winners.get(count) in self._refused:
                self.violations.append(f"a refused PUT set {_PATH} to {count}")
