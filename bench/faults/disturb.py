"""What one client can ask of a store that is hard on others: ``python -m bench.faults.disturb WHAT PD``."""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable

from bench.harness.demo import pause
from bench.harness.routes import find_routes
from hpack import Encoder

import flaredb
from flaredb.server.grpc import frames
from flaredb.txn.clauses import WRITTEN_ROWS_MAX
from flaredb.wire.pb import kvrpcpb_pb2
from flaredb.wire.services import TIKV_METHODS

SMALL, LARGE, HUGE, QUEUE, LOADED = b"small/", b"large/", b"huge/", b"queue/", b"loaded/"
"""Prefixes of many small rows, of documents, of the largest values, of a queue's jobs, and of rows in large batches."""

HUGE_VALUE_BYTES = 5_000_000

LOADED_ROWS = 500_000
LOADED_AT_ONCE = 10_000

SECONDS = float(os.environ.get("FLAREDB_BENCH_SECONDS", "10"))
"""How long what has no end of its own goes on."""

DATABASE_KEYS = [SMALL + b"%06d" % number for number in range(20_000)]
DATABASE_READS: dict[str, Callable[[flaredb.Database], object]] = {
    "txn_scan": lambda db: list(db.scan(prefix=SMALL)),
    "txn_count": lambda db: db.count(prefix=SMALL),
    "txn_gets": lambda db: db.get_many(DATABASE_KEYS[::10]),
}

POLLERS = 8
UNREAD_SCANS = 100


def scan(client: flaredb.Client) -> None:
    """Every small row."""
    for _ in client.scan(prefix=SMALL):
        pass


def count(client: flaredb.Client) -> None:
    """The same by their keys."""
    client.count(prefix=SMALL)


def checksum(client: flaredb.Client) -> None:
    """The same on the store."""
    client.checksum(prefix=SMALL)


def documents(client: flaredb.Client) -> None:
    """All documents in one call, three times."""
    keys = list(client.scan(prefix=LARGE, keys_only=True))
    for _ in range(3):
        client.get_many(keys)


def huge(client: flaredb.Client) -> None:
    """Values near the largest that a store takes, one after the other."""
    for number in range(50):
        client.put(HUGE + b"%d" % (number % 5), os.urandom(HUGE_VALUE_BYTES))


def load(client: flaredb.Client) -> None:
    """Small rows in large batches, one after the other."""
    for _ in range(LOADED_ROWS // LOADED_AT_ONCE):
        client.put_many({LOADED + os.urandom(8): b"a small value" for _ in range(LOADED_AT_ONCE)})


def queue(client: flaredb.Client) -> None:
    """Workers poll the first job of a queue."""
    end = time.monotonic() + SECONDS

    def work() -> None:
        while time.monotonic() < end:
            next(client.scan(prefix=QUEUE, limit=1), None)

    threads = [threading.Thread(target=work) for _ in range(POLLERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def delete(client: flaredb.Client) -> None:
    """All small rows as a range; then they are counted, and written rows would be found."""
    client.delete_range(prefix=SMALL)
    client.count(prefix=SMALL)


def commits(pd_address: str) -> None:
    """The largest commits that take one phase. Every second one overwrites half the keys of the one before."""
    end = time.monotonic() + SECONDS
    with flaredb.open(pd_address, timeout=600) as db:
        while time.monotonic() < end:
            stem = LOADED + os.urandom(8)
            for keys in WRITTEN_ROWS_MAX, WRITTEN_ROWS_MAX // 2:
                db.put_many({b"%b%d" % (stem, number): b"a small value" for number in range(keys)})


def read_database(what: str, pd_address: str) -> None:
    """One of DATABASE_READS, again and again."""
    end = time.monotonic() + SECONDS
    with flaredb.open(pd_address, timeout=600) as db:
        while time.monotonic() < end:
            DATABASE_READS[what](db)


def read_nothing(pd_address: str) -> None:
    """Many scans at once on a connection whose answers nobody takes."""
    route = [route for route in find_routes(pd_address) if route.start_key <= SMALL + b"row-000001000"][-1]
    host, _, port = route.address.rpartition(":")
    request = kvrpcpb_pb2.RawScanRequest(context=route.context, start_key=route.start_key, limit=1 << 20)
    body = request.SerializeToString()
    message = b"\0" + len(body).to_bytes(4, "big") + body
    encoder = Encoder()
    head = [(":method", "POST"), (":scheme", "http"), (":path", TIKV_METHODS["RawScan"].path), (":authority", "store")]
    head += [("te", "trailers"), ("content-type", "application/grpc")]
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(frames.PREFACE + frames.settings({frames.INITIAL_WINDOW_SIZE: (1 << 31) - 1}))
        for stream in range(1, 2 * UNREAD_SCANS, 2):
            block = encoder.encode(head)
            connection.sendall(
                frames.frame(frames.HEADERS, frames.END_HEADERS, stream, block)
                + frames.frame(frames.DATA, frames.END_STREAM, stream, message)
            )
        pause(SECONDS)


CALLS: dict[str, Callable[[flaredb.Client], None]] = {
    function.__name__: function for function in (scan, count, checksum, documents, load, huge, queue, delete)
}


def main() -> None:
    """Do it once."""
    what, pd_address = sys.argv[1:]
    if what in DATABASE_READS:
        read_database(what, pd_address)
        return
    for function in (commits, read_nothing):
        if what == function.__name__:
            function(pd_address)
            return
    # By default our client puts 512 rows in a call; others put in whatever they are given.
    options = flaredb.ClientOptions(batch_keys_max=LOADED_AT_ONCE) if what == load.__name__ else None
    with flaredb.connect(pd_address, timeout=600, options=options) as client:
        CALLS[what](client)


if __name__ == "__main__":
    main()
