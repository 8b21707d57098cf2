"""Isolates a run from the host, and cleans up no matter how the run ends.

The run has its own network, mount and PID namespaces, so the kernel removes its processes, links
and mounts. A frozen file system is the exception: it stays frozen, and its writers cannot be
killed. A guardian process in a separate session therefore outlives the run and thaws its disks.
"""

import fcntl
import os
import select
import shutil
import signal
import subprocess
import sys
import traceback

from . import disks
from .system import HOME, WORK, run

_MARKER = "HADAL_FAULTS_SANDBOX"
#: The exit code with which the program asks to be run again in a new sandbox.
AGAIN = 75


def is_inside() -> bool:
    return _MARKER in os.environ


def enter() -> None:
    """Runs this program again inside the sandbox. Returns only in that copy."""
    if is_inside():
        # `ip netns` and libfaketime create files in these directories. Hadoop refuses a domain
        # socket in a directory that everyone can write to.
        for directory in ("/run", "/dev/shm"):
            run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory)
        return
    if os.geteuid() != 0:
        sys.exit("network namespaces and loop devices require root")

    # The guardian reads EOF from this pipe when this process dies, even from SIGKILL.
    watched, held = os.pipe()
    guardian = os.fork()
    if guardian == 0:
        os.close(held)
        try:
            os.setsid()
            while (code := _guard(watched)) == AGAIN:
                pass
            os._exit(code)
        except Exception:
            traceback.print_exc()
            os._exit(1)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: os.write(held, b"stop"))
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(guardian, 0)[1]))


def _guard(launcher: int) -> int:
    """Runs the sandbox until it ends or the launcher does, and returns the exit code."""
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)

    with open(HOME / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print(f"another run is using {HOME}; set HADAL_FAULTS_DIR", file=sys.stderr)
            return 1
        # An earlier guardian may have been killed too.
        disks.release_all()
        shutil.rmtree(WORK, ignore_errors=True)
        WORK.mkdir()

        # A PID namespace cannot exit while a writer is stuck, so a pipe carries the exit code.
        status, status_writer = os.pipe()
        sandbox = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL"]
            + ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
            + ["sh", "-c", f'"$@"; echo $? >/dev/fd/{status_writer}', "sh"]
            + [sys.executable, "-m", "faultlab", *sys.argv[1:]],
            env={**os.environ, _MARKER: "1"},
            stdin=subprocess.DEVNULL,
            pass_fds=[status_writer],
        )
        os.close(status_writer)
        ready, _, _ = select.select([launcher, status], [], [])
        code = int(os.read(status, 16) or 1) if status in ready else 130
        sandbox.kill()
        sandbox.wait()
        disks.release_all()
        return code
