"""Tests fsspec over WebHDFS."""

import getpass
import sys

import fsspec

host, port = sys.argv[1].split(":")
files = fsspec.filesystem("webhdfs", host=host, port=int(port), user=getpass.getuser())
files.mkdirs("/fsspec", exist_ok=True)
with files.open("/fsspec/a", "wb", block_size=2**20) as file:
    for number in range(5):
        file.write(bytes([number]) * 2**20)
with files.open("/fsspec/a", "rb") as file:
    file.seek(3 * 2**20 - 1)
    assert file.read(2) == bytes([2, 3])
files.mv("/fsspec/a", "/fsspec/b")
assert files.find("/fsspec") == ["/fsspec/b"] and files.du("/fsspec") == 5 * 2**20
files.rm("/fsspec", recursive=True)
assert not files.exists("/fsspec")
