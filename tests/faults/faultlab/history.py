"""Records namespace calls, and has Porcupine check them (checker/main.go)."""

import json
import subprocess
import threading
import time
from pathlib import Path

from .clients import Absent, CallFailed, Client
from .system import TOOLS


class History:
    def __init__(self, path: Path):
        self.length = 0
        self._path = path
        self._clients: dict[Client, int] = {}
        self._lock = threading.Lock()
        path.write_text("")

    def call(
        self, client: Client, operation: str, directory: str, name: str = "", new_name: str = ""
    ) -> bool:
        """Makes a call and records it. Returns false if `name` is absent, and raises on failure."""
        method = client.touch if operation == "create" else getattr(client, operation)
        paths = [f"{directory}/{it}" for it in (name, new_name) if it] or [directory]
        entry = {"directory": directory, "operation": operation, "name": name, "new_name": new_name}
        start = time.monotonic_ns()
        try:
            listing = sorted(method(*paths) or [])
        except Absent:
            self._record(client, start, **entry, outcome="absent")
            return False
        except CallFailed:
            self._record(client, start, **entry, outcome="unknown")
            raise
        self._record(client, start, **entry, outcome="ok", listing=listing)
        return True

    def violations(self) -> list[str]:
        """Checks the history, which must end with a listing of every directory."""
        done = subprocess.run([TOOLS / "checker", self._path], capture_output=True, text=True)
        if done.returncode == 0:
            return []
        return done.stdout.splitlines() or [f"the history checker failed: {done.stderr}"]

    def _record(self, client: Client, start: int, **entry) -> None:
        end = time.monotonic_ns()
        with self._lock, open(self._path, "a") as file:
            number = self._clients.setdefault(client, len(self._clients))
            print(json.dumps({"client": number, "start": start, "end": end, **entry}), file=file)
            self.length += 1
