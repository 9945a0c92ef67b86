"""What TLS costs: ``python -m bench tls [--rounds 5] [--seconds 3]``.

Two clusters of three stores, one of them with TLS, take the same loads in turns by `flaredb bench`. Told are medians
and the median of the rounds' ratios; then a store's memory for each idle connection.
"""

from __future__ import annotations

import argparse
import json
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.harness.move_rig import rss_bytes

from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan
from flaredb.local.ports import PortPicker
from flaredb.local.processes import Processes
from flaredb.model.address import Address

LOADS = (("put", 256), ("get", 256), ("put", 1), ("get", 1))
STORES = 3
READY_S = 120.0
HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
"""How a connection of HTTP/2 begins: the client's preface and its settings."""


@contextmanager
def running_cluster(has_tls: bool) -> Iterator[LocalCluster]:
    """Three stores and PD, until the block ends."""
    with tempfile.TemporaryDirectory() as name, Processes(Path(name)) as processes:
        cluster = LocalCluster(Path(name), private_plan(STORES, (), PortPicker()), processes, has_tls=has_tls)
        cluster.start()
        cluster.wait_serving(READY_S)
        yield cluster


def load(url: str, op: str, in_flight: int, seconds: float) -> tuple[float, float]:
    """Calls per second, and the median time of one in milliseconds."""
    command = [sys.executable, "-m", "flaredb", "bench", op, "--pd", url, "--output", "json"]
    command += ["--concurrency", str(in_flight), "--seconds", str(seconds), "--warm-up", "1"]
    calls = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["calls"][op]
    return calls["per_s"], calls["p50_ms"]


def connection_bytes(cluster: LocalCluster, count: int) -> float:
    """What the first store's memory grows by for each of so many idle connections."""
    store, context = cluster.stores[0], cluster.tls.client_context()
    before_bytes = rss_bytes(store.child.pid)
    with ExitStack() as stack:
        for _ in range(count):
            connection = stack.enter_context(socket.create_connection(Address.parse(store.ports.address)))
            if context is not None:
                connection = stack.enter_context(context.wrap_socket(connection, server_hostname="127.0.0.1"))
            connection.sendall(HELLO)
            connection.recv(1024)
        return (rss_bytes(store.child.pid) - before_bytes) / count


def main(argv: list[str] | None = None) -> None:
    """Print a line for each load, and one for memory."""
    parser = argparse.ArgumentParser(prog="python -m bench tls", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3.0)
    parser.add_argument("--connections", type=int, default=500)
    options = parser.parse_args(argv)
    with running_cluster(has_tls=False) as plain, running_cluster(has_tls=True) as secure:
        sides = plain, secure
        rounds: dict[tuple[str, int], list[list[tuple[float, float]]]] = {each: [] for each in LOADS}
        for _ in range(options.rounds):
            for op, in_flight in LOADS:
                rounds[op, in_flight].append([load(side.url, op, in_flight, options.seconds) for side in sides])
        print(f"{'load':18}{'plain /s':>10}{'TLS /s':>10}{'ratio':>7}{'plain ms':>10}{'TLS ms':>10}")
        for (op, in_flight), pairs in rounds.items():
            rates, times = (
                [statistics.median(pair[side][figure] for pair in pairs) for side in (0, 1)] for figure in (0, 1)
            )
            ratio = statistics.median(secure[0] / plain[0] for plain, secure in pairs)
            name = f"{op}, {in_flight} in flight"
            print(f"{name:18}{rates[0]:10,.0f}{rates[1]:10,.0f}{ratio:7.2f}{times[0]:10.2f}{times[1]:10.2f}")
        kib = [connection_bytes(side, options.connections) / 1024 for side in sides]
        print(f"memory of a store for each idle connection: plain {kib[0]:.0f} KiB, TLS {kib[1]:.0f} KiB")
