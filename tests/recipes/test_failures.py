"""Recipes wait through an outage, but raise what waiting cannot fix."""

import socket
import threading

import pytest

import flaredb
from flaredb.errors import ClosedError, ClusterChangedError, ConnectionError, UndeterminedError
from flaredb.recipes import Election, Lock, Queue, Semaphore
from flaredb.testing import MemoryClient
from tests.patience import HANG_S

WAITS = {
    "lock with timeout": lambda db: Lock(db, b"l").acquire(0),
    "lock": lambda db: Lock(db, b"l").acquire(),
    "semaphore": lambda db: Semaphore(db, b"s", 3).acquire(),
    "election": lambda db: Election(db, b"e", "me").run(print, threading.Event()),
    "queue": lambda db: Queue(db, b"q").claim(),
}


class Failing(MemoryClient):
    """Its next calls raise ``errors``."""

    def __init__(self, *errors):
        super().__init__()
        self.errors = list(errors)

    def _check_open(self):
        if self.errors:
            raise self.errors.pop(0)


@pytest.mark.thorough
@pytest.mark.parametrize(("wait", "is_silent"), [*((wait, False) for wait in WAITS), ("lock", True)])
def test_a_wrong_address_is_raised(wait, is_silent, monkeypatch):
    monkeypatch.setattr("flaredb.client.core.retry.STARTING_MS_MAX", 0)
    with socket.socket() as no_pd:
        no_pd.bind(("127.0.0.1", 0))
        if is_silent:
            no_pd.listen()
        address = f"127.0.0.1:{no_pd.getsockname()[1]}"
        with flaredb.connect(address, timeout=0.2) as db, pytest.raises(ConnectionError, match="check its address"):
            WAITS[wait](db)


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("kind", [ClusterChangedError, ClosedError])
def test_a_permanent_failure_is_raised(wait, kind):
    with Failing(kind("for good")) as db, pytest.raises(kind):
        WAITS[wait](db)


def test_a_lock_waits_through_an_outage():
    with Failing(ConnectionError("down"), UndeterminedError("lost")) as db, Lock(db, b"l") as token:
        assert (token > 0, db.errors) == (True, [])


def test_a_lock_with_a_timeout_waits_for_a_cluster_that_starts():
    error = ConnectionError("not yet")
    error.never_connected = True
    with Failing(error) as db:
        lock = Lock(db, b"l")
        assert lock.acquire(HANG_S)
        lock.release()


def test_a_lock_that_was_certainly_not_taken_is_not_released():
    with Failing(ConnectionError("down"), AssertionError("this call would wait for another timeout")) as db:
        assert Lock(db, b"l").acquire(0) is None


def test_a_cluster_that_may_be_starting_is_no_error():
    with socket.socket() as no_pd:
        no_pd.bind(("127.0.0.1", 0))
        with flaredb.connect(f"127.0.0.1:{no_pd.getsockname()[1]}", timeout=0.2) as db:
            assert Lock(db, b"l").acquire(0) is None
