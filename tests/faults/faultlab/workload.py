"""The clients' load, and the measurement of how long they go without service."""

import itertools
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from .clients import Absent, CallFailed, Client, HadalClient, HadoopClient
from .cluster import USER, Cluster
from .conversions import await_conversion
from .counter import Counter
from .history import History
from .ledger import File, Ledger, Status
from .s3 import PART_BYTES, S3Client
from .snapshots import Snapshots
from .system import WORK, HarnessError, log, run, spawn

#: Clients contend for one directory at a time. Using many keeps each history short enough to check.
_DIRECTORIES = [f"/names/{n}" for n in range(32)]
#: Readers delete temporary files beyond this number, so that the cluster's size levels off.
_TEMPORARY_FILES = 60
#: A tree that takes a thousand calls to list.
WIDE_TREE = "/wide"
_REPLICATED, _STRIPED, _CONVERTED = "/data", "/data/striped", "/data/converted"
#: Hadoop's client skips a DataNode that is down. With only one parity block, the missing data could
#: not be verified, so the cluster would never rebuild it.
_STRIPING_POLICY = "RS-3-2-1024k"
#: This one shrinks even a single block, so it does not matter where snapshots split a file.
_CONVERSION_POLICY = "XOR-2-1-1024k"


def _contended_directory() -> str:
    return _DIRECTORIES[int(time.monotonic() / 20) % len(_DIRECTORIES)]


@dataclass(frozen=True)
class Step:
    """One unit of a worker's load, such as writing a file. Times are `time.monotonic()`."""

    start: float
    end: float
    error: str | None


class Worker:
    """A thread that repeats one kind of step with one client."""

    def __init__(self, client: Client, activity: str, step: Callable[[], None], pause: float):
        self.client, self.activity = client, activity
        self.name = f"{client.name}'s client ({activity})"
        self.steps: list[Step] = []
        self._step, self._pause = step, pause

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(self._pause):
            start, error = time.monotonic(), None
            try:
                self._step()
            except (CallFailed, Absent) as failure:
                error = str(failure)
                with open(WORK / "failed-calls.log", "a") as file:
                    print(time.strftime("%T", time.gmtime()), f"{self.name}: {error}", file=file)
            self.steps.append(Step(start, time.monotonic(), error))

    def steps_since(self, moment: float) -> list[Step]:
        """Returns the steps that ended after `moment`."""
        return list(itertools.takewhile(lambda it: it.end > moment, reversed(self.steps)))[::-1]

    def is_served_since(self, moment: float) -> bool:
        return any(it.start > moment and not it.error for it in self.steps_since(moment))

    def longest_outage(self, since: float) -> float:
        """Returns the longest time from starting a step to completing one, in seconds."""
        longest, waiting_since = 0.0, None
        for step in self.steps_since(since):
            waiting_since = waiting_since or max(step.start, since)
            longest = max(longest, step.end - waiting_since)
            if not step.error:
                waiting_since = None
        return longest


class Workload:
    def __init__(self, cluster: Cluster, seed: int):
        self.ledger = Ledger()
        self.history = History(WORK / "history.jsonl")
        self.counter = Counter()
        self._cluster = cluster
        self._rng = random.Random(f"workload {seed}")
        self._snapshots = Snapshots("/data", self.ledger, self._rng)
        self._serial = itertools.count()
        #: The acknowledged names in each directory.
        self._names: dict[str, set[str]] = {directory: set() for directory in _DIRECTORIES}
        self._open_log: File | None = None
        self._stop = threading.Event()
        self._threads: list[threading.Thread] = []

        def worker(client: Client, activity: str, step, pause: float) -> Worker:
            return Worker(client, activity, lambda: step(client), pause)

        self.workers = [
            worker(HadalClient(cluster), "namespace", self._change_namespace, 0.5),
            worker(HadalClient(cluster), "write", self._write_file, 1.0),
            worker(HadalClient(cluster), "read", self._read_file, 0.6),
            worker(HadalClient(cluster), "snapshot", self._snapshots.step, 1.0),
            worker(HadoopClient(), "namespace", self._change_namespace, 0.1),
            worker(HadoopClient(), "namespace", self._change_namespace, 0.1),
            worker(HadoopClient(), "write", self._write_file, 0.7),
            worker(HadoopClient(), "flush", self._extend_log, 0.1),
            worker(HadoopClient(), "read", self._read_file, 0.3),
            worker(S3Client(cluster), "namespace", self._watch_namespace, 0.3),
            worker(S3Client(cluster), "write", self._write_file, 0.7),
            worker(S3Client(cluster), "read", self._read_file, 0.4),
            worker(S3Client(cluster), "increment", self._increment, 0.1),
            worker(S3Client(cluster), "increment", self._increment, 0.1),
        ]

    def start(self) -> None:
        wide = [f"{WIDE_TREE}/{n}" for n in range(1000)]
        run(*self._cluster.command("dfs", "-chown", USER, "/"))
        directories = [_STRIPED, _CONVERTED, *_DIRECTORIES, *wide]
        run(*self._cluster.command("dfs", "-mkdir", "-p", *directories, user=USER))
        for line in (
            "dfsadmin -allowSnapshot /data",
            f"ec -enablePolicy -policy {_STRIPING_POLICY}",
            f"ec -enablePolicy -policy {_CONVERSION_POLICY}",
            f"ec -setPolicy -path {_STRIPED} -policy {_STRIPING_POLICY}",
            f"ec -setConversion -path {_CONVERTED} -after 1s -policy {_CONVERSION_POLICY}",
            "bucket add data /data",
            "bucket add names /names",
        ):
            run(*self._cluster.command(*line.split()))
        self.counter.create(S3Client(self._cluster))
        HadoopClient.start_jvm(self._cluster)
        # This gives even the first fault some converted blocks to hit.
        self._check_conversions()
        self._threads = [spawn(lambda it=it: it.run(self._stop)) for it in self.workers]

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def await_service(self) -> list[str]:
        """Waits until every worker completes a new step. Returns those that ran out of time."""
        start = time.monotonic()
        while waiting := [it for it in self.workers if not it.is_served_since(start)]:
            if late := [it for it in waiting if time.monotonic() > start + it.client.outage_limit]:
                return [f"{it.name} got no service for {it.client.outage_limit} s" for it in late]
            time.sleep(0.1)
        return []

    def recover_leases(self) -> None:
        """Closes abandoned files. Until then, the cluster does not repair their last blocks."""
        for file in self.ledger.files():
            if file.status is not Status.ABANDONED:
                continue
            if file.acknowledged is None:
                self.ledger.remove(file)
                continue
            command = ["debug", "recoverLease", "--path", file.path, "--retries", 20]
            run(*self._cluster.command(*command))
            file.status = Status.CLOSED

    def final_check(self) -> list[str]:
        """Reads everything back with all clients, and returns all violations of the run."""
        if self._open_log:
            self._open_log.status = Status.ABANDONED
        problems = []
        try:
            self.recover_leases()
            self._check_conversions()
        except (HarnessError, CallFailed, Absent) as error:
            problems.append(str(error))
        log(f"verifying {len(self.ledger.files())} files and {self.history.length} namespace calls")
        try:
            hadoop = HadoopClient()
            for file in self._snapshots.files():
                self.ledger.verify(file, hadoop)
            self.counter.increment(S3Client(self._cluster))
            for client in (HadalClient(self._cluster), hadoop, S3Client(self._cluster)):
                for directory in _DIRECTORIES:
                    self.history.call(client, "list", directory)
                for file in self.ledger.files():
                    self.ledger.verify(file, client)
        except CallFailed as error:
            problems.append(f"the final check could not read everything: {error}")
        problems += dict.fromkeys(self.ledger.violations + self.counter.violations)
        return problems + self.history.violations()

    def _check_conversions(self) -> None:
        """Adds a file under the rule, and waits until all files there have been converted."""
        client, file = HadalClient(self._cluster), self._new_file(_CONVERTED)
        with self.ledger.writing(file, PART_BYTES) as data:
            client.write(file.path, data, append=False)
        file.status, file.permanent = Status.CLOSED, True
        paths = [it.path for it in self.ledger.files() if it.path.startswith(_CONVERTED)]
        await_conversion(client, paths)
        log(f"converted files: {len(paths)}")

    def _increment(self, client: S3Client) -> None:
        # Both workers start on the same tick, or they would rarely race.
        time.sleep(-time.monotonic() % 0.25)
        self.counter.increment(client)

    def _watch_namespace(self, client: S3Client) -> None:
        """Only reads, because S3 has no rename, and its deletes succeed for missing keys too."""
        directory = _contended_directory()
        self.history.call(client, "list", directory)
        for name in sorted(self._names[directory].copy())[:1]:
            self.history.call(client, "stat", directory, name)

    def _change_namespace(self, client: Client) -> None:
        directory = _contended_directory()
        names = self._names[directory]
        # With so few names, clients often race to rename or delete the same one.
        known = sorted(names.copy())
        if len(known) < 2:
            operation, name = "create", ""
        else:
            operation, name = self._rng.choice(["rename", "rename", "delete"]), known[0]
        new_name = "" if operation == "delete" else f"n{next(self._serial)}"
        if self.history.call(client, operation, directory, name, new_name) and new_name:
            names.add(new_name)
        names.discard(name)
        if self._rng.random() < 0.7:
            self.history.call(client, "list", directory)
        else:
            self.history.call(client, "stat", directory, name or new_name)

    def _new_file(self, directory: str = _REPLICATED) -> File:
        path = f"{directory}/f{next(self._serial)}"
        return self.ledger.add(File(path, permanent=self._rng.random() < 0.03))

    def _length(self) -> int:
        """Returns mostly small lengths, and now and then one that spans blocks."""
        return self._rng.randint(1, self._rng.choices([2_000, 200_000, 3_000_000], [8, 11, 1])[0])

    def _write_file(self, client: Client) -> None:
        directory = self._rng.choices([_REPLICATED, _STRIPED, _CONVERTED], [80, 18, 2])[0]
        file, lengths = self._new_file(directory), [self._length()]
        # These files have several stripes, several parts, and enough blocks to be converted.
        if directory == _CONVERTED or (directory == _STRIPED and self._rng.random() < 0.1):
            lengths[0] += PART_BYTES
        if directory != _STRIPED and not isinstance(client, S3Client):
            lengths += [self._length() for _ in range(self._rng.choice([0, 0, 1, 2]))]
        for number, length in enumerate(lengths):
            with self.ledger.writing(file, length) as data:
                client.write(file.path, data, append=number > 0)
        file.status = Status.CLOSED

    def _extend_log(self, client: HadoopClient) -> None:
        """Keeps a file open like a write-ahead log, so that faults hit a live pipeline."""
        file, self._open_log = self._open_log, None
        if file is None:
            file = self._new_file()
            with self.ledger.writing(file, 0):
                client.open(file.path, append=False)
        then = self._rng.choices(["hflush", "hsync", "close"], [35, 14, 1])[0]
        with self.ledger.writing(file, self._rng.randint(1, 30_000)) as data:
            client.send(file.path, data, then)
        if then == "close":
            file.status = Status.CLOSED
        else:
            self._open_log = file

    def _read_file(self, client: Client) -> None:
        def is_temporary(file: File) -> bool:
            return file.status is Status.CLOSED and not file.permanent

        def is_closed(file: File) -> bool:
            return file.status is Status.CLOSED

        is_crowded = sum(map(is_temporary, self.ledger.files())) > _TEMPORARY_FILES
        with self.ledger.claim(self._rng, is_temporary if is_crowded else is_closed) as file:
            if file:
                self.ledger.verify(file, client)
            if file and is_crowded and not file.permanent:
                self.ledger.remove(file)
                client.delete(file.path)
        # Flushed bytes must be visible to a new reader while the file is still open. S3 shows only
        # the length that the NameNode has recorded.
        if self._rng.random() < 0.2 and not isinstance(client, S3Client):
            with self.ledger.claim(self._rng, lambda it: it is self._open_log) as file:
                if file:
                    self.ledger.verify(file, client)
