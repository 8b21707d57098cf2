"""Prints a host's state as JSON, and changes nothing. Must run on Python 3.6, as in RHEL 8.

The argument is the result of `hadal_host`, in Base64 because Ansible would expand any `$NAME`.
"""

import base64
import glob
import grp
import hashlib
import json
import os
import pwd
import re
import shutil
import socket
import subprocess
import sys
import time

BINARY = "/usr/bin/hadal"
CONFIG = "/etc/hadal/hadal.toml"
TLS = "/etc/hadal/tls/"
S3 = "/etc/hadal/s3/"
DROP_IN = "/etc/systemd/system/hadal-datanode@.service.d/ansible.conf"
#: A file that shows that a node has used its directory.
MARKERS = {"namenode": "VERSION", "journalnode": "promises", "datanode": "current/VERSION"}


def run(*command, check=True):
    result = subprocess.run(command, stdout=subprocess.PIPE, universal_newlines=True)
    if check and result.returncode:
        sys.exit(f"`{' '.join(command)}` failed. Fix this on the host first.")
    return result.stdout


def read(path, mode="r"):
    if not os.path.exists(path):
        return None
    with open(path, mode) as file:
        return file.read()


def getconf(*options):
    return json.loads(run(BINARY, "--config", CONFIG, "--json", "getconf", *options))


def show(unit):
    return dict(line.partition("=")[::2] for line in run("systemctl", "show", unit).splitlines())


def split(address):
    host, port = address.rsplit(":", 1)
    return host.strip("[]"), port


def configuration():
    """Returns the configuration on disk, or None if it describes no cluster."""
    if not (os.path.exists(BINARY) and os.path.exists(CONFIG)):
        return None
    rows = getconf()
    values = {row["key"]: row["value"] for row in rows}
    if values["cluster.namenodes"] == "[]":
        return None
    members, http = {}, {"datanode": values["datanode.http"]}
    for table in re.findall(r"{.*?}", values["cluster.namenodes"] + values["cluster.journalnodes"]):
        member = dict(re.findall(r'(\w+) = "(.*?)"', table))
        members[member["id"]] = member["address"]
        http[member["id"]] = member.get("http")
    listen = values["hadoop.listen"]
    listen = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(listen, listen)
    scheme = "https" if values["security.https"] == "true" else "http"
    origin = f"{scheme}://[{listen}]" if ":" in listen else f"{scheme}://{listen}"
    return {
        "nameservice": values["cluster.nameservice"],
        "is_federated": values["cluster.nameservices"] != "[]",
        "is_managed": read(CONFIG).startswith("# Managed by Ansible"),
        "explicit": [row["key"] for row in rows if row["origin"] == CONFIG],
        "members": members,
        "urls": {key: f"{origin}:{split(it)[1]}/readyz" for key, it in http.items() if it},
        "directories": {
            "namenode": [values["namenode.dir"]],
            "journalnode": [values["journalnode.dir"]],
            "datanode": re.findall(r'"(?:\[\w+\])?(.*?)"', values["datanode.dirs"]),
        },
    }


def unit_state(name, node, binary, inputs):
    unit = show(name)
    # Pending restarts are derived from the process, so an interrupted run cannot lose one.
    try:
        has_old_binary = not os.path.samefile(f"/proc/{unit['MainPID']}/exe", binary)
    except (FileNotFoundError, ProcessLookupError):
        has_old_binary = False
    age = time.monotonic() - int(unit["ExecMainStartTimestampMonotonic"]) / 1e6
    inputs = filter(os.path.exists, inputs)
    return {
        "id": node,
        "is_active": unit["ActiveState"] == "active",
        "is_enabled": unit.get("UnitFileState") == "enabled",
        "is_masked": unit["LoadState"] == "masked",
        "has_old_binary": has_old_binary,
        "has_old_config": any(time.time() - os.stat(it).st_ctime < age for it in inputs),
    }


def gateways():
    """Returns the S3 gateways that the role has configured, by ID."""
    found = {}
    for path in glob.glob(S3 + "*.toml"):
        name = path[len(S3) : -len(".toml")]
        if read(path).startswith("# Managed by Ansible"):
            found[name] = unit_state(f"hadal-s3@{name}", name, BINARY + "-s3", [path])
    return found


def units():
    """Returns the nodes that are enabled, masked or running, by unit name."""
    names = glob.glob("/etc/systemd/system/**/hadal-*.service", recursive=True)
    names.append(run("systemctl", "list-units", "--full", "--state=active,activating", "hadal-*"))
    found = {}
    for role, node in set(re.findall(r"hadal-(\w+node)@(\S+)\.service", " ".join(names))):
        name = f"hadal-{role}@{node}"
        found[name] = unit_state(name, node, BINARY, [CONFIG, DROP_IN, f"/etc/hadal/{node}.env"])
    return found


def is_installed():
    """Returns whether an installation of the package ran to completion."""
    if shutil.which("dpkg-query"):
        status = run("dpkg-query", "-Wf", "${db:Status-Status}", "hadal", check=False)
        if status:
            return status == "installed"
    return bool(shutil.which("rpm")) and run("rpm", "-q", "hadal", check=False).startswith("hadal-")


def needs_creation(path, user):
    """A directory with contents keeps its owner, in case it belongs to another program."""
    if not os.path.isdir(path):
        return True
    try:
        is_empty = set(os.listdir(path)) <= {"lost+found"}
    except OSError:
        # The doctor reports a failed disk.
        return False
    owners = [it.pw_uid for it in pwd.getpwall() if it.pw_name == user]
    return is_empty and os.stat(path).st_uid not in owners


def is_local(name):
    for family, kind, _, _, address in socket.getaddrinfo(name, 0, type=socket.SOCK_DGRAM):
        try:
            with socket.socket(family, kind) as probe:
                probe.bind(address)
            return True
        except OSError:
            continue
    return False


def obstacles(wanted):
    """Yields the reasons why this host cannot run the nodes that the inventory gives it."""
    settings = wanted["settings"]
    roles = {node["id"]: node["role"] for node in wanted["nodes"]}
    installer = "apt-get" if wanted["package"].endswith(".deb") else "rpm"
    if not shutil.which(installer):
        yield f"{wanted['package']} needs {installer}. Set hadal_package for this host."
    for member in settings["cluster.namenodes"] + settings["cluster.journalnodes"]:
        name, role = split(member["address"])[0], roles.get(member["id"])
        try:
            if not is_local(name) and role and f"{role}.bind_host" not in settings:
                yield (
                    f"{name} is not an address of this host. Correct hadal_address, or set "
                    f"{role}.bind_host if the host is behind a NAT."
                )
        except socket.gaierror:
            yield f"{name} does not resolve. Add it to DNS, or set hadal_address on that host."
    accounts = [(pwd.getpwnam, wanted["user"]), *((grp.getgrnam, it) for it in wanted["groups"])]
    for find, name in accounts if wanted["user"] else []:
        try:
            find(name)
        except KeyError:
            yield f"{name} in hadal_user or hadal_groups does not exist. Create it."
    has_keytab = wanted["copies_keytab"] or os.path.exists(wanted["keytab"])
    if settings.get("security.kerberos") and "namenode" in roles.values() and not has_keytab:
        yield f"A NameNode needs {wanted['keytab']}. Set hadal_keytab."


def inspect(wanted):
    config, binary = configuration(), read(BINARY, "rb")
    unit = show("hadal-datanode@any")
    user = wanted["user"] or unit.get("User") or "hadal"
    data = {}
    for role, marker in MARKERS.items():
        paths = config["directories"][role] if config else [f"/var/lib/hadal/{role}"]
        paths = set(map(os.path.normpath, paths + wanted["directories"].get(role, [])))
        data[role] = sorted(it for it in paths if os.path.exists(f"{it}/{marker}"))
    keys = [it[: -len("-key.pem")] for path in (TLS, S3) for it in glob.glob(path + "*-key.pem")]
    directories = sum(wanted["directories"].values(), [])
    # Only an import may create its directories, because a missing one may be an unmounted disk.
    imported = wanted["imported_directories"]
    directories = [it for it in directories if it not in imported]
    return {
        "machine": socket.gethostname() + read("/proc/sys/kernel/random/boot_id"),
        "names": [socket.gethostname(), socket.getfqdn()],
        "obstacles": list(obstacles(wanted)),
        "user": user,
        "has_drop_in": read(DROP_IN) == wanted["drop_in"] and unit.get("User") == user,
        "is_installed": is_installed(),
        "checksum": binary and hashlib.sha256(binary).hexdigest(),
        "version": binary and run(BINARY, "-V").split()[1],
        "config": config,
        "is_configured": read(CONFIG, "rb") == wanted["toml"].encode(),
        "units": units(),
        "gateways": gateways(),
        "data": data,
        "was_formatted": os.path.exists("/etc/hadal/formatted"),
        "missing_directories": [it for it in directories if needs_creation(it, user)],
        "trust": {name: read(TLS + name) for name in ("ca.pem", "crl.pem")},
        "certificates": sorted(os.path.basename(it) for it in keys if os.path.exists(f"{it}.pem")),
    }


print(json.dumps(inspect(json.loads(base64.b64decode(sys.argv[1])))))
