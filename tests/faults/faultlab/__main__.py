"""Injects faults into a cluster of real processes, and checks what its clients observe."""

import argparse
import sys

from . import faults, report, resources, rollouts, sandbox
from .cluster import Cluster
from .combined import command as combined
from .events import command as events
from .experiment import Experiment
from .faults import KINDS, Case, Target
from .node import DATANODE
from .system import WORK, HarnessError, log


def _cases(text: str) -> list[Case]:
    cases = []
    for item in text.split(","):
        name, _, only = item.partition(":")
        if name not in KINDS:
            raise argparse.ArgumentTypeError(f"unknown kind {name}; choose from {', '.join(KINDS)}")
        targets = {target.name.lower(): target for target in KINDS[name].targets}
        if only and only not in targets:
            raise argparse.ArgumentTypeError(f"{name} applies to {', '.join(targets)}, not {only}")
        cases += [(KINDS[name], targets[it]) for it in ([only] if only else targets)]
    return cases


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/faults/run",
        description=__doc__,
        epilog="`tests/faults/run --self-test` shows that the checks can fail. HADAL_BIN selects "
        "the binary (default: the newest build in target), and HADAL_FAULTS_DIR the directory to "
        "use instead of target/faults.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--seed", type=int, default=0, help="selects the faults, their order and their strength")
    add("--minutes", type=float, default=0, help="inject faults for at least this long")
    add(
        "--at-least",
        type=int,
        metavar="N",
        help="inject at least N faults (default: every selected fault once, unless --minutes is "
        "given without --rolling)",
    )
    add("--kerberos", action="store_true", help="require Kerberos logins and privacy")
    add("--record", action="store_true", help="also write the results to tests/faults/RESULTS.md")
    add = parser.add_mutually_exclusive_group().add_argument
    add(
        "--faults",
        type=_cases,
        metavar="KIND[:TARGET],...",
        help=f"inject only these kinds: {', '.join(KINDS)}. The targets are "
        + ", ".join(target.name.lower() for target in Target),
    )
    add(
        "--soak",
        action="store_true",
        help="inject only faults that restart nothing, and require a verdict on memory and file "
        "descriptors for every role",
    )
    add(
        "--rolling",
        action="store_true",
        help="restart every node with a new IP address, one at a time, and allow no failed call",
    )
    add(
        "--rollouts",
        type=int,
        metavar="N",
        help="restart all roles at once N times, as Kubernetes does, with only three DataNodes",
    )
    add(
        "--combinations",
        type=combined.numbers,
        metavar="N[-M],...",
        help="overlap two or three faults, as in these entries of the seed's schedule",
    )
    add(
        "--events",
        type=events.selection,
        metavar="all|NAME,...",
        help="measure single events with production timers; `--events all --list` names them",
    )
    combined.add_options(parser.add_argument_group("options for --combinations and --events"))
    events.add_options(parser.add_argument_group("options for --events"))
    options = parser.parse_args()
    is_comparison = options.combinations or options.events
    if is_comparison and (options.kerberos or options.minutes or options.at_least):
        parser.error("--combinations and --events exclude --kerberos, --minutes and --at-least")
    if not is_comparison and (options.hdfs or options.resume or options.list):
        parser.error("--hdfs, --resume and --list require --combinations or --events")
    if options.kinds and not options.combinations:
        parser.error("--kinds requires --combinations")
    return options


def _plan(options: argparse.Namespace) -> tuple[str, list[Case]]:
    """Returns the title of the run and the cases that it injects."""
    if options.rolling:
        return "Rolling address change", _cases("address")
    if options.soak:
        return "Soak", _cases(",".join(name for name, kind in KINDS.items() if not kind.restarts))
    if options.faults:
        return "Selected faults", options.faults
    return "All faults", _cases(",".join(KINDS))


def main() -> int:
    options = _parse_arguments()
    if options.combinations:
        return combined.main(options)
    if options.events:
        return events.main(options)
    sandbox.enter()
    if options.rollouts:
        rollouts.run(options.rollouts, options.kerberos)
        return 0
    resources.disable_huge_pages()
    commit = report.current_commit()
    title, cases = _plan(options)
    kinds = {kind.name for kind, _ in cases}
    if options.kerberos:
        title += ", with Kerberos"
    cluster = Cluster(
        host_names="address" in kinds, fake_clocks="clock" in kinds, has_kerberos=options.kerberos
    )
    if "full-queue" in kinds:
        for node in cluster.with_role(DATANODE):
            node.disks[0].stack()
    if options.rolling:
        schedule, at_least = faults.rolling(cluster, options.seed), len(cluster.storage_nodes)
    else:
        schedule = faults.shuffled(cluster, cases, options.seed)
        at_least = 1 if options.minutes else len(cases)

    experiment = Experiment(cluster, options.seed)
    experiment.run(schedule, options.minutes * 60, options.at_least or at_least)
    if options.rolling and (failed := experiment.failed_calls()):
        experiment.problems.append(f"{failed} calls failed; see failed-calls.log")
    if options.soak:
        judged = {usage.node for usage in experiment.monitor.processes() if usage.is_judged}
        roles = {node.role for node in cluster.nodes}
        for role in roles - {node.role for node in cluster.nodes if node.name in judged}:
            experiment.problems.append(f"no {role.name} ran long enough to rule out a leak")

    text = report.render(title, " ".join(["tests/faults/run", *sys.argv[1:]]), commit, experiment)
    (WORK / "report.md").write_text(text)
    if options.record:
        report.record(text)
    print(f"\n{text}\nThe logs are in {WORK}.")
    return 1 if experiment.problems else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as error:
        log(f"FAILED: {error}; the logs are in {WORK}")
        sys.exit(1)
