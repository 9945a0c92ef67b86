"""A MemoryError on a call's way ends that call long before its deadline, and the client goes on working."""

import asyncio
import inspect
import secrets

import pytest

import flaredb
from flaredb import aio
from flaredb.client.txn import performer
from flaredb.rpc import connection, kv, kv_outcomes, sockets
from tests.patience import HANG_S

LARGE_BYTES = 10_000
SMALL, HUGE = 20_000, 2_000_000

PLACES = [
    ("put", SMALL, performer, "encode_txn_request"),
    ("put", SMALL, connection.Stream, "send"),
    ("put", HUGE, connection.Stream, "send"),
    ("put", SMALL, kv, "entry"),
    ("put", HUGE, sockets.SocketTransport, "_send"),
    ("get", HUGE, connection.Connection, "receive"),
    ("get", HUGE, kv, "read_frame"),
    ("get", SMALL, kv, "decoded"),
]


def limited(function):
    def call(*arguments, **named):
        if any(len(each if isinstance(each, bytes | bytearray) else repr(each)) > LARGE_BYTES for each in arguments):
            raise MemoryError
        return function(*arguments, **named)

    return call


async def done(result):
    return await asyncio.wait_for(result, HANG_S) if inspect.isawaitable(result) else result


@pytest.mark.parametrize("library", [flaredb, aio])
@pytest.mark.parametrize("place", PLACES, ids=lambda place: f"{place[3]}-{place[1]}")
def test_a_call_ends_with_an_error_that_names_the_cause(shared_cluster, monkeypatch, library, place):
    (call, size_bytes, owner, name), key = place, b"memory/" + secrets.token_hex(4).encode()
    value = b"x" * size_bytes

    async def main():
        db = library.open(shared_cluster.url, timeout=3600)
        try:
            await done(db.put(key, value if call == "get" else b""))
            with monkeypatch.context() as patch:
                patch.setattr(owner, name, limited(getattr(owner, name)))
                if name == "decoded":
                    patch.setattr(kv, name, lambda decode, data: kv_outcomes.decoded(limited(decode), data))
                if name == "entry":
                    patch.setattr(kv, "frame_of_one", limited(kv.frame_of_one))
                with pytest.raises((MemoryError, flaredb.ClientError)) as raised:
                    await done(db.get(key) if call == "get" else db.put(key, value))
            assert MemoryError in (raised.type, type(raised.value.__cause__)) or "out of memory" in str(raised.value)
            # A write of the same key would wait for as long as the undetermined put can still commit.
            await done(db.delete(key if call == "get" else key + b"/other"))
        finally:
            await done(db.close())

    asyncio.run(main())


def test_a_call_that_the_io_thread_has_dropped_ends_too(shared_cluster, monkeypatch):
    def drop(link):
        link._pending.clear()
        raise MemoryError

    with flaredb.open(shared_cluster.url, timeout=3600) as db:
        db.get(b"memory/none")
        with monkeypatch.context() as patch:
            patch.setattr(kv.KvLink, "_write", drop)
            with pytest.raises(flaredb.ClientError, match="MemoryError"):
                db.get(b"memory/none")
        assert db.get(b"memory/none") is None
