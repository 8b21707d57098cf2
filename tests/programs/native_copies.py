"""Copies the files of a directory with hdfs-native: `put LOCAL REMOTE BLOCK_SIZE` or `get REMOTE LOCAL`."""

import sys
from pathlib import Path

from hdfs_native import Client, WriteOptions

client = Client()


def put(local, remote, block_size):
    for source in Path(local).iterdir():
        with client.create(f"{remote}/{source.name}", WriteOptions(block_size=int(block_size))) as file:
            file.write(source.read_bytes())


def get(remote, local):
    for status in client.list_status(remote, recursive=True):
        if not status.isdir:
            target = Path(local, Path(status.path).relative_to(remote))
            target.parent.mkdir(parents=True, exist_ok=True)
            with client.read(status.path) as file:
                target.write_bytes(file.read())


{"put": put, "get": get}[sys.argv[1]](*sys.argv[2:])
