"""Maintains a Delta table with delta-rs. Concurrent writers rely on conditional PUTs to keep each other's commits."""

import os
from concurrent.futures import ThreadPoolExecutor

import pyarrow
from deltalake import CommitProperties, DeltaTable, QueryBuilder, write_deltalake

url = f"s3://{os.environ['BUCKET']}/delta"
COMMITS = 16


def append(number):
    rows = pyarrow.table({"number": [number], "time": [f"12:0{number % 2}"]})
    write_deltalake(url, rows, mode="append", partition_by=["time"], commit_properties=CommitProperties(max_commit_retries=2 * COMMITS))


def numbers(version=None):
    rows = QueryBuilder().register("t", DeltaTable(url, version)).execute("select number from t order by number")
    return rows.read_all()["number"].to_pylist()


append(0)
with ThreadPoolExecutor(8) as pool:
    list(pool.map(append, range(1, COMMITS)))
assert numbers() == list(range(COMMITS))
assert numbers(version=0) == [0]

table = DeltaTable(url)
table.delete("number < 4")
table.optimize.compact()
table.create_checkpoint()
assert len(table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)) == COMMITS
assert numbers() == list(range(4, COMMITS))
