"""Writes and scans Parquet and CSV with Polars."""

import os

import polars

url = f"s3://{os.environ['BUCKET']}"
table = polars.DataFrame({"number": range(100_000), "text": [os.urandom(100).hex() for _ in range(100_000)]})
table.write_parquet(f"{url}/table.parquet")
assert polars.read_parquet(f"{url}/table.parquet").equals(table)
table.lazy().sink_csv(f"{url}/table.csv")
assert polars.scan_csv(f"{url}/*.csv").collect().equals(table)

parts = table.with_columns(part=polars.col("number") % 4)
parts.write_parquet(f"{url}/parts/", partition_by="part")
assert polars.scan_parquet(f"{url}/parts/").filter(part=3).collect().sort("number").equals(parts.filter(part=3))
