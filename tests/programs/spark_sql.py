"""Runs Spark SQL on Hive tables as an unprivileged user. The arguments are the command that runs `hadal dfs` as the superuser."""

import subprocess
import sys
from pathlib import Path

import pyarrow
import pyarrow.orc
from pyspark.sql import SparkSession


def dfs(*arguments):
    subprocess.run([*sys.argv[1:], *arguments], check=True)


def rows(query):
    return [tuple(row) for row in spark.sql(query).collect()]


def truncate_table():
    """Spark deletes each partition, recreates it, and restores the ACL that it read earlier."""
    spark.sql("create table numbers (n int, p int) using parquet partitioned by (p)")
    spark.sql("insert into numbers values (1, 1), (2, 2), (3, 3)")
    spark.sql("truncate table numbers")
    spark.sql("refresh table numbers")
    assert rows("select * from numbers") == []
    spark.sql("insert into numbers values (4, 1)")
    assert rows("select * from numbers") == [(4, 1)]


def count_with_unreadable_file():
    """With this many files, Hive computes splits from the listing alone, and skips any file that is listed without blocks."""
    Path("orc").mkdir()
    for number in range(120):
        pyarrow.orc.write_table(pyarrow.table({"n": range(10)}), f"orc/{number:06}_0")
    dfs("-put", "orc", "/orc")
    dfs("-chmod", "-R", "777", "/orc")
    spark.sql("create external table orc (n bigint) stored as orc location 'hdfs:///orc'")
    for spark_reader in ("true", "false"):
        spark.sql(f"set spark.sql.hive.convertMetastoreOrc={spark_reader}")
        dfs("-chmod", "644", "/orc/000002_0")
        assert rows("select count(*) from orc") == [(1200,)]
        dfs("-chmod", "600", "/orc/000002_0")
        try:
            count = rows("select count(*) from orc")
        except Exception as error:
            assert "Permission denied" in str(error), error
        else:
            raise AssertionError(f"counted {count} rows without an error")


dfs("-mkdir", "-p", "/tmp/hive", "/warehouse")
dfs("-chmod", "-R", "777", "/tmp", "/warehouse")
spark = (
    SparkSession.builder.master("local[1]")
    .config("spark.ui.enabled", "false")
    .config("spark.sql.warehouse.dir", "hdfs:///warehouse")
    .enableHiveSupport()
    .getOrCreate()
)
truncate_table()
count_with_unreadable_file()
