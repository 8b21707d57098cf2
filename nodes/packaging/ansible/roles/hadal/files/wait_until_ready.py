"""Waits until nodes of this host are ready. Takes a timeout in seconds, and the nodes as JSON."""

import json
import ssl
import subprocess
import sys
import time
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

# The request stays on this host, and the certificate does not name the loopback address.
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))


def run(*command):
    return subprocess.check_output(command).decode(errors="replace")


def wait(node, deadline):
    """Returns why the node did not become ready, or None if it did."""
    while True:
        lines = run("systemctl", "show", "-p", "ActiveState,Job", node["unit"])
        unit = dict(line.split("=", 1) for line in lines.splitlines())
        reason = f"its unit is {unit['ActiveState']}"
        # While a restart is queued, the old process may still answer.
        is_settled = unit.get("Job", "") in ("", "0")
        if is_settled and unit["ActiveState"] in ("failed", "inactive"):
            return reason
        try:
            opener.open(node["url"], timeout=10).close()
            if is_settled:
                return None
        except HTTPError as error:
            reason = error.read(4096).decode(errors="replace").strip()
        except OSError as error:
            reason += f", and {node['url']} fails with {error}"
        if time.monotonic() > deadline:
            return reason
        time.sleep(1)


for each in json.loads(sys.argv[2]):
    failure = wait(each, time.monotonic() + int(sys.argv[1]))
    if failure is not None:
        log = run("journalctl", "--unit", each["unit"], "--lines=15", "--output=cat")
        sys.exit(f"{each['id']} is not ready: {failure}. Its log ends with:\n{log}")
