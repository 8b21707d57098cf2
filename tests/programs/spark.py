"""Writes, appends to and overwrites Parquet with Spark. The arguments are the file system URI, followed by a command that triggers a failover.

If SPARK_TABLE is set, the result becomes a table in a Hive metastore in the working directory, and the next run begins by checking that table.
"""

import os
import subprocess
import sys

from pyspark.sql import SparkSession

file_system, *fail_over = sys.argv[1:]
path = f"{file_system}/spark/numbers"
table = os.environ.get("SPARK_TABLE")
builder = SparkSession.builder.config("spark.ui.enabled", "false")
spark = (builder.enableHiveSupport() if table else builder).getOrCreate()


def numbers(first):
    """Returns a writer for 50,000 rows in eight files. A failover happens while the fifth file is open."""

    def rows(part, _):
        for number in range(first + part, first + 50_000, 8):
            if number == first + 40_004:
                subprocess.run(fail_over, check=True)
            yield number, f"row {number}"

    parts = spark.sparkContext.parallelize(range(8), 8)
    return parts.mapPartitionsWithIndex(rows).toDF("number long, text string").write


def check(expected, source=f"parquet.`{path}`"):
    found = sorted(tuple(row) for row in spark.sql(f"select * from {source}").collect())
    assert found == [(number, f"row {number}") for number in expected], f"the {len(found)} rows found do not match the expected rows"


if table and spark.catalog.tableExists(table):
    check(range(7, 50_007), table)
    print("the existing table is intact")
numbers(0).mode("overwrite").parquet(path)
check(range(50_000))
numbers(50_000).mode("append").parquet(path)
check(range(100_000))
numbers(7).mode("overwrite").parquet(path)
check(range(7, 50_007))
if table:
    spark.sql(f"create table if not exists {table} using parquet location '{path}'")
