"""Shows that the oracle excuses exactly the losses that the faults made unavoidable."""

import itertools
import tempfile
import unittest
from pathlib import Path

from ..cluster import BLOCK_SIZE
from ..disks import KEY_BYTES, SECTOR, find_sectors
from .oracle import CHUNK, File, Loss, wrongly_dropped
from .schedule import KINDS, combinations

_HOLDERS = ("dn1", "dn2", "dn3")


class OracleTest(unittest.TestCase):
    def setUp(self):
        self.file = File("/file", sent=60_000, acknowledged=50_000, synced=20_000)
        self.file.holders[0] = set(_HOLDERS)

    def loss(self, length: int | None) -> Loss:
        return self.file.loss(lambda _: length)

    def lose_power(self, *nodes: str) -> None:
        for node in nodes:
            self.file.lose_unsynced(node)

    def test_only_acknowledged_bytes_are_required(self):
        self.assertEqual(self.loss(60_000), Loss(0, 0))
        self.assertEqual(self.loss(50_000), Loss(0, 0))
        self.assertEqual(self.loss(49_999), Loss(1, 0))
        self.assertEqual(self.loss(None), Loss(50_000, 0))

    def test_bytes_that_were_read_are_required_unless_any_holder_lost_them(self):
        self.file.check_data(54_000, self.file.content(54_000, 1000))
        self.assertEqual(self.loss(50_000), Loss(5000, 0))
        self.lose_power("dn3")
        self.assertEqual(self.loss(49_999), Loss(1, 5000))

    def test_one_intact_holder_is_enough(self):
        self.lose_power("dn1", "dn2", "dn4", "dn5")
        self.assertEqual(self.loss(20_000), Loss(30_000, 0))

    def test_unknown_holders_excuse_nothing(self):
        self.file.holders.clear()
        self.lose_power(*_HOLDERS)
        self.assertEqual(self.loss(20_000), Loss(30_000, 0))

    def test_power_loss_excuses_only_unsynced_bytes(self):
        self.lose_power(*_HOLDERS)
        self.assertEqual(self.loss(19_999), Loss(1, 30_000))
        self.assertEqual(self.loss(None), Loss(20_000, 30_000))

    def test_power_loss_does_not_excuse_a_finalized_block(self):
        self.file.sent = self.file.acknowledged = BLOCK_SIZE + 10
        self.file.holders[1] = set(_HOLDERS)
        self.lose_power(*_HOLDERS)
        self.assertEqual(self.loss(None), Loss(BLOCK_SIZE, 10))

    def test_rot_in_different_places(self):
        for number, node in enumerate(_HOLDERS, 1):
            self.file.rot(node, number * CHUNK)
        self.assertEqual(self.loss(None), Loss(50_000, 0))
        self.file.is_abandoned = True
        self.assertEqual(self.loss(CHUNK), Loss(2 * CHUNK, 50_000 - 3 * CHUNK))

    def test_rot_in_the_same_chunk(self):
        for number, node in enumerate(_HOLDERS):
            self.file.rot(node, CHUNK + number * SECTOR)
        self.assertEqual(self.loss(None), Loss(0, 50_000))

    def test_wrong_bytes_are_never_excused(self):
        self.lose_power(*_HOLDERS)
        self.file.check_data(30_000, bytes(100))
        self.file.check_data(30_000, self.file.content(0, 100))
        self.file.check_data(0, self.file.content(0, 60_001))
        self.assertEqual(len(self.file.wrong_reads), 3)

    def test_stale_read(self):
        self.file.check_length(20_000, acknowledged=20_000)
        self.assertFalse(self.file.stale_reads())
        self.file.check_length(20_000, acknowledged=50_000)
        self.assertTrue(self.file.stale_reads())
        self.lose_power(*_HOLDERS)
        self.assertFalse(self.file.stale_reads())


class BlameTest(unittest.TestCase):
    def test_dropped_node(self):
        nodes = [f"DatanodeInfoWithStorage[10.0.0.{n}:9866,DS-{n},DISK]" for n in (1, 2, 3)]
        log = f"Error Recovery in pipeline [{', '.join(nodes)}]: datanode 0({nodes[0]}) is bad."
        self.assertEqual(wrongly_dropped(log, {"10.0.0.2"}), ["10.0.0.1"])
        self.assertEqual(wrongly_dropped(log, {"10.0.0.1", "10.0.0.2"}), [])


class RotTest(unittest.TestCase):
    def test_one_bit_flips_in_a_sparse_file(self):
        data = File("/file").content(0, 3 * SECTOR)
        key = data[SECTOR : SECTOR + KEY_BYTES]
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "extent")
            with open(path, "wb") as file:
                file.seek(1 << 20)
                file.write(data)
            self.assertEqual(find_sectors(path.parent, {key, b"absent"}, corrupt=True), {key})
            stored = path.read_bytes()[1 << 20 :]
        self.assertEqual(sum((a ^ b).bit_count() for a, b in zip(data, stored, strict=True)), 1)


class ScheduleTest(unittest.TestCase):
    def test_schedule_is_repeatable_and_has_every_kind_but_no_duplicates(self):
        first, second = (list(itertools.islice(combinations(1, list(KINDS)), 40)) for _ in range(2))
        self.assertEqual(first, second)
        self.assertEqual({fault.kind for it in first for fault in it.faults}, set(KINDS))
        self.assertEqual(len({frozenset(map(str, it.faults)) for it in first}), 40)

    def test_schedule_ends_when_the_kinds_run_out(self):
        self.assertEqual(len(list(combinations(1, ["rack-loss", "writer-death"]))), 1)
