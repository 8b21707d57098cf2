"""Tests hdfs-native, a Rust client with its own implementation of the HDFS protocol."""

from hdfs_native import Client, WriteOptions

client = Client()
content = bytes(range(251)) * 20_000
with client.create("/native", WriteOptions(overwrite=True)) as file:
    file.write(content)
with client.append("/native") as file:
    file.write(b"tail")
with client.read("/native") as file:
    assert file.read() == content + b"tail"
client.mkdirs("/natives/a", create_parent=True)
client.rename("/native", "/natives/a/b")
assert client.get_file_info("/natives/a/b").length == len(content) + 4
assert [status.path for status in client.list_status("/natives")] == ["/natives/a"]
client.set_permission("/natives/a/b", 0o600)
assert client.delete("/natives", recursive=True)
