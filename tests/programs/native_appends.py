"""Appends with hdfs-native, which keeps the block's generation stamp when it appends."""

import random

from hdfs_native import Client, WriteOptions

client = Client()


def append_in_pieces(path, pieces, piece_length, replication):
    content = random.Random(1).randbytes(pieces * piece_length)
    client.create(path, WriteOptions(replication=replication)).close()
    for offset in range(0, len(content), piece_length):
        with client.append(path) as file:
            file.write(content[offset : offset + piece_length])
    with client.read(path) as file:
        assert file.read() == content, f"{path} has the wrong content"


append_in_pieces("/small-appends", pieces=50, piece_length=100, replication=3)
# A file is limited to 10,000 blocks, so this fails if each append starts a new block.
append_in_pieces("/many-appends", pieces=10_010, piece_length=1, replication=1)
