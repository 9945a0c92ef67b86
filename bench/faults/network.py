"""Round trips and transfer times over slow links, beside etcd and plain TCP, as Markdown tables. Needs root.

bench/README.md describes the parts and the columns.
"""

import argparse
import asyncio
import os
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import cache, partial
from itertools import permutations
from pathlib import Path
from random import Random
from statistics import median

import grpc
from bench.faults.network_clusters import (
    FOLLOWER,
    LEADER,
    SECOND_REGION,
    SPARE,
    WAIT_S,
    Cluster,
    Etcd,
    Flare,
    await_answer,
)
from bench.faults.network_links import CLIENT, HOSTS, SERVERS, Network, Shape, ip
from bench.harness.etcd_cluster import etcd_binary
from bench.harness.reporting import print_markdown

import flaredb.aio
from flaredb.errors import FlareDBError
from flaredb.local.processes import Processes
from flaredb.model.limits import KIB, MIB

ROW_BYTES, BATCH_ROWS = 8 * KIB, 32
BETWEEN_FOLLOWERS = tuple(permutations(set(SERVERS) - {LEADER}, 2))
TRIES = 3
PAUSE_S = 0.05
FAILURES = (FlareDBError, grpc.RpcError, TimeoutError)

Call = Callable[[], Awaitable[object]]
Row = dict[str, str]


async def timed(call: Call, failures: list[Exception] | None = None) -> float:
    """The seconds that a call takes. Its failure is raised, unless there is a list for it."""
    began_s = time.monotonic()
    try:
        await call()
    except FAILURES as error:
        if failures is None:
            raise
        failures.append(error)
    return time.monotonic() - began_s


async def round_trips(cluster: Cluster, shape: Shape) -> dict[str, Row]:
    """By call: the time that the links add to it, in round trips."""
    await cluster.client.put_many({b"page/%02d" % number: bytes(100) for number in range(50)})
    calls: dict[str, Call] = {
        "put": partial(cluster.client.put, b"a", bytes(100)),
        "get": partial(cluster.client.get, b"a"),
        "scan of 50 rows": partial(cluster.scan, b"page/", b"page0"),
        "increment": partial(cluster.increment, b"counter"),
        "transaction in one region": partial(cluster.transact, b"a", b"b"),
        "transaction in two regions": partial(cluster.transact, b"a", SECOND_REGION + b"b"),
    }

    async def typical_s(call: Call, hosts: tuple[int, ...]) -> float:
        times_s = []
        with cluster.network.shaped(shape, hosts):
            for _ in range(TRIES):
                times_s.append(await timed(call))
                await asyncio.sleep(3 * shape.round_trip_ms / 1e3 if hosts else 0)  # a commit cleans up meanwhile
        return median(times_s)

    rows: dict[str, Row] = {name: {} for name in calls}
    for name, call in calls.items():
        own_s = await typical_s(call, ())
        for place, hosts in (("near", SERVERS), ("far", HOSTS)):
            added_ms = 1e3 * max(await typical_s(call, hosts) - own_s, 0)
            rows[name][f"{cluster.name}, {place}"] = f"{added_ms / shape.round_trip_ms:.1f}"
    return rows


class Transfers:
    """Each part prepares its data over links of unlimited rate, and returns the cells of its row."""

    def __init__(self, cluster: Cluster, shape: Shape, size_bytes: int) -> None:
        self._cluster, self._shape, self._size_bytes = cluster, shape, size_bytes
        self._client, self._network = cluster.client, cluster.network

    async def put(self) -> Row:
        """One value, from a client beside the leader."""
        value = os.urandom(self._size_bytes)
        row = await self._measure(partial(self._client.put, b"put", value), SERVERS, FOLLOWER)
        return row | _compared([await self._client.get(b"put")], [value])

    async def get(self) -> Row:
        """One value, to a distant client."""
        value, found = os.urandom(self._size_bytes), []

        async def read() -> None:
            found.append(await self._client.get(b"get"))

        await self._client.put(b"get", value)
        return await self._measure(read, HOSTS, CLIENT) | _compared(found, [value])

    async def scan(self) -> Row:
        """Many rows, to a distant client."""
        rows, found = await self._load(b"scan/"), []

        async def read() -> None:
            found.extend(await self._cluster.scan(b"scan/", b"scan0"))

        return await self._measure(read, HOSTS, CLIENT) | _compared(found, list(rows.values()))

    async def catch_up(self) -> Row:
        """A follower was down while the rows were written. The time includes the start of its process."""
        self._cluster.replicas[FOLLOWER].kill()
        await self._load(b"missed/")

        async def restart() -> None:
            self._cluster.start_replica(FOLLOWER)
            await self._caught_up()

        return await self._measure(restart, SERVERS, FOLLOWER)

    async def move(self) -> Row:
        """A region splits, and both halves move to a new store, while a distant client overwrites their rows."""
        cluster, rng = self._cluster, Random(1)
        assert isinstance(cluster, Flare)
        rows = await self._load(b"move/")
        keys = list(rows)
        cluster.start_replica(SPARE)
        source, target = cluster.store_id(FOLLOWER), cluster.store_id(SPARE)

        def order(name: str, index: int, **fields: object) -> bool:
            cluster.pd.post("/operators", {"name": name, "region_id": cluster.regions()[index].id, **fields})
            return True

        def has_moved() -> bool:
            return all(target in half.store_ids and source not in half.store_ids for half in cluster.regions()[:2])

        def split_and_move() -> None:
            await_answer(partial(order, "split-region", 0, policy="scan"), "PD accepts the split")
            await_answer(lambda: len(cluster.regions()) == 3, "the split")
            for half in (0, 1):
                moving = partial(order, "transfer-peer", half, from_store_id=source, to_store_id=target)
                await_answer(moving, "PD accepts the move")
            await_answer(has_moved, "the moves", 12 * WAIT_S)

        async def overwrite() -> None:
            key = rng.choice(keys)
            rows[key] = rng.randbytes(100)
            await writer.put(key, rows[key])

        async with flaredb.aio.open(cluster.url) as writer:  # with the default timeout
            await overwrite()
            row = await self._measure(partial(asyncio.to_thread, split_and_move), HOSTS, SPARE, overwrite)
        for half in cluster.regions()[:2]:
            cluster.lead(half.id, SPARE)
        return row | _compared(await cluster.scan(b"move/", b"move0"), list(rows.values()))

    async def _load(self, prefix: bytes) -> dict[bytes, bytes]:
        rows = [(prefix + b"%08d" % number, os.urandom(ROW_BYTES)) for number in range(self._size_bytes // ROW_BYTES)]
        for first in range(0, len(rows), BATCH_ROWS):
            await self._client.put_many(dict(rows[first : first + BATCH_ROWS]))
        return dict(rows)

    async def _caught_up(self) -> None:
        """Raise TimeoutError if the follower stays behind, as etcd's can on a slow link."""
        index, shape = await asyncio.to_thread(self._cluster.applied, LEADER), self._shape
        is_predictable = shape.mbit and not shape.loss_percent
        due_s = time.monotonic() + (30 + 3 * self._size_bytes / (shape.mbit * 125_000) if is_predictable else WAIT_S)

        def has_ended() -> bool:
            return time.monotonic() > due_s or self._cluster.applied(FOLLOWER) >= index

        await asyncio.to_thread(await_answer, has_ended, "the follower's log", 12 * WAIT_S)
        if time.monotonic() > due_s:
            raise TimeoutError("a follower has not caught up")

    async def _measure(self, transfer: Call, hosts: tuple[int, ...], receiver: int, small: Call | None = None) -> Row:
        """Run the transfer beside small puts, by default to another region, with the links between ``hosts`` shaped."""
        cluster, small_s = self._cluster, []
        failures: list[Exception] = []
        small = small or partial(self._client.put, SECOND_REGION + b"small", b"1")
        from_leader = partial(self._network.carried_bytes, [(LEADER, receiver)])
        between_followers = partial(self._network.carried_bytes, BETWEEN_FOLLOWERS)
        await small()
        elections = cluster.elections()
        with self._network.shaped(self._shape, hosts):
            for _ in range(5):  # TCP learns the new round trip
                await timed(small, failures)
            before_bytes, before_between_bytes = from_leader(), between_followers()
            running = asyncio.create_task(timed(transfer, failures))
            while not running.done():
                small_s.append(await timed(small, failures))
                await asyncio.sleep(PAUSE_S)
            if receiver == FOLLOWER and not failures:  # the majority may not have included it
                await timed(self._caught_up, failures)
        for error in failures[:3]:
            print(f"{cluster.name}: {error!r}", file=sys.stderr)
        return {
            "seconds": f"{running.result():.1f}",
            "copies": f"{(from_leader() - before_bytes) / self._size_bytes:.2f}",
            "elections": str(cluster.elections() - elections),
            "small put, median s": f"{median(small_s):.2f}",
            "longest s": f"{max(small_s):.2f}",
            "failed calls": str(len(failures)),
            "wrong rows": "-",
            "between followers, MiB": f"{(between_followers() - before_between_bytes) / MIB:.1f}",
        }


def _compared(found: list[bytes], expected: list[bytes]) -> Row:
    right = sum(one == other for one, other in zip(found, expected, strict=False))
    return {"wrong rows": str(max(len(found), len(expected)) - right)}


TRANSFERS = {"put": Transfers.put, "get": Transfers.get, "scan": Transfers.scan, "catch-up": Transfers.catch_up}
USUAL_PARTS = ("calls", *TRANSFERS)
DELAYED_FROM_START = {"put": SERVERS, "get": HOSTS, "scan": HOSTS}
"""The parts that use open connections, and their hosts. TCP remembers its shortest round trip, and would take a delay
that begins later for congestion."""


async def run(network: Network, options: argparse.Namespace) -> None:
    """Measure each part on a new cluster of each system, and print the tables."""
    shape = Shape(options.mbit, options.round_trip_ms, options.loss_percent)
    plain_tcp_s = cache(partial(network.plain_tcp_s, shape))
    systems: list[Callable[..., Cluster]] = [Flare, Etcd] if etcd_binary() and not options.no_etcd else [Flare]
    plans = [(make, part) for part in USUAL_PARTS if part in options.parts for make in systems]
    if "move" in options.parts:
        plans.append((Flare, "move"))
    calls: dict[str, Row] = {}
    transfers: dict[str, list[Row]] = {}

    async def measure(cluster: Cluster, part: str) -> None:
        if part == "calls":
            for name, cells in (await round_trips(cluster, shape)).items():
                calls.setdefault(name, {"round trips": name}).update(cells)
            return
        mib = options.region_mib if part == "move" else options.mib
        cells = await TRANSFERS.get(part, Transfers.move)(Transfers(cluster, shape, int(mib * MIB)))
        tcp_s = await asyncio.to_thread(plain_tcp_s, int(mib * MIB))
        row = {"transfer": f"{part}, {mib:g} MiB", "system": cluster.name, "plain TCP, s": f"{tcp_s:.1f}"}
        transfers.setdefault(part, []).append(row | cells)

    for make, part in plans:
        with (
            tempfile.TemporaryDirectory() as scratch,
            Processes(Path(scratch), forks=False) as processes,
            network.shaped(Shape(round_trip_ms=shape.round_trip_ms), DELAYED_FROM_START.get(part, ())),
        ):
            cluster = make(network, Path(scratch), processes, options.tls, options.tick_ms)
            await cluster.start()
            try:
                await asyncio.to_thread(cluster.place_leaders)
                await measure(cluster, part)
            finally:
                await cluster.client.close()
                processes.kill_all()
    links = f"{shape.mbit:g} Mbit/s, round trips of {shape.round_trip_ms:g} ms, {shape.loss_percent:g}% loss"
    print(f"{links}, {options.congestion_control}, {'with' if options.tls else 'without'} TLS")
    for table in filter(None, (list(calls.values()), [row for rows in transfers.values() for row in rows])):
        print()
        print_markdown(table)


def main(argv: list[str] | None = None) -> None:
    """Read the options and run. The process is cut off from the machine's network from then on."""
    formatter = argparse.ArgumentDefaultsHelpFormatter
    parser = argparse.ArgumentParser(prog="python -m bench network", description=__doc__, formatter_class=formatter)
    parser.add_argument("--parts", nargs="+", choices=[*USUAL_PARTS, "move"], default=USUAL_PARTS, help="what to run")
    parser.add_argument("--mbit", type=float, default=20, help="of each link and direction; 0 is unlimited")
    parser.add_argument("--round-trip-ms", type=float, default=100, help="of each link")
    parser.add_argument("--loss-percent", type=float, default=0, help="of the packets in each direction")
    parser.add_argument("--congestion-control", default="cubic", help="TCP's algorithm")
    parser.add_argument("--tls", action="store_true")
    parser.add_argument("--mib", type=float, default=8, help="size of each transfer")
    parser.add_argument("--region-mib", type=float, default=100, help="size of the region that moves")
    parser.add_argument("--tick-ms", type=int, default=0, help="Raft's tick, for a busy machine; 0 leaves it as it is")
    parser.add_argument("--no-etcd", action="store_true")
    options = parser.parse_args(argv)
    if "calls" in options.parts and options.round_trip_ms <= 0:
        parser.error("the part calls needs a round trip above 0")
    os.environ["no_proxy"] = os.environ["NO_PROXY"] = ",".join(map(ip, HOSTS))
    asyncio.run(run(Network(options.congestion_control), options))
