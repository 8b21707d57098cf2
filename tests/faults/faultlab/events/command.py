"""`run --events`: distributes trials among labs, and stores their outcomes."""

import argparse
import dataclasses
import fcntl
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from .. import report, sandbox
from ..clients import Absent, CallFailed, Jvm
from ..cluster import USER, Cluster
from ..combined.command import default_build
from ..combined.systems import Hdfs
from ..system import HOME, SOURCE, TOOLS, WORK, HarnessError, log, run
from . import comparison
from .catalog import EVENTS
from .trial import Event, Outcome, Trial

_LAB_MARKER = "HADAL_FAULTS_LAB"
#: The event of each trial, by the file that holds its outcome.
_Plan = dict[Path, Event]


def selection(text: str) -> list[Event]:
    names = EVENTS if text == "all" else text.split(",")
    if unknown := [name for name in names if name not in EVENTS]:
        raise argparse.ArgumentTypeError(
            f"unknown event {unknown[0]}; choose from {', '.join(EVENTS)}"
        )
    return [EVENTS[name] for name in names]


def add_options(group) -> None:
    add = group.add_argument
    add("--runs", type=int, default=1, metavar="N", help="run each event N times; 0 only reports")
    add("--jobs", type=int, default=1, metavar="N", help="run N clusters at once")


def main(options: argparse.Namespace) -> int:
    if options.list:
        print("\n".join(f"{it.name:22}{it.title}" for it in options.events))
        return 0
    store, system = options.outcomes / "events", Hdfs.name if options.hdfs else Cluster.name
    plan = {
        store / system / event.name / f"{n + 1}.json": event
        for n in range(options.runs)
        for event in options.events
    }
    if _LAB_MARKER in os.environ:
        sandbox.enter()
        return _run_lab(options, plan)

    for path in plan:
        if not options.resume:
            shutil.rmtree(path.parent, ignore_errors=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.with_suffix(".error").unlink(missing_ok=True)
    pending = sum(not path.exists() for path in plan)
    for lab in [_start_lab(options, f"{system}-{n}") for n in range(min(options.jobs, pending))]:
        lab.wait()

    def stored(system: str, event: Event) -> list[Outcome]:
        return [_load(path) for path in (store / system / event.name).glob("*.json")]

    rows = [
        comparison.Row(it, stored(Cluster.name, it), stored(Hdfs.name, it))
        for it in EVENTS.values()
    ]
    text = comparison.render(rows)
    if options.record:
        report.record(text)
        (SOURCE / comparison.PLOT).write_text(comparison.plot(rows))
    print(f"\n{text}\nThe outcomes and their logs are in {store}.")
    if missing := {event.name for path, event in plan.items() if not path.exists()}:
        print(f"Not measured: {', '.join(sorted(missing))}. Try again with --resume.")
        return 1
    selected = [row for row in rows if row.event in options.events]
    return int(not options.hdfs and any(row.violations() or row.worse_in() for row in selected))


def _load(path: Path) -> Outcome:
    return Outcome(**json.loads(path.read_text()))


def _start_lab(options: argparse.Namespace, name: str) -> subprocess.Popen:
    home = HOME / "labs" / name
    if not home.exists():
        home.mkdir(parents=True)
        (home / TOOLS.name).symlink_to(TOOLS)
    return subprocess.Popen(
        ["setpriv", "--pdeathsig", "TERM", sys.executable, "-m", "faultlab", *sys.argv[1:]]
        + ["--outcomes", options.outcomes, "--build", options.build or default_build(options.hdfs)],
        env=os.environ | {_LAB_MARKER: "1", "HADAL_FAULTS_DIR": str(home)},
    )


def _claims(plan: _Plan) -> Iterator[tuple[Path, Event]]:
    """Yields pending trials with the same layout, each locked against the other labs."""
    layout = None
    for path, event in plan.items():
        with open(path.with_suffix(".lock"), "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            is_done = path.exists() or path.with_suffix(".error").exists()
            if not is_done and layout in (None, event.layout):
                layout = event.layout
                yield path, event


def _run_lab(options: argparse.Namespace, plan: _Plan) -> int:
    """Runs as many trials as one cluster can."""
    trial = None
    for path, event in _claims(plan):
        if trial and not trial.clean_up():
            break
        try:
            if not trial:
                cluster = event.layout.hdfs() if options.hdfs else event.layout.hadal()
                cluster.start()
                run(*cluster.command("dfs", "-chown", USER, "/"))
                cluster.write_client_config(Jvm.CONFIG)
            log(f"{event.name} on {cluster.name}, run {path.stem}")
            trial = Trial(cluster)
            outcome = trial.run(event, options.build)
            path.with_suffix(".new").write_text(json.dumps(dataclasses.asdict(outcome), indent=2))
            path.with_suffix(".new").replace(path)
            log(f"    {event.name}: {outcome}")
        except (HarnessError, CallFailed, Absent) as error:
            path.with_suffix(".error").write_text(f"{error}\n")
            log(f"    {event.name} was not measured: {error}")
            return sandbox.AGAIN
        finally:
            logs = path.with_suffix(".logs")
            logs.mkdir(exist_ok=True)
            for source in (*WORK.glob("*.log"), *WORK.glob("hosts")):
                shutil.copy(source, logs)
        # Hadal remembers sick nodes, which would help it in the next trial.
        if not options.hdfs:
            break
    return sandbox.AGAIN if trial else 0
