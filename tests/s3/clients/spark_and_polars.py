"""Shares partitioned tables between Spark, through hdfs://, and Polars, through s3://. The argument is the bucket's hdfs:// URL."""

import os
import sys

import polars
from pyspark.sql import SparkSession

hdfs, s3 = sys.argv[1], f"s3://{os.environ['BUCKET']}"
spark = SparkSession.builder.master("local[2]").config("spark.ui.enabled", "false").getOrCreate()

# The second round overwrites the first. Both programs escape the colon in a partition's name.
for count in 10_000, 5_000:
    expected = [(number, f"shift:{number % 3}") for number in range(count)]

    rows = spark.range(count).selectExpr("id", "concat('shift:', id % 3) as part")
    rows.write.mode("overwrite").partitionBy("part").parquet(f"{hdfs}/from-spark")
    table = polars.scan_parquet(f"{s3}/from-spark/").collect().sort("id")
    assert table.rows() == expected, table

    table.write_parquet(f"{s3}/from-polars/", partition_by="part")
    assert sorted(tuple(row) for row in spark.read.parquet(f"{hdfs}/from-polars").collect()) == expected
