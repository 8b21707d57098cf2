"""Shared helpers for paths, commands and threads."""

import contextlib
import os
import subprocess
import threading
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

SOURCE = Path(__file__).resolve().parent.parent
HOME = Path(os.environ.get("HADAL_FAULTS_DIR", SOURCE / "../../target/faults")).resolve()
HADAL = Path(os.environ.get("HADAL_BIN", "")).resolve()
HADAL_S3 = HADAL.with_name("hadal-s3")
TOOLS = HOME / "tools"
#: Holds the logs and the report of the most recent run.
WORK = HOME / "run"
CONFIG = WORK / "config"
#: A JVM that starts quickly and uses little CPU time.
JAVA = (
    *("java", "-Xmx512m", "-Xmn48m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"),
    *("-XX:-UsePerfData", "-XX:MetaspaceSize=128m"),
    *("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"),
    # By default, the JVM caches a host's address for 30 s.
    "-Dsun.net.inetaddr.ttl=1",
)

_STARTED = time.monotonic()


class HarnessError(Exception):
    """The run cannot continue."""


def log(message: str) -> None:
    """Prints a line with the time in UTC, which is what the nodes' logs use."""
    print(f"{time.strftime('%T', time.gmtime())} {time.monotonic() - _STARTED:5.0f} s  {message}")


def run(*command: object, stdin: str = "", env: dict[str, str] | None = None) -> str:
    """Runs a command that must succeed, and returns its output."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(
            words, input=stdin, env=env, capture_output=True, text=True, timeout=120
        )
    except subprocess.TimeoutExpired as error:
        raise HarnessError(str(error)) from error
    if done.returncode != 0:
        output = (done.stderr + done.stdout).strip()
        raise HarnessError(f"`{' '.join(words)}` exited with {done.returncode}: {output}")
    return done.stdout.strip()


def wait_until(condition: Callable[[], object], seconds: float, pause: float = 1) -> bool:
    """Polls the condition, and returns whether it came true in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True


@contextlib.contextmanager
def all_of(managers: Iterable[contextlib.AbstractContextManager]):
    with contextlib.ExitStack() as stack:
        for manager in managers:
            stack.enter_context(manager)
        yield


def spawn(target) -> threading.Thread:
    """Starts a thread. If it raises, the run fails at once instead of skipping checks."""

    def guarded():
        try:
            target()
        except Exception:
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread
