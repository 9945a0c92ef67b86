"""The figure ``race`` of ``python -m bench moves``: one writer's calls during a move and after kills of the leader.

Each side runs alone, with default settings, six data servers and no balancing of its own. The writer overwrites random
rows, and a call lasts until one of its attempts is acknowledged. At the end, its rows are read and all are counted.
"""

import random
import signal
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path
from threading import Thread

from bench.harness.demo import await_true, pause
from bench.harness.etcd_cluster import EtcdCluster
from bench.harness.mongo_cluster import MongoCluster, mongo_client
from bench.harness.move_rig import BATCH_BYTES, SETTLE_SECONDS_MAX, MoveRig
from bench.regions.moves_etcd import etcd_recovery_s

import flaredb
from flaredb.errors import FlareDBError
from flaredb.local.probe import applied_index
from flaredb.local.processes import Child
from flaredb.model.limits import MIB

ELECTION_MS, HEARTBEAT_MS = 800, 160
"""FlareDB's defaults, which MongoDB gets for its second series of kills."""

WRITER_PAUSE_SECONDS = 0.02
CALM_SECONDS = 2.0
Rows = dict[str, bytes]


class FlareSide:
    """PD and six stores, three of which hold the only region."""

    name, processes = "FlareDB", 7
    failure: type[Exception] = FlareDBError

    def __init__(self, stack: ExitStack, data_dir: str | None) -> None:
        rig = MoveRig(6, (), data_dir, stores_config={}, schedule={"halt-scheduling": True}, has_defaults=True)
        self._rig = stack.enter_context(rig)
        self._db = stack.enter_context(flaredb.open(rig.url, timeout=SETTLE_SECONDS_MAX))

    def load(self, rows: Rows) -> None:
        self._db.put_many({key.encode(): value for key, value in rows.items()})

    def put(self, key: str, value: bytes) -> None:
        self._db.put(key.encode(), value)

    def holds(self, rows: Rows, count: int) -> bool:
        return self._db.get_many(map(str.encode, rows)) == list(rows.values()) and self._db.count() == count

    def move(self) -> None:
        """One replica after the other, until the last is installed."""
        rig = self._rig
        (region,) = rig.regions()
        targets = {store.store_id for store in rig.stores} - set(rig.replicas(region))
        for source, target in zip(rig.replicas(region), targets, strict=True):
            rig.order("transfer-peer", region.id, from_store_id=source, to_store_id=target)
            await_true(lambda: not rig.pd.get("/operators") and rig.are_whole(), SETTLE_SECONDS_MAX, "the move")
        if set(rig.replicas(rig.regions()[0])) != targets:
            raise SystemExit(f"the move has failed: {rig.operators()}")

    def leader(self) -> Child:
        """The leader's process, once both followers have all its writes."""
        rig = self._rig
        (region,) = rig.regions()
        stores = [rig.local.store_of(store_id) for store_id in rig.replicas(region)]
        for store in stores:
            rig.local.learn_store(store)
        await_true(
            lambda: len({applied_index(store.ports.status_address, region.id) for store in stores}) == 1,
            SETTLE_SECONDS_MAX,
            "the followers have caught up",
        )
        return rig.local.store_of(rig.regions()[0].leader_store_id).child


class MongoSide:
    """A router, a configuration server and two shards, one of which holds the only range."""

    processes = 8

    def __init__(self, stack: ExitStack, programs: Path, data_dir: str | None) -> None:
        from pymongo.errors import PyMongoError

        self.cluster = MongoCluster(stack, programs, 2, data_dir)
        self.name = f"MongoDB {self.cluster.version}"
        self.failure: type[Exception] = PyMongoError
        client = stack.enter_context(mongo_client(self.cluster.url))
        self._admin, self._rows = client.admin, client.bench.rows
        self._admin.command("enableSharding", "bench", primaryShard="shard-1")
        self._admin.command("shardCollection", "bench.rows", key={"_id": 1})
        client.config.settings.update_one({"_id": "chunksize"}, {"$set": {"value": 1024}}, upsert=True)  # MiB

    def load(self, rows: Rows) -> None:
        self._rows.insert_many({"_id": key, "value": value} for key, value in rows.items())

    def put(self, key: str, value: bytes) -> None:
        self._rows.replace_one({"_id": key}, {"value": value})

    def holds(self, rows: Rows, count: int) -> bool:
        found = {row["_id"]: row["value"] for row in self._rows.find({"_id": {"$in": list(rows)}})}
        return found == rows and bool(self._rows.count_documents({}) == count)

    def move(self) -> None:
        """Until a majority of the other shard has the range. The old copies are deleted later."""
        from bson import MaxKey, MinKey

        self._admin.command("moveRange", "bench.rows", toShard="shard-2", min={"_id": MinKey()}, max={"_id": MaxKey()})

    def leader(self) -> Child:
        """The primary's process, once both secondaries have all its writes."""
        return self.cluster.servers[self.cluster.primary("shard-2")]


class Writer:
    """Fills a side with values that cannot be compressed, and then overwrites them during each step."""

    def __init__(self, side: FlareSide | MongoSide, mib: int, value_bytes: int) -> None:
        self._side, self._value_bytes, self._chance = side, value_bytes, random.Random(1)
        self._keys = [f"row-{number:09d}" for number in range(mib * MIB // value_bytes)]
        self._written: Rows = {}
        batch = max(BATCH_BYTES // value_bytes, 1)
        for first in range(0, len(self._keys), batch):
            side.load({key: self._chance.randbytes(value_bytes) for key in self._keys[first : first + batch]})

    def during(self, step: Callable[[], None]) -> tuple[float, list[float]]:
        """Returns the seconds of the step, and of each call. A thread runs the step, and must not delay Ctrl-C."""
        took_s: Future[float] = Future()

        def run() -> None:
            began_s = time.monotonic()
            try:
                step()
                took_s.set_result(time.monotonic() - began_s)
            except BaseException as error:
                took_s.set_exception(error)

        Thread(target=run, daemon=True).start()
        calls_s = [self._call()]
        while not took_s.done():
            pause(WRITER_PAUSE_SECONDS)
            calls_s.append(self._call())
        return took_s.result(), calls_s

    def across_kill(self) -> float:
        """Kill the leader, and start it again once a write has succeeded. Returns the seconds of the longest call."""
        self._side.leader()
        self.during(lambda: pause(CALM_SECONDS))
        leader = self._side.leader()

        def kill() -> None:
            pause(self._chance.uniform(0.2, 0.4))  # at no fixed distance from a heartbeat
            leader.kill()
            pause(0.2)

        longest_s = max(self.during(kill)[1])
        leader.start()
        return longest_s

    def check(self) -> None:
        """Errors: SystemExit if a row or an acknowledged write is lost."""
        if not self._side.holds(self._written, len(self._keys)):
            raise SystemExit(f"{self._side.name} has lost a row or a write")
        print(f"  all {len(self._keys):,} rows are there, with the last values of the {len(self._written):,} written")

    def _call(self) -> float:
        key, value = self._chance.choice(self._keys), self._chance.randbytes(self._value_bytes)
        began_s = time.monotonic()
        while True:
            try:
                self._side.put(key, value)
                self._written[key] = value
                return time.monotonic() - began_s
            except self._side.failure:
                if time.monotonic() - began_s > SETTLE_SECONDS_MAX:
                    raise
                pause(0.005)


def race(mib: int, value_bytes: int, kills: int, mongo: Path | None, etcd: str | None, data_dir: str | None) -> None:
    """Measure FlareDB, and then the peers whose programs are given."""
    with ExitStack() as outer:
        # The peers would outlive this process, so SIGTERM must unwind the stacks too.
        outer.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        with ExitStack() as stack:
            writer = _moved(FlareSide(stack, data_dir), mib, value_bytes)
            _print_kills(f"its default election timeout of {ELECTION_MS} ms", kills, writer.across_kill)
            writer.check()
        if mongo:
            with ExitStack() as stack:
                side = MongoSide(stack, mongo, data_dir)
                writer = _moved(side, mib, value_bytes)
                _print_kills("its default election timeout", kills, writer.across_kill)
                side.cluster.configure(
                    "shard-2", electionTimeoutMillis=ELECTION_MS, heartbeatIntervalMillis=HEARTBEAT_MS
                )
                _print_kills("FlareDB's election timeout", kills, writer.across_kill)
                writer.check()
        if etcd:
            directory = outer.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=data_dir))
            cluster = outer.enter_context(EtcdCluster(Path(directory), etcd))
            print(f"etcd {cluster.version.split()[-1]}, {len(cluster.members)} processes, without rows or a move:")
            _print_kills("its default election timeout", kills, lambda: etcd_recovery_s(cluster))


def _moved(side: FlareSide | MongoSide, mib: int, value_bytes: int) -> Writer:
    print(f"{side.name}, {side.processes} processes, {mib} MiB in rows of {value_bytes} bytes:", flush=True)
    writer = Writer(side, mib, value_bytes)
    writer.during(lambda: pause(CALM_SECONDS))
    for what, step in (("no move", lambda: pause(CALM_SECONDS)), ("a move of three replicas", side.move)):
        took_s, calls_s = writer.during(step)
        median_ms, longest_ms = statistics.median(calls_s) * 1000, max(calls_s) * 1000
        print(f"  {what}: {took_s:.1f} s; median call {median_ms:.1f} ms, longest {longest_ms:,.0f} ms", flush=True)
    return writer


def _print_kills(setting: str, kills: int, measure: Callable[[], float]) -> None:
    found_s = [measure() for _ in range(kills)]
    each = ", ".join(f"{seconds:.2f}" for seconds in found_s)
    print(
        f"  longest call after a kill, with {setting}: median {statistics.median(found_s):.2f} s of {each}", flush=True
    )
