"""What the synchronous client adds to a get, beside one blocking socket: ``python -m bench sync_call``.

The socket has no routing, retries or deadlines: it is a bound, not a client. Rounds are interleaved.
"""

from __future__ import annotations

import argparse
import socket
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from bench.harness.flare_cluster import FlareCluster
from bench.harness.reporting import Table, in_turns

import flaredb
from flaredb.model.address import Address
from flaredb.rpc.connection import GREETING
from flaredb.rpc.heads import request_head
from flaredb.wire import http2
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.services import TIKV_METHODS

VALUE = b"v" * 128


def bare_get(cluster: FlareCluster, stack: ExitStack) -> Callable[[], bytes | None]:
    """A get as a unary call of hand-made frames, to the leader of the only region."""
    (view,) = cluster.probe.regions()
    address = cluster.probe.store_address(view.leader.store_id)
    context = pb.Context(region_id=view.id, region_epoch=view.meta.region_epoch, peer=view.leader)
    link = stack.enter_context(socket.create_connection(Address.parse(address)))
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    link.sendall(GREETING + http2.SETTINGS_ACK)
    reader = stack.enter_context(link.makefile("rb"))
    head, ids = request_head(address, False, TIKV_METHODS["RawGet"].path, (), None), iter(range(1, 1 << 31, 2))

    def get() -> bytes:
        stream_id, request = next(ids), pb.RawGetRequest(context=context, key=b"k").SerializeToString()
        data = http2.frame(http2.DATA, http2.END_STREAM, stream_id, len(request).to_bytes(5) + request)
        link.sendall(http2.frame(http2.HEADERS, http2.END_HEADERS, stream_id, head) + data)
        response = b""
        while True:
            high, low, kind, flags, _ = http2.HEAD.unpack(reader.read(http2.HEAD_BYTES))
            body = reader.read(high << 8 | low)
            if kind == http2.DATA:
                response = body[http2.MESSAGE_HEAD_BYTES :]
            elif kind == http2.HEADERS and flags & http2.END_STREAM:
                return pb.RawGetResponse.FromString(response).value

    return get


def timed(get: Callable[[], bytes | None], count: int) -> list[float]:
    """Seconds of each of ``count`` gets."""
    took = []
    for _ in range(count):
        began = time.perf_counter()
        assert get() == VALUE
        took.append(time.perf_counter() - began)
    return took


def main(argv: list[str] | None = None) -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--gets", type=int, default=1_000, help="in a round")
    arguments = parser.parse_args(argv)
    with FlareCluster() as cluster, flaredb.connect(cluster.url) as db, ExitStack() as stack:
        db.put(b"k", VALUE)
        bare = bare_get(cluster, stack)
        pool = stack.enter_context(ThreadPoolExecutor(16))

        def in_threads(count: int) -> list[float]:
            parts = pool.map(lambda _: timed(lambda: db.get(b"k"), arguments.gets // count), range(count))
            return [seconds for part in parts for seconds in part]

        sides: dict[str, Callable[[], list[float]]] = {
            "blocking socket": lambda: timed(bare, arguments.gets),
            "flaredb.Client": lambda: timed(lambda: db.get(b"k"), arguments.gets),
            "2 threads": lambda: in_threads(2),
            "16 threads": lambda: in_threads(16),
        }

        def measure(name: str) -> tuple[float, float, float]:
            began, used = time.perf_counter(), time.process_time()
            took = sides[name]()
            return (time.perf_counter() - began) / len(took), (time.process_time() - used) / len(took), max(took)

        rounds = in_turns(sides, arguments.rounds, measure)
    table = Table(":<16", "us a get:>10.0f", "CPU us:>10.0f", "longest ms:>12.1f", "to the socket:>15")
    table.print_head()
    floor = statistics.median(wall for wall, _, _ in rounds["blocking socket"])
    for name, results in rounds.items():
        walls, cpus, longest = zip(*results, strict=True)
        wall, cpu = statistics.median(walls), statistics.median(cpus)
        table.print_row(name, wall * 1e6, cpu * 1e6, max(longest) * 1e3, f"{wall / floor:.2f} x")
