"""A MongoDB on this machine, to measure against: a replica set of three members, or shards of such sets and a router.

A write waits for the journals of a majority. All other settings are MongoDB's defaults, except that the servers collect
no diagnostics, which would take CPU time from every side. A debug build is refused.
"""

import argparse
import importlib.util
import os
import signal
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from bench.harness.demo import await_true, pause

from flaredb.local.ports import HOST, PortPicker
from flaredb.local.processes import Child, Processes

PROGRAMS = ("mongod", "mongos")
MEMBERS = 3
STEP_SECONDS_MAX = 120


def mongo_directory(text: str) -> Path:
    """The type of the option ``--mongodb``."""
    if not all(os.access(Path(text, name), os.X_OK) for name in PROGRAMS):
        raise argparse.ArgumentTypeError(f"{text} does not hold {' and '.join(PROGRAMS)}")
    if importlib.util.find_spec("pymongo") is None:
        raise argparse.ArgumentTypeError("pymongo is missing: pip install --no-deps -r requirements/bench.txt")
    return Path(text).resolve()


def mongo_client(url: str, **options: Any) -> Any:
    """A client with majority writes, and otherwise the defaults: it reads from the primary, and retries a call once."""
    import pymongo

    return pymongo.MongoClient(url, w="majority", journal=True, **options)


class MongoCluster:
    """Serves at ``url`` until ``stack`` ends. Servers go by their addresses. Errors: SystemExit."""

    def __init__(self, stack: ExitStack, programs: Path, shards: int = 0, data_dir: str | None = None) -> None:
        """``shards``: 0 for a plain replica set. Shards are named ``shard-1`` and so on, and are not balanced."""
        self._stack, self._programs, self._ports = stack, programs, PortPicker()
        self._home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=data_dir)))
        self._processes = stack.enter_context(Processes(self._home))
        self._admins: dict[str, Any] = {}
        self._sets: dict[str, list[str]] = {}
        self.servers: dict[str, Child] = self._processes.children
        if shards:
            address = self._start("mongos", f"--configdb=config/{self._start_set('config', 1, '--configsvr')}")
            self.url, router = f"mongodb://{address}", self._admins[address]
            self._await(lambda: router.command("balancerStop"), "the router serves")
            for name in (f"shard-{number}" for number in range(1, shards + 1)):
                router.command("addShard", f"{name}/{self._start_set(name, MEMBERS, '--shardsvr')}")
        else:
            self.url = f"mongodb://{self._start_set('bench', MEMBERS)}/?replicaSet=bench"

    def primary(self, name: str) -> str:
        """The primary of a replica set, once both secondaries have all its writes."""
        roles: dict[str, Any] = {}

        def is_settled() -> bool:
            roles.update({address: self._admins[address].command("hello") for address in self._sets[name]})
            primaries = [role for role in roles.values() if role["isWritablePrimary"]]
            others = [role for role in roles.values() if role["secondary"]]
            if len(primaries) != 1 or len(others) != len(roles) - 1:
                return False
            return all(role["lastWrite"]["opTime"] == primaries[0]["lastWrite"]["opTime"] for role in others)

        self._await(is_settled, f"{name} has a primary, and its secondaries have caught up")
        return next(address for address, role in roles.items() if role["isWritablePrimary"])

    def configure(self, name: str, **settings: int) -> None:
        """Change settings of a replica set, such as ``electionTimeoutMillis``."""
        admin = self._admins[self.primary(name)]
        config = admin.command("replSetGetConfig")["config"]
        old_timeout_s = config["settings"]["electionTimeoutMillis"] / 1000
        config["settings"] |= settings
        admin.command("replSetReconfig", config | {"version": config["version"] + 1})
        pause(old_timeout_s * 1.2)  # a running election timer keeps its old length, with up to 15% of jitter

    def _start_set(self, name: str, size: int, *options: str) -> str:
        """Returns the addresses, with commas between."""
        members = self._sets[name] = [self._start("mongod", f"--replSet={name}", *options) for _ in range(size)]
        self._await(lambda: all(self._admins[each].command("ping") for each in members), f"{name} has started")
        first, hosts = self._admins[members[0]], [{"_id": at, "host": each} for at, each in enumerate(members)]
        build = first.command("buildInfo")
        if build["debug"]:
            raise SystemExit(f"MongoDB {build['version']} in {self._programs} is a debug build, which is much slower")
        self.version: str = build["version"]
        first.command("replSetInitiate", {"_id": name, "members": hosts})
        self._await(lambda: first.command("replSetStepUp"), f"{name} elects a primary")  # by itself only after 10 s
        self.primary(name)
        return ",".join(members)

    def _start(self, program: str, *options: str) -> str:
        port = self._ports.pick()
        address = f"{HOST}:{port}"
        argv = [str(self._programs / program), f"--bind_ip={HOST}", f"--port={port}", "--nounixsocket", *options]
        argv += ["--setParameter", "diagnosticDataCollectionEnabled=false"]
        if program == "mongod":
            (self._home / str(port)).mkdir()
            argv.append(f"--dbpath={self._home / str(port)}")
        self._processes.add(address, argv, at_once=signal.SIGKILL).start()
        client = mongo_client(f"mongodb://{address}", directConnection=True, serverSelectionTimeoutMS=2000)
        self._admins[address] = self._stack.enter_context(client).admin
        return address

    def _await(self, condition: Callable[[], Any], what: str) -> None:
        """A server that refuses or does not respond is asked again, unless one has ended."""
        from pymongo.errors import PyMongoError

        def is_true() -> bool:
            for server in self.servers.values():
                if not server.is_running():
                    raise SystemExit(server.describe_end())
            try:
                return bool(condition())
            except PyMongoError:
                return False

        await_true(is_true, STEP_SECONDS_MAX, what)
