"""File systems on loop devices that can be frozen, filled, wiped, corrupted and powered off."""

import contextlib
import errno
import fcntl
import mmap
import os
import shutil
import struct
import subprocess
import threading
import time
from collections.abc import Container, Iterator
from pathlib import Path

from .system import WORK, HarnessError, run, spawn, wait_until

_IMAGES = WORK / "images"
_SIZE = "2G"
_EXT4_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2
SECTOR = 512
#: A sector of random data is recognized by this many of its first bytes.
KEY_BYTES = 16
#: More requests than a loop device queues.
_QUEUE_FILLERS = 300


class Disk:
    """An ext4 file system in a sparse file. A node keeps its data in `directory`."""

    def __init__(self, name: str, size: str = _SIZE):
        self._mount = WORK / "disks" / name
        self.directory = self._mount / "data"
        self._image = _IMAGES / name
        self._below: Disk | None = None
        _IMAGES.mkdir(exist_ok=True)
        self._mount.mkdir(parents=True)
        self._format(size)

    def stack(self) -> None:
        """Erases the disk, and moves its image to a file system of its own for `queue_full`."""
        run("umount", self._mount)
        self._below = Disk(f"{self._mount.name}-below", "3G")
        self._image = self._below.directory / "image"
        self._format(_SIZE)

    @contextlib.contextmanager
    def queue_full(self) -> Iterator[None]:
        """Stops the device with a full queue, so that even submitting a request blocks."""
        path = self._mount / "requests"
        path.write_bytes(bytes(_QUEUE_FILLERS * 2 * mmap.PAGESIZE))
        self.sync()
        # The node's next reads must reach the device.
        for parent, _, names in os.walk(self.directory):
            for name in names:
                with contextlib.suppress(FileNotFoundError), open(Path(parent, name), "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        descriptor = os.open(path, os.O_RDWR | os.O_DIRECT)

        def write(number: int) -> None:
            # The gaps keep the kernel from merging the requests.
            os.pwrite(descriptor, mmap.mmap(-1, mmap.PAGESIZE), number * 2 * mmap.PAGESIZE)

        with self._below.frozen():
            writers = [spawn(lambda it=it: write(it)) for it in range(_QUEUE_FILLERS)]
            yield
        for writer in writers:
            writer.join()
        os.close(descriptor)

    @contextlib.contextmanager
    def frozen(self):
        """Blocks every write without returning an error."""
        run("fsfreeze", "--freeze", self._mount)
        try:
            yield
        finally:
            run("fsfreeze", "--unfreeze", self._mount)

    @contextlib.contextmanager
    def full(self):
        """Fills the disk, and keeps consuming any space that the node frees."""
        filler, done = self._mount / "filler", threading.Event()

        def refill():
            while not done.wait(0.02):
                _take_free_space(filler)

        _take_free_space(filler)
        thread = spawn(refill)
        try:
            yield
        finally:
            done.set()
            thread.join()
            filler.unlink()

    def wipe(self) -> None:
        shutil.rmtree(self.directory)
        self.directory.mkdir()

    def sync(self) -> None:
        run("sync", "--file-system", self._mount)

    def lose_power(self) -> None:
        """Discards all that the kernel has not written to the device. No file may be open."""
        canary, text = self._mount / "canary", os.urandom(16)
        with open(canary, "wb", buffering=0) as file:
            file.write(text)
            fcntl.ioctl(file, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))

        def unmount() -> bool:
            return subprocess.run(["umount", self._mount], capture_output=True).returncode == 0

        # The kernel closes the files of a dead process's io_uring in the background.
        if not wait_until(unmount, 30, pause=0.1):
            raise HarnessError(f"{self._mount} is still in use")
        self._attach()
        if canary.exists() and canary.read_bytes() == text:
            raise HarnessError(f"an unsynced write to {self._mount} survived the power loss")

    def _format(self, size: str) -> None:
        run("mkfs.ext4", "-q", "-m", 0, "-E", "lazy_journal_init", self._image, size)
        self._attach()
        self.directory.mkdir()

    def _attach(self) -> None:
        run("mount", "-o", "loop,noinit_itable", self._image, self._mount)


def find_sectors(directory: Path, keys: Container[bytes], corrupt: bool = False) -> set[bytes]:
    """Returns the keys that start a sector of some file. `corrupt` flips a bit in those sectors.

    Searching by content works for any storage format that keeps data aligned to sectors.
    """
    found = set()
    for path in [Path(parent, name) for parent, _, names in os.walk(directory) for name in names]:
        with contextlib.suppress(FileNotFoundError), open(path, "r+b", buffering=0) as file:
            for offset, key in _sectors(file.fileno()):
                if key not in keys:
                    continue
                # A running node may have reused the sector since it was read.
                head = os.pread(file.fileno(), KEY_BYTES + 1, offset)
                if head[:-1] == key:
                    found.add(key)
                    if corrupt:
                        os.pwrite(file.fileno(), bytes([head[-1] ^ 1]), offset + KEY_BYTES)
    return found


def _sectors(descriptor: int) -> Iterator[tuple[int, bytes]]:
    """Yields the offset and key of each sector, skipping holes."""
    start = 0
    while True:
        try:
            start = os.lseek(descriptor, start, os.SEEK_DATA) // SECTOR * SECTOR
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return
        # Read-ahead would turn preallocated space into cached zeros, which count as data.
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)
        data = os.pread(descriptor, 1 << 16, start)
        for at in range(0, len(data), SECTOR):
            yield start + at, data[at : at + KEY_BYTES]
        start += 1 << 16


def _take_free_space(path: Path) -> None:
    with open(path, "ab") as file:
        while free := shutil.disk_usage(path).free:
            try:
                os.posix_fallocate(file.fileno(), path.stat().st_size, max(free // 2, 4096))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                return


def release_all() -> None:
    """Thaws and deletes the disks of a run that has ended. Works from outside its sandbox."""
    deadline = time.monotonic() + 120
    while attached := [it for it in _IMAGES.glob("*") if run("losetup", "--associated", it)]:
        if time.monotonic() > deadline:
            raise HarnessError(f"still attached to loop devices: {' '.join(map(str, attached))}")
        for image in attached:
            # `mount` reuses the image's loop device, which detaches itself after the last unmount.
            # Thawing fails harmlessly if the file system is not frozen, or has none stacked on it.
            thaw = """mount -o loop "$1" "$2" || exit; fsfreeze --unfreeze "$2"
                mount -o loop "$2/data/image" "$2" && fsfreeze --unfreeze "$2" """
            command = ["unshare", "--mount", "sh", "-c", thaw, "sh", image, WORK / "disks"]
            subprocess.run(command, capture_output=True)
        time.sleep(0.2)
    shutil.rmtree(_IMAGES, ignore_errors=True)
