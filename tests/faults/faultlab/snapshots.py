"""Takes snapshots, and checks that they keep the files that the workload later deletes."""

import collections
import dataclasses
import itertools
import random
import time

from .clients import HadalClient
from .ledger import File, Ledger, Status

_KEPT = 3
#: Seconds between snapshots. Most files are deleted sooner than their oldest snapshot.
_INTERVAL = 20


class Snapshots:
    def __init__(self, directory: str, ledger: Ledger, rng: random.Random):
        self._directory, self._ledger, self._rng = directory, ledger, rng
        #: The name and the files of each snapshot, oldest first.
        self._taken: collections.deque[tuple[str, list[File]]] = collections.deque()
        self._serial = itertools.count()
        self._due = 0.0

    def files(self) -> list[File]:
        return [file for _, files in self._taken for file in files]

    def step(self, client: HadalClient) -> None:
        if len(self._taken) > _KEPT:
            client.delete_snapshot(self._directory, self._taken.popleft()[0])
        elif time.monotonic() < self._due and (files := self.files()):
            self._ledger.verify(self._rng.choice(files), client)
        else:
            self._take(client, f"s{next(self._serial)}")
            self._due = time.monotonic() + _INTERVAL

    def _take(self, client: HadalClient, name: str) -> None:
        closed = {it for it in self._ledger.files() if it.status is Status.CLOSED}
        client.create_snapshot(self._directory, name)
        root = f"{self._directory}/.snapshot/{name}"
        # A file leaves the ledger before it is deleted, so these existed throughout the call.
        files = [
            dataclasses.replace(it, path=root + it.path.removeprefix(self._directory))
            for it in self._ledger.files()
            if it in closed
        ]
        self._taken.append((name, files))
