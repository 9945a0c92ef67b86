"""What TLS costs: ``python -m bench tls [--rounds 5] [--seconds 3]``.

Two clusters of three stores, one of them with TLS, take the same loads in turns by `flaredb bench`. Told are medians
and the median of the rounds' ratios; then a store's memory for each idle connection.
"""

from __future__ import annotations

import argparse
import json
import socket
import subprocess
import sys
from contextlib import ExitStack
from functools import partial

from bench.harness.flare_cluster import FlareCluster
from bench.harness.machine import rss_bytes
from bench.harness.reporting import Table, in_turns, median_ratio, middle

from flaredb.model.address import Address

LOADS = (("put", 256), ("get", 256), ("put", 1), ("get", 1))
HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
"""How a connection of HTTP/2 begins: the client's preface and its settings."""


def load(url: str, op: str, in_flight: int, seconds: float) -> dict[str, float]:
    """Calls per second, and the median time of one in milliseconds."""
    command = [sys.executable, "-m", "flaredb", "bench", op, "--pd", url, "--output", "json"]
    command += ["--concurrency", str(in_flight), "--seconds", str(seconds), "--warm-up", "1"]
    calls = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["calls"][op]
    return {figure: calls[figure] for figure in ("per_s", "p50_ms")}


def connection_bytes(cluster: FlareCluster, count: int) -> float:
    """What the first store's memory grows by for each of so many idle connections."""
    store, context = cluster.stores[0], cluster.local.tls.client_context()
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
    with FlareCluster(has_tls=False) as plain, FlareCluster(has_tls=True) as secure:
        sides = plain, secure
        table = Table(
            "load:<18", "plain /s:>10,.0f", "TLS /s:>10,.0f", "ratio:>7.2f", "plain ms:>10.2f", "TLS ms:>10.2f"
        )
        table.print_head()
        for op, in_flight in LOADS:
            measure = partial(load, op=op, in_flight=in_flight, seconds=options.seconds)
            off, on = in_turns((plain.url, secure.url), options.rounds, measure).values()
            rates, times = ([middle(side, figure) for side in (off, on)] for figure in ("per_s", "p50_ms"))
            table.print_row(f"{op}, {in_flight} in flight", *rates, median_ratio(on, off, "per_s"), *times)
        kib = [connection_bytes(side, options.connections) / 1024 for side in sides]
        print(f"memory of a store for each idle connection: plain {kib[0]:.0f} KiB, TLS {kib[1]:.0f} KiB")
