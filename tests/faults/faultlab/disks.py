"""File systems on loop devices that can be frozen, filled and wiped."""

import contextlib
import errno
import os
import shutil
import subprocess
import threading
import time
from pathlib import Path

from .system import WORK, HarnessError, run, spawn

_IMAGES = WORK / "images"
_SIZE = "2G"


class Disk:
    """An ext4 file system in a sparse file. A node keeps its data in `directory`."""

    def __init__(self, name: str):
        self._mount = WORK / "disks" / name
        self.directory = self._mount / "data"
        image = _IMAGES / name
        _IMAGES.mkdir(exist_ok=True)
        self._mount.mkdir(parents=True)
        run("mkfs.ext4", "-q", "-m", 0, "-E", "lazy_journal_init", image, _SIZE)
        run("mount", "-o", "loop,noinit_itable", image, self._mount)
        self.directory.mkdir()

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
            # Thawing fails harmlessly if the file system is not frozen.
            thaw = 'mount -o loop "$1" "$2" && fsfreeze --unfreeze "$2"'
            command = ["unshare", "--mount", "sh", "-c", thaw, "sh", image, WORK / "disks"]
            subprocess.run(command, capture_output=True)
        time.sleep(0.2)
    shutil.rmtree(_IMAGES, ignore_errors=True)
