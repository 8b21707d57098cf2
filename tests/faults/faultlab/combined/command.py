"""`run --combinations`: runs trials, stores their outcomes, and reports them side by side."""

import argparse
import dataclasses
import itertools
import json
import shutil
import statistics
from pathlib import Path

from .. import report, sandbox
from ..cluster import USER, Cluster
from ..system import HOME, TOOLS, WORK, HarnessError, log, run
from . import schedule, systems
from .load import Clients
from .schedule import KINDS, Combination
from .trial import Outcome, Trial

_SYSTEMS = (Cluster.name, systems.Hdfs.name)
_COLUMNS = {
    "Bytes lost": "lost",
    "Bytes destroyed": "destroyed",
    "Wrong reads": "wrong_reads",
    "Stale reads": "stale_reads",
    "Healthy nodes dropped": "wrongly_dropped",
    "Failed calls": "failed_calls",
    "Write outage, s": "write_outage",
    "Read outage, s": "read_outage",
}
_FINDINGS_SHOWN = 3


def numbers(text: str) -> list[int]:
    ranges = [item.partition("-") for item in text.split(",")]
    found = [n for first, _, last in ranges for n in range(int(first), int(last or first) + 1)]
    if min(found, default=0) < 1:
        raise argparse.ArgumentTypeError(f"expected numbers from 1, as in 1-10,15, not {text}")
    return found


def _kinds(text: str) -> list[str]:
    kinds = sorted(set(text.split(",")))
    if unknown := [kind for kind in kinds if kind not in KINDS]:
        raise argparse.ArgumentTypeError(
            f"unknown kind {unknown[0]}; choose from {', '.join(KINDS)}"
        )
    return kinds


def add_options(group) -> None:
    add = group.add_argument
    add("--hdfs", action="store_true", help="run Apache HDFS instead of Hadal")
    add("--kinds", type=_kinds, metavar="KIND,...", help=f"combine only these: {', '.join(KINDS)}")
    add("--list", action="store_true", help="print the selection, and run nothing")
    add("--resume", action="store_true", help="skip what already has an outcome")
    add(
        "--outcomes",
        type=Path,
        default=HOME / "outcomes",
        metavar="DIR",
        help="where to keep the outcomes; concurrent runs can share it",
    )
    add("--build", metavar="TEXT", help="describes the binary in the report (default: the commit)")


class _Store:
    """The outcomes of one schedule, with a file for each system and combination."""

    def __init__(self, options: argparse.Namespace):
        self._seed, self._kinds = options.seed, options.kinds
        self.directory = options.outcomes / "_".join([str(self._seed), *(self._kinds or [])])

    def combinations(self, selected: list[int]) -> list[Combination]:
        endless = schedule.combinations(self._seed, self._kinds or list(KINDS))
        first = list(itertools.islice(endless, max(selected)))
        if len(first) < max(selected):
            raise HarnessError(f"these kinds allow only {len(first)} combinations")
        return [first[number - 1] for number in selected]

    def path(self, system: str, combination: Combination) -> Path:
        return self.directory / f"{system}-{combination.number}.json"

    def load(self, system: str) -> dict[int, Outcome]:
        return {
            int(path.stem.partition("-")[2]): Outcome(**json.loads(path.read_text()))
            for path in self.directory.glob(f"{system}-*.json")
        }

    def save(self, system: str, combination: Combination, outcome: Outcome) -> None:
        path = self.path(system, combination)
        self.directory.mkdir(parents=True, exist_ok=True)
        logs, pending = path.with_suffix(".logs"), path.with_suffix(".new")
        shutil.rmtree(logs, ignore_errors=True)
        if outcome.problems or outcome.remarks or outcome.destroyed:
            logs.mkdir()
            for source in (*WORK.glob("*.log"), WORK / "hosts"):
                shutil.copy(source, logs)
        pending.write_text(json.dumps(dataclasses.asdict(outcome), indent=2))
        pending.replace(path)


def main(options: argparse.Namespace) -> int:
    store, system = _Store(options), systems.Hdfs.name if options.hdfs else Cluster.name
    selected = store.combinations(options.combinations)
    if options.list:
        print("\n".join(f"{it.number:3} {it}" for it in selected))
        return 0
    if not options.resume and not sandbox.is_inside():
        for combination in selected:
            store.path(system, combination).unlink(missing_ok=True)

    def next_pending() -> Combination | None:
        return next((it for it in selected if not store.path(system, it).exists()), None)

    if next_pending():
        sandbox.enter()
        cluster = systems.hdfs() if options.hdfs else systems.hadal()
        cluster.start()
        run(*cluster.command("dfs", "-chown", USER, "/"))
        clients, build = Clients(cluster), options.build or default_build(options.hdfs)
        first = next_pending()
        while combination := next_pending():
            log(f"combination {combination.number} on {system}: {combination}")
            trial = Trial(cluster, clients, combination, build)
            trial.run()
            # HDFS and its clients can still be avoiding a node that the previous trial hit.
            if options.hdfs and not trial.outcome.is_measured and combination != first:
                log(f"    not measured, so repeating it on a new cluster: {trial.outcome}")
                return sandbox.AGAIN
            store.save(system, combination, trial.outcome)
            log(f"    {'FAILED' if trial.outcome.problems else 'passed'}: {trial.outcome}")
            if next_pending() and not trial.clean_up():
                log("continuing with a new cluster")
                return sandbox.AGAIN

    text = _render(options, store)
    if options.record:
        report.record(text)
    print(f"\n{text}\nThe outcomes, and the logs of those with findings, are in {store.directory}.")
    outcomes = [it for number, it in store.load(system).items() if number in options.combinations]
    # HDFS is there for comparison, so only a failure to measure it fails the run.
    return int(any(not it.is_measured if options.hdfs else it.problems for it in outcomes))


def default_build(is_hdfs: bool) -> str:
    if is_hdfs:
        return next(TOOLS.glob("jars/hadoop-common-*.jar")).stem.rpartition("-")[2]
    return report.current_commit()


def _render(options: argparse.Namespace, store: _Store) -> str:
    """Reports all stored outcomes of the schedule, including those of earlier runs."""
    outcomes = {system: found for system in _SYSTEMS if (found := store.load(system))}
    combinations = store.combinations(sorted(set().union(*outcomes.values())))
    title, command = "Combined faults", f"tests/faults/run --seed {options.seed}"
    if options.kinds:
        title += f": only {', '.join(options.kinds)}"
        command += f" --kinds {','.join(options.kinds)}"

    rows, findings, complete = [], [], []
    for combination in combinations:
        sides = [found.get(combination.number) for found in outcomes.values()]
        measured = [[it] if it and it.is_measured else [] for it in sides]
        rows.append([combination.number, combination, *_cells(measured)])
        if all(measured):
            complete.append(sides)
        for system, outcome in zip(outcomes, sides):
            if outcome and (found := [f"**{it}**" for it in outcome.problems] + outcome.remarks):
                if len(found) > _FINDINGS_SHOWN:
                    found[_FINDINGS_SHOWN:] = [f"and {len(found) - _FINDINGS_SHOWN} more"]
                findings.append(f"* {combination.number}, {system}: {'; '.join(found)}")
    if complete and len(outcomes) > 1:
        rows.append(
            ["", f"Sum of the {len(complete)} on both systems", *_cells(list(zip(*complete)))]
        )

    summaries = [_summary(system, list(found.values())) for system, found in outcomes.items()]
    is_busy = any(it.load_per_core > 1 for found in outcomes.values() for it in found.values())
    blocks = [
        f"## {title}",
        f"`{command} --combinations NUMBER`",
        report.table(summaries[0], [it.values() for it in summaries]),
        is_busy and "The machine was busy, so the times and failed calls are only a rough guide.",
        len(outcomes) > 1 and "Each cell shows Hadal / HDFS. A dash means not measured.",
        report.table(["Number", "Faults, in order", *_COLUMNS], rows),
        "\n".join(findings),
    ]
    return "\n\n".join(filter(None, blocks)) + "\n"


def _cells(sides: list[list[Outcome]]) -> list[str]:
    """Returns each column's sums, with one sum for each system."""

    def total(outcomes: list[Outcome], name: str) -> str:
        return f"{sum(getattr(it, name) for it in outcomes):,.0f}" if outcomes else "-"

    return [" / ".join(total(side, name) for side in sides) for name in _COLUMNS.values()]


def _summary(system: str, outcomes: list[Outcome]) -> dict[str, object]:
    return {
        "System": system,
        "Date": max(it.date for it in outcomes),
        "Build": "; ".join(sorted({it.build for it in outcomes})),
        "Combinations": len(outcomes),
        "Failed": sum(bool(it.problems) for it in outcomes),
        "MB acknowledged": f"{sum(it.acknowledged for it in outcomes) / 1e6:.0f}",
        "MB read short-circuit": f"{sum(it.short_circuit for it in outcomes) / 1e6:.0f}",
        "Bits flipped": sum(it.flipped_bits for it in outcomes),
        "Median load per core": f"{statistics.median(it.load_per_core for it in outcomes):.1f}",
    }
