"""Checks that files really are converted to erasure coding, which readers cannot tell."""

import time

from .clients import HadalClient
from .cluster import RECOVERY_LIMIT
from .system import HarnessError

_REPLICATION = 3


def await_conversion(client: HadalClient, paths: list[str], limit: float = RECOVERY_LIMIT) -> None:
    """Waits for up to `limit` seconds until each file takes less space than its replicas did."""
    deadline = time.monotonic() + limit
    for path in paths:
        # A file that was written while the clock was ahead would not be cold for hours.
        client.reset_times(path)
    while paths := [it for it in paths if client.space_per_byte(it) >= _REPLICATION]:
        if time.monotonic() >= deadline:
            raise HarnessError(f"not converted within {limit} s: {', '.join(paths)}")
        time.sleep(1)
