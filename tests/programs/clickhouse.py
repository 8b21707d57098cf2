"""Writes and queries files with ClickHouse's engine. The arguments are the file system URI and hdfs-site.xml."""

import signal
import subprocess
import sys

import chdb

# The large file is read through short-circuit descriptors.
FILES = [("small", "TSV", 1000), ("large", "TSV", 400_000), ("columns", "Parquet", 100_000)]

session = chdb.connect(f":memory:?hdfs.libhdfs3_conf={sys.argv[2]}")
# After a crash, ClickHouse's own handler would wait for five minutes.
for fatal in (signal.SIGSEGV, signal.SIGBUS):
    signal.signal(fatal, signal.SIG_DFL)


def table(name, file_format):
    return f"hdfs('{sys.argv[1]}/clickhouse/{name}', '{file_format}', 'n UInt64')"


events = ["true", "fail_over", "for node in dn1 dn2 dn3; do dev stop $node; dev start $node; done"]
for copies, event in enumerate(events, start=1):
    subprocess.run(["bash", "-ec", event], check=True)
    for name, file_format, rows in FILES:
        session.query(f"insert into function {table(f'{name}-{copies}', file_format)} select number from numbers({rows})")
        expected = f"{copies * rows},{copies * sum(range(rows))}"
        # Each query picks its replicas at random.
        for _ in range(6):
            found = str(session.query(f"select count(), sum(n) from {table(f'{name}-*', file_format)}", "CSV")).strip()
            assert found == expected, f"{name} after `{event}`: expected {expected}, found {found}"
