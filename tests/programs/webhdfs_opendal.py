"""Tests OpenDAL over WebHDFS."""

import getpass
import sys

import opendal

store = opendal.Operator("webhdfs", endpoint=f"http://{sys.argv[1]}", root="/opendal", user_name=getpass.getuser())
store.write("d/a", b"hello")
store.write("d/large", b"x" * 3_000_000)
assert bytes(store.read("d/a")) == b"hello" and len(store.read("d/large")) == 3_000_000
with store.open("d/large", "rb") as file:
    file.seek(100)
    assert file.read(10) == b"x" * 10
assert {entry.path for entry in store.list("d/")} >= {"d/a", "d/large"}
assert store.stat("d/a").content_length == 5
store.remove_all("d/")
