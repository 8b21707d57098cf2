"""Injects one fault after another under load, and collects what happens."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

from .cluster import Cluster
from .faults import Fault
from .resources import Monitor
from .system import HarnessError, log
from .workload import Workload

#: A fault lasts for a random number of seconds in this range, and then until service has returned.
_DURATION = (3, 12)


@dataclass(frozen=True)
class Outcome:
    fault: Fault
    #: The longest time without service, in seconds, by client name.
    outages: dict[str, float]
    #: Seconds from the end of the fault until the cluster was fully redundant again.
    repair: float
    failed_calls: int


class Experiment:
    def __init__(self, cluster: Cluster, seed: int):
        self.outcomes: list[Outcome] = []
        #: The run passes if this stays empty.
        self.problems: list[str] = []
        self.workload = Workload(cluster, seed)
        self.monitor = Monitor(cluster.nodes)
        self.seconds = 0.0
        self._cluster = cluster

    def run(self, faults: Iterator[Fault], seconds: float, at_least: int) -> None:
        self._cluster.start()
        self.workload.start()
        start = time.monotonic()
        try:
            self._report("before any fault", self.workload.await_service())
            while time.monotonic() < start + seconds or len(self.outcomes) < at_least:
                self.outcomes.append(self._inject(next(faults)))
        except HarnessError as error:
            self._report("the run ended early", [str(error)])
        self.seconds = time.monotonic() - start
        self._report("resources", [leak for it in self.monitor.processes() for leak in it.leaks()])
        self.workload.stop()
        self._report("consistency", self.workload.final_check())
        self._report("final check", self._crashes() + self._panics())

    def failed_calls(self, since: float = 0) -> int:
        steps = (step for it in self.workload.workers for step in it.steps_since(since))
        return sum(step.error is not None for step in steps)

    def _inject(self, fault: Fault) -> Outcome:
        title = f"fault {len(self.outcomes) + 1}, {fault.kind.name} of {fault.target.value}"
        names = " ".join(node.name for node in fault.nodes)
        start = time.monotonic()
        with fault.kind.inject(fault) as details:
            log(f"{title}: {names} {details}")
            time.sleep(fault.rng.uniform(*_DURATION))
            self._report(f"during {title}", self.workload.await_service())
        end = time.monotonic()
        self._cluster.await_recovery()
        repair = time.monotonic() - end
        self._report(f"after {title}", self.workload.await_service())
        self.workload.recover_leases()
        self._cluster.await_recovery()

        if fault.kind.may_exit and fault.node.exits:
            log(f"    {names} exited with {fault.node.exits} and was restarted")
            fault.node.exits.clear()
        self._report(title, self._crashes())
        outages = {}
        for worker in self.workload.workers:
            client, seconds = worker.client, worker.longest_outage(start)
            outages[client.name] = max(outages.get(client.name, 0), seconds)
            if fault.kind.spares_log and worker.activity == "flush":
                errors = (it.error for it in worker.steps_since(start) if it.error)
                self._report(title, [f"{worker.name} failed: {error}" for error in errors])
            if seconds > client.outage_limit:
                self._report(title, [f"{worker.name} waited {seconds:.0f} s for service"])
        outcome = Outcome(fault, outages, repair, self.failed_calls(start))
        waits = ", ".join(f"{name} {seconds:.1f} s" for name, seconds in outages.items())
        log(f"    outage: {waits}; repair: {repair:.1f} s; failed calls: {outcome.failed_calls}")
        slowest = max(self.workload.workers, key=lambda it: it.longest_outage(start))
        log(f"    slowest: {slowest.name}")
        return outcome

    def _crashes(self) -> list[str]:
        found = []
        for node in self._cluster.nodes:
            while node.exits:
                found.append(f"{node.name} exited by itself with {node.exits.pop(0)}")
        return found

    def _panics(self) -> list[str]:
        logs = (node.log.path for node in self._cluster.nodes)
        return [f"{it.name} shows a panic" for it in logs if b"panicked at" in it.read_bytes()]

    def _report(self, context: str, problems: list[str]) -> None:
        for problem in problems:
            log(f"FAILED: {context}: {problem}")
            self.problems.append(f"{context}: {problem}")
