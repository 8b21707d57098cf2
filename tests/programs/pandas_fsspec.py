"""Tests pandas through fsspec: CSV over WebHDFS, and CSV and Parquet over hdfs:// using hdfs-native."""

import getpass
import sys

import fsspec
import pandas
from hdfs_native.fsspec import HdfsFileSystem

host, port = sys.argv[1].split(":")
table = pandas.DataFrame({"number": range(100_000), "text": [f"row {n}" for n in range(100_000)]})

web = {"host": host, "port": int(port), "user": getpass.getuser()}
with fsspec.open("webhdfs:///pandas.csv", "w", **web) as file:
    table.to_csv(file, index=False)
assert pandas.read_csv("webhdfs:///pandas.csv", storage_options=web).equals(table)

fsspec.register_implementation("hdfs", HdfsFileSystem, clobber=True)
url = sys.argv[2]
assert pandas.read_csv(f"{url}/pandas.csv").equals(table)
# By default, pandas opens hdfs:// Parquet URLs with pyarrow, which requires Hadoop's libhdfs.
files = fsspec.filesystem("hdfs")
table.to_parquet("/pandas.parquet", filesystem=files)
assert pandas.read_parquet("/pandas.parquet", filesystem=files).equals(table)
