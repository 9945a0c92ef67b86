"""A holder knows when it may not rely on its lease any more, and its renewals outlive failures."""

import asyncio
import threading
import time
from types import SimpleNamespace

import pytest

from flaredb._sync.recipes import lease
from flaredb.client.runtime import clock
from flaredb.errors import UndeterminedError
from flaredb.recipes import Lock, Semaphore, aio, validity
from flaredb.recipes.errors import LeaseLostError
from flaredb.testing import AsyncMemoryDatabase
from tests.patience import HANG_S

TTL_S = 600


@pytest.fixture
def clocks(monkeypatch):
    """The holder's clocks, which stand still unless the test moves them."""
    clocks = SimpleNamespace(elapsed_s=0.0, unix_s=0.0)
    monkeypatch.setattr(validity, "now_s", lambda: clocks.elapsed_s)
    monkeypatch.setattr(validity, "wall_s", lambda: clocks.unix_s)
    monkeypatch.setattr(lease, "POLL_S", 0.01)
    monkeypatch.setattr(lease, "RETRY_S", 0.01)
    return clocks


def renewals(monkeypatch, *errors):
    """Let the next renewals raise these errors. Returns an event that is set when one has succeeded."""
    errors, renew, has_renewed = list(errors), lease.Lease.renew, threading.Event()

    def failing(self, timeout=None):
        if errors:
            raise errors.pop(0)
        if is_held := renew(self, timeout):
            has_renewed.set()
        return is_held

    monkeypatch.setattr(lease.Lease, "renew", failing)
    return has_renewed


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="only Linux has this clock")
def test_the_client_goes_by_the_clock_that_counts_sleep(monkeypatch):
    monkeypatch.setattr(clock, "time", SimpleNamespace(clock_gettime=int, clock_gettime_ns=lambda id_: id_ * 10**6))
    assert clock.now_s() == clock.now_ms() == time.CLOCK_BOOTTIME


@pytest.mark.parametrize("shown_by", ["elapsed_s", "unix_s"])
@pytest.mark.parametrize("make", [Lock, lambda db, key, ttl: Semaphore(db, key, 1, ttl=ttl)])
def test_a_holder_notices_that_its_machine_has_slept(rig, clocks, shown_by, make):
    holder = make(rig.db, b"lock", ttl=TTL_S)
    with pytest.raises(LeaseLostError), holder:  # noqa: PT012
        rig.now_s += 3_600
        setattr(clocks, shown_by, 3_600)
        assert not holder._lease.is_held
        assert holder.lost.wait(HANG_S)


def test_a_holder_stops_a_little_before_the_key_expires(rig, clocks):
    held = lease.Lease(rig.db, b"lock", TTL_S)
    assert held.take()
    clocks.elapsed_s = TTL_S - 0.001  # the cluster counts from the beginning of a millisecond
    assert not held.is_held


def test_a_jump_of_the_holders_wall_clock_costs_no_lock(rig, clocks, monkeypatch):
    with Lock(rig.db, b"lock", ttl=TTL_S):
        has_renewed = renewals(monkeypatch)
        clocks.unix_s += 3_600
        assert has_renewed.wait(HANG_S)


@pytest.mark.parametrize("error", [IndexError("a bug"), OSError("no descriptors"), UndeterminedError("lost")])
def test_renewals_go_on_after_any_error(rig, clocks, monkeypatch, caplog, error):
    lock = Lock(rig.db, b"lock", ttl=TTL_S)
    with lock:
        has_renewed = renewals(monkeypatch, error, error)
        clocks.elapsed_s = TTL_S / 2
        assert has_renewed.wait(HANG_S)
        clocks.elapsed_s = TTL_S + 1
        assert (lock.is_held, lock.lost.is_set()) == (True, False)
    assert caplog.text.count("could not be renewed") == 1


def test_a_lease_whose_renewals_are_cancelled_is_lost(caplog):
    async def main():
        async with AsyncMemoryDatabase() as db:
            lock = aio.Lock(db, b"lock", ttl=TTL_S)
            await lock.acquire()
            await asyncio.sleep(0)
            next(task for task in asyncio.all_tasks() if task.get_name() == "flaredb-lease").cancel()
            await asyncio.wait_for(lock.lost.wait(), HANG_S)
            await lock.release()

    asyncio.run(main())
    assert "is lost" in caplog.text
