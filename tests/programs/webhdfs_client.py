"""Tests the `hdfs` Python package over WebHDFS."""

import getpass
import sys

from hdfs import InsecureClient
from hdfs.util import HdfsError

client = InsecureClient(f"http://{sys.argv[1]}", user=getpass.getuser(), root="/")
client.makedirs("/py", permission=777)
client.write("/py/a", data="hello\n", overwrite=True, encoding="utf-8")
client.write("/py/a", data="world\n", append=True, encoding="utf-8")
with client.read("/py/a", encoding="utf-8") as file:
    assert file.read() == "hello\nworld\n"
with client.write("/py/large", overwrite=True) as file:
    for number in range(300):
        file.write(bytes([number % 251]) * 10_000)
with client.read("/py/large", offset=10_000, length=20_000) as file:
    assert file.read() == bytes([1]) * 10_000 + bytes([2]) * 10_000
client.rename("/py/a", "/py/b")
assert sorted(client.list("/py")) == ["b", "large"]
assert client.status("/py/none", strict=False) is None
try:
    client.delete("/py")
    raise AssertionError("a non-empty directory was deleted")
except HdfsError:
    assert client.delete("/py", recursive=True)
