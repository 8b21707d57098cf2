"""Finds, stops, starts and administers HDFS's daemons on this host."""

import contextlib
import grp
import json
import os
import pwd
import re
import shlex
import shutil
from pathlib import Path

from ansible.module_utils.hadal_units import (
    RUNTIME,
    Failure,
    attempt,
    output,
    remove,
    run,
    show,
    wait_until,
    write,
)

STATE = Path("/var/lib/hadal-migration")
#: Which daemons were running, and which units were enabled, before the takeover.
BEFORE = STATE / "hdfs-daemons.json"
#: Exists while this host's NameNode is in a safe mode that the takeover asked for.
SAFE_MODE = STATE / "safe-mode"
#: The main class of each daemon, in the order in which they stop.
DAEMONS = {
    "zkfc": "DFSZKFailoverController",
    "secondarynamenode": "SecondaryNameNode",
    "namenode": "NameNode",
    "datanode": "(DataNode|SecureDataNodeStarter)",
    "journalnode": "JournalNode",
}


def processes():
    """Returns the /proc directories of each running daemon, however it was started."""
    found = {}
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            command = (path / "cmdline").read_text("latin-1")
            for daemon, name in DAEMONS.items():
                if re.search(rf"\0org\.apache\.hadoop\.hdfs\.[a-z.]+\.{name}\0", command):
                    # A daemon in a container belongs to some other cluster.
                    if os.readlink(path / "ns/pid") == os.readlink("/proc/self/ns/pid"):
                        found.setdefault(daemon, []).append(path)
    return found


def groups(uid):
    """Returns a user's primary group, and then any others that its daemons run with."""
    found = [pwd.getpwuid(uid).pw_gid]
    for path in sum(processes().values(), []):
        status = dict(it.split(":", 1) for it in (path / "status").read_text().splitlines())
        if int(status["Uid"].split()[1]) == uid:
            found += map(int, (status["Gid"] + status["Groups"]).split())
    return [grp.getgrgid(it).gr_name for it in dict.fromkeys(found)]


def foreign_ports():
    """Returns the TCP ports on which some other program than HDFS is listening."""
    own, ports = set(), set()
    for path in sum(processes().values(), []):
        for descriptor in path.glob("fd/*"):
            with contextlib.suppress(FileNotFoundError):
                own.add(os.readlink(descriptor))
    for table in Path("/proc/net").glob("tcp*"):
        for row in map(str.split, table.read_text().splitlines()):
            if row[3] == "0A" and f"socket:[{row[9]}]" not in own:
                ports.add(int(row[1].split(":")[1], 16))
    return ports


def principal(keytab):
    names = re.findall(r"^ *\d+ (?!HTTP/|host/)(\S+)", run("klist", "-k", keytab), re.MULTILINE)
    if not names:
        raise Failure(f"{keytab} has no key for HDFS's superuser. Set hadal_hdfs_keytab.")
    return names[0]


class Control:
    """Stops and starts daemons in the way that `hadal_hdfs_control` selects."""

    def __init__(self, options):
        self.options, self.mode = options, options["hdfs_control"]
        self.timeout = int(options["hdfs_timeout"])

    def unit(self, daemon):
        return self.options["hdfs_unit"].replace("ROLE", daemon)

    def has_unit(self, daemon):
        return self.mode == "systemd" and show(self.unit(daemon), "LoadState") == "loaded"

    def problems(self, daemons):
        """Yields the reasons why these daemons could not be started, or the running ones stopped."""
        running = processes()
        for daemon in sorted({*daemons, *running}) if self.mode == "systemd" else []:
            unit = self.unit(daemon)
            is_stray = daemon in running and show(unit, "ActiveState") != "active"
            if is_stray or not self.has_unit(daemon):
                yield (
                    f"The unit {unit} does not control HDFS's {daemon}. Set hadal_hdfs_unit or "
                    "hadal_hdfs_control."
                )

    def run_command(self, verb, daemon):
        if self.mode == "commands":
            command = self.options[f"hdfs_{verb}"].replace("ROLE", daemon)
            run("sh", "-c", command, timeout=self.timeout)

    def stop(self, daemons):
        if not BEFORE.exists():
            disabled = [
                it
                for it in filter(self.has_unit, DAEMONS)
                if attempt("systemctl", "is-enabled", self.unit(it)).returncode
            ]
            write(BEFORE, json.dumps({"running": list(processes()), "disabled": disabled}))
        for daemon in daemons:
            if self.has_unit(daemon):
                run("systemctl", "disable", self.unit(daemon))
                run("systemctl", "stop", self.unit(daemon))
            elif daemon in processes():
                self.run_command("stop", daemon)
            wait_until(f"HDFS's {daemon} stops", lambda: daemon not in processes(), self.timeout)

    def before(self, key):
        return json.loads(BEFORE.read_text())[key] if BEFORE.exists() else []

    def start(self, daemons):
        for daemon in daemons:
            if self.mode == "systemd":
                if daemon not in self.before("disabled"):
                    run("systemctl", "enable", self.unit(daemon))
                run("systemctl", "start", self.unit(daemon))
            elif daemon not in processes():
                self.run_command("start", daemon)
            wait_until(f"HDFS's {daemon} starts", lambda: daemon in processes(), self.timeout)


class Client:
    """Runs `hdfs` as the superuser, with a private ticket cache."""

    def __init__(self, options, user, keytab=None):
        tickets = RUNTIME / "tickets"
        tickets.mkdir(0o700, exist_ok=True)
        shutil.chown(tickets, user)
        if keytab:
            # Root logs in, because the keytab may be closed to that user.
            new = RUNTIME / "ticket"
            run("kinit", "-c", f"FILE:{new}", "-kt", keytab, principal(keytab))
            shutil.chown(new, user)
            new.replace(tickets / "cache")
        self.timeout = int(options["hdfs_timeout"])
        self.prefix = ["runuser", "-u", user, "--", "env", f"KRB5CCNAME=FILE:{tickets}/cache"]
        self.prefix += [f"HADOOP_CONF_DIR={options['hdfs_conf_dir']}"]
        self.prefix += shlex.split(options["hdfs_command"])

    def attempt(self, *arguments):
        result = attempt(*self.prefix, *arguments, timeout=self.timeout)
        result.args = ["hdfs", *arguments]
        return result

    def run(self, *arguments):
        return output(self.attempt(*arguments))

    def dfsadmin(self, node, *arguments):
        """Addresses one NameNode, because another may be down."""
        return self.run("dfsadmin", "-fs", f"hdfs://{node['address']}", *arguments)

    def enter_safe_mode(self, node):
        if "is OFF" in self.dfsadmin(node, "-safemode", "get"):
            write(SAFE_MODE, "")
        self.dfsadmin(node, "-safemode", "enter")

    def leave_safe_mode(self, node):
        if SAFE_MODE.exists() and "namenode" in processes():
            self.dfsadmin(node, "-safemode", "leave")
        remove(SAFE_MODE)
