"""Writes and reads Parquet with pandas, which opens s3:// URLs with pyarrow and AWS's C++ SDK."""

import os

import pandas

url = f"s3://{os.environ['BUCKET']}"
# Large enough for a multipart upload.
table = pandas.DataFrame({"number": range(100_000), "data": [os.urandom(150) for _ in range(100_000)]})
table.to_parquet(f"{url}/table.parquet")
assert pandas.read_parquet(f"{url}/table.parquet").equals(table)

# pyarrow creates directory markers, and the second write deletes the files of the first.
for rows in 1000, 500:
    parts = table[:rows].assign(part=table.number[:rows] % 4)
    parts.to_parquet(f"{url}/parts", partition_cols=["part"], existing_data_behavior="delete_matching")
    assert sorted(pandas.read_parquet(f"{url}/parts").number) == list(range(rows))
