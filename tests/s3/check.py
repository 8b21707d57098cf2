"""Compares the RESULT lines in a suite's log with its exceptions: `check.py SUITE hadal|minio LOG`. README.md describes the format."""

import os
import re
import sys
from collections import Counter
from pathlib import Path


def read_exceptions(suite):
    """Returns the number of cases in the suite, and {case: {server: (result, pattern for the message)}}."""
    total, pattern, exceptions = None, None, {}
    for line in (Path(__file__).parent / "exceptions" / f"{suite}.txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        if line.startswith("cases: "):
            total = int(line.removeprefix("cases: "))
        elif re.match(r"\[(absent|deliberate|not applicable)\] \S", line):
            pattern = None
        elif line.startswith("expect: "):
            pattern = line.removeprefix("expect: ")
        elif pattern and (entry := re.fullmatch(r"  (\S+) +hadal=(failed|skipped) +minio=(passed|failed|skipped)", line)):
            name, hadal, minio = entry.groups()
            assert name not in exceptions, f"{name} is listed twice"
            exceptions[name] = {"hadal": (hadal, pattern), "minio": (minio, "")}
        else:
            sys.exit(f"invalid line in {suite}.txt: {line}")
    return total, exceptions


def main(suite, server, log):
    total, exceptions = read_exceptions(suite)
    results = re.findall(r"^RESULT\t(.*?)\t(.*?)\t(.*)$", Path(log).read_text(errors="replace"), re.MULTILINE)
    problems = [] if results else ["no case ran"]
    for name, result, message in results:
        if name in exceptions:
            expected, pattern = exceptions[name][server]
            if result != expected or not re.search(pattern, message):
                problems.append(f"{name} {result}, but is listed as {expected} /{pattern}/: {message}")
        elif server == "hadal" and result != "passed":
            problems.append(f"{name} {result}: {message}")
    if not os.environ.get("CASES"):
        problems += [f"{name} is listed, but did not run" for name in sorted(exceptions.keys() - {name for name, *_ in results})]
        if len(results) != total:
            problems.append(f"{len(results)} cases ran instead of {total}")
    counts = Counter(result for _, result, _ in results)
    print(", ".join(f"{counts[result]} {result}" for result in ("passed", "failed", "skipped")), *problems, sep="\n  ")
    return 1 if problems else 0


sys.exit(main(*sys.argv[1:]))
