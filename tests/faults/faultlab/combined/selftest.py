"""Shows that the checks can fail, and excuse exactly what the faults made unavoidable."""

import itertools
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from ..clients import Absent, CallFailed
from ..cluster import BLOCK_SIZE
from ..disks import KEY_BYTES, SECTOR, find_sectors
from .oracle import CHUNK, File, Loss, wrongly_dropped
from .outcomes import REPORT_LIMIT, Copies, usability_problem
from .schedule import KINDS, combinations
from .trial import Outcome, Trial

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


class CopiesTest(unittest.TestCase):
    def setUp(self):
        self.file, self.copies = File("/file", sent=60_000, acknowledged=50_000), Copies()
        self.file.holders[0] = set(_HOLDERS)

    def observe(self, *snapshots: str) -> list[str]:
        """Each snapshot has the digits of the DataNodes that are listed."""
        for number, digits in enumerate(snapshots):
            self.copies.observe(self.file, [{f"dn{it}" for it in digits}], number * REPORT_LIMIT)
        return self.copies.problems

    def recover(self, pipeline=_HOLDERS) -> None:
        self.copies.begin_recovery(self.file, [set(pipeline)])

    def test_recovery_that_leaves_out_a_survivor_fails_despite_new_copies(self):
        self.recover()
        [problem] = self.observe("1", "145")
        self.assertIn("without dn2 and dn3", problem)

    def test_survivors_have_time_to_report(self):
        self.recover()
        self.assertFalse(self.observe("1"))
        self.assertTrue(self.copies.is_pending())
        self.assertFalse(self.observe("123", "123"))
        self.assertFalse(self.copies.is_pending())

    def test_recovery_may_leave_out_dropped_and_damaged_replicas(self):
        self.recover(["dn1", "dn2"])
        self.file.lose_unsynced("dn2")
        self.assertFalse(self.observe("1", "1"))

    def test_recovery_may_leave_out_nodes_that_were_impaired_meanwhile(self):
        self.copies.impair(["dn2"])
        self.recover()
        self.copies.impair(["dn3"])
        self.copies.impaired = set()
        self.assertFalse(self.observe("1", "1"))

    def test_deletion_before_the_replacement_fails(self):
        [problem] = self.observe("123", "13")
        self.assertIn("deleted from dn2", problem)

    def test_excess_damaged_and_unreachable_replicas_may_go(self):
        self.file.rot("dn2", 0)
        self.copies.impair(["dn3"])
        self.assertFalse(self.observe("1234", "123", "13", "1"))

    def test_locations_mean_nothing_while_a_namenode_recovers(self):
        self.recover()
        self.copies.is_blind = True
        self.assertFalse(self.observe("123", "", ""))


class UsabilityTest(unittest.TestCase):
    def setUp(self):
        self.file = File("/file", sent=100, acknowledged=100, holders={0: set(_HOLDERS)})
        self.client, self.content = mock.Mock(), bytearray(b"old")
        self.client.read.side_effect = lambda _: bytes(self.content)
        self.client.write.side_effect = lambda _, data, append: self.content.extend(data)

    def problem(self) -> str:
        return usability_problem(self.client, self.file) or ""

    def test_append_must_work(self):
        self.assertFalse(self.problem())
        self.client.write.side_effect = None
        self.assertIn("wrong content", self.problem())
        self.client.write.side_effect = CallFailed()
        self.assertIn("cannot be appended to", self.problem())

    def test_only_a_file_without_acknowledged_bytes_may_be_absent(self):
        self.client.read.side_effect = Absent()
        self.assertIn("does not exist", self.problem())
        self.file.acknowledged = 0
        self.assertFalse(self.problem())

    def test_power_loss_does_not_excuse_an_unreadable_file(self):
        self.client.read.side_effect = CallFailed()
        for node in _HOLDERS:
            self.file.lose_unsynced(node)
        for node in _HOLDERS:
            self.assertIn("cannot be read to its end", self.problem())
            self.file.wipe(node, range(100))
        self.assertFalse(self.problem())

    def test_rot_excuses_an_unreadable_file(self):
        self.client.read.side_effect = CallFailed()
        self.file.rot("dn1", 0)
        self.assertFalse(self.problem())


class TrialTest(unittest.TestCase):
    def problems(self, still_open: list[File], copies: Copies) -> list[str]:
        trial = Trial.__new__(Trial)
        trial.outcome, trial._injector = Outcome("test"), mock.Mock()
        trial._cluster, trial._clients = mock.Mock(problems=list), mock.Mock(native=None)
        trial._load = mock.Mock(files=[], copies=copies, unrecovered=lambda: still_open)
        with (
            mock.patch(f"{Trial.__module__}.wait_until", lambda check, *_, **__: check()),
            mock.patch(f"{Trial.__module__}.log"),
        ):
            trial._check_data()
        return trial.outcome.problems

    def test_endless_recovery_and_missing_copies_fail_the_trial(self):
        self.assertFalse(self.problems([], Copies()))
        self.assertIn("/file is still open", self.problems([File("/file")], Copies())[0])
        self.assertEqual(self.problems([], Copies(problems=["one copy"])), ["one copy"])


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
