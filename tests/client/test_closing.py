"""A client that is closed leaves neither locks nor a barrier to the others."""

import asyncio
import gc
import secrets
from datetime import datetime

import pytest

import flaredb
from flaredb import aio
from flaredb.client.core.txn.locking import keepalive
from flaredb.client.txn import performer
from flaredb.errors import ClosedError
from tests.patience import HANG_S


@pytest.fixture(autouse=True)
def patient_close(monkeypatch):
    monkeypatch.setattr(performer, "CLOSE_WAIT_S", HANG_S)


def record_barriers(monkeypatch):
    """The timestamps at which PD has confirmed a barrier; 0: it is deleted."""
    confirmed, set_barrier = [], keepalive._set_barrier

    def recording(core, ts, deadline_ms):
        yield from set_barrier(core, ts, deadline_ms)
        confirmed.append(ts)

    monkeypatch.setattr(keepalive, "_set_barrier", recording)
    return confirmed


def test_closing_deletes_the_barrier(shared_cluster, monkeypatch):
    confirmed = record_barriers(monkeypatch)

    async def with_asyncio():
        async with aio.open(shared_cluster.url, timeout=HANG_S) as db, db.snapshot(at=datetime.now()):
            assert confirmed[-1]

    asyncio.run(with_asyncio())
    assert confirmed[-1] == 0
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as db:
        left_open = db.snapshot(at=datetime.now())
        left_open.get(b"k")
        assert confirmed[-1]
    assert confirmed[-1] == 0


def test_closing_frees_the_locks_of_open_transactions_which_then_fail(shared_cluster):
    key = b"closing/" + secrets.token_hex(4).encode()
    with flaredb.open(shared_cluster.url, timeout=HANG_S) as other:
        db = flaredb.open(shared_cluster.url, timeout=HANG_S)

        def work(txn):
            txn._operations.txn.attempt.lock_ttl_ms = 3_600_000
            txn.put(key, b"never")
            db.close()

        with pytest.raises(ClosedError):
            db.run_transaction(work, pessimistic=True, timeout=HANG_S)
        assert other.put_if_absent(key, b"next")


@pytest.mark.parametrize("is_committing", [False, True])
async def test_a_close_that_is_cancelled_still_ends_everything(shared_cluster, is_committing):
    before = asyncio.all_tasks()
    for turns in range(1, 12):
        db = aio.open(shared_cluster.url, timeout=HANG_S)
        await db.put(b"closing/cancelled", b"1")
        driver = db._client._driver
        if is_committing:
            driver.unfinished.add(asyncio.get_running_loop().create_future())
        closing = asyncio.create_task(db.close())
        for _ in range(turns):
            await asyncio.sleep(0)
        was_running = closing.cancel()
        await asyncio.wait([closing])
        assert closing.cancelled() == was_running
        assert driver.closed
        assert not driver.pd.channels._channels
        assert asyncio.all_tasks() <= before
    gc.collect()  # a socket that was left open warns


@pytest.mark.process
async def test_a_closed_directory_says_so_when_it_is_entered_again(tmp_path):
    await (db := aio.open(tmp_path / "db")).close()
    with pytest.raises(flaredb.ClosedError, match="closed"):
        async with db:
            await db.get(b"key")
