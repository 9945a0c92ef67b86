"""Watches on a real cluster: nothing is missing and nothing comes twice, whatever happens to regions and stores."""

import asyncio
import threading
import time
from collections.abc import Iterator

import pytest

from flaredb.errors import ClientError, ClosedError, WatchLostError
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster, MemoryClient, memory_watch

PATIENCE_S = 60.0
KEYS = [b"w/%d" % number for number in range(10)]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(stores=3, split_keys=("w/5",)) as cluster:
        yield cluster


class Writer:
    """Writes a new value to each key in turn. Failed writes do not matter: the events say what was applied."""

    def __init__(self, cluster: Cluster) -> None:
        self._db = cluster.connect()
        self._is_stopped = threading.Event()
        self._written = threading.Condition()
        self._thread = threading.Thread(target=self._run)
        self.count = 0

    def _run(self) -> None:
        while not self._is_stopped.is_set():
            with self._written:
                self.count += 1
                self._written.notify_all()
            key = KEYS[self.count % len(KEYS)]
            try:
                if self.count % 7:
                    self._db.put(key, b"%d" % self.count)
                else:
                    self._db.delete(key)
            except ClientError:
                continue

    def wait_for_progress(self) -> None:
        with self._written:
            wanted = self.count + 100
            assert self._written.wait_for(lambda: self.count >= wanted, PATIENCE_S), "writes do not go on"

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_stopped.set()
        self._thread.join()
        self._db.close()


class Reader:
    """Follows a watch in a thread, and checks that the old value of each event is the new value of the one before."""

    def __init__(self, cluster: Cluster, after: str | None = None, values: dict[bytes, bytes | None] | None = None):
        self._db = cluster.connect()
        self.values: dict[bytes, bytes | None] = dict(values or {})
        self.count = 0
        self.watch = self._db.watch(prefix=b"w/", after=after, old_values=True)

    def read(self, final: dict[bytes, bytes | None] | None = None, count: int | None = None) -> None:
        """Read events until all keys have their final values, or so many events."""
        deadline_s = time.monotonic() + PATIENCE_S
        while self.values != final and self.count != count:
            event = self.watch.next(timeout=1)
            assert time.monotonic() < deadline_s, f"{self.values} stays, {final} is expected"
            if event is None:
                continue
            assert event.old_value == self.values.get(event.key), f"after {self.values.get(event.key)!r}: {event}"
            self.values[event.key] = event.value
            self.count += 1

    def close(self) -> None:
        self._db.close()


def test_a_watch_that_is_too_slow_is_told_where_to_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory_watch, "ENTRIES_MAX", 3)
    with MemoryClient() as db:
        watch = db.watch()
        for number in range(5):
            db.put(b"k", b"%d" % number)
        with pytest.raises(WatchLostError, match="not kept any more") as lost:
            next(watch)
        db.put(b"k", b"5")
        assert next(watch).value == b"5"
        assert next(db.watch(after=lost.value.revision)).value == b"5"


def test_a_memory_store_refuses_the_revisions_that_servers_refuse() -> None:
    with MemoryClient() as db, MemoryClient() as empty:
        watch = db.watch()
        first = watch.revision
        db.put(b"k", b"v")
        next(watch)
        with pytest.raises(WatchLostError, match="no old values"):
            db.watch(after=first, old_values=True).next(timeout=1)
        with pytest.raises(WatchLostError, match="lost writes"):
            empty.watch(after=watch.revision).next(timeout=1)


def test_closing_the_client_ends_a_waiting_watch() -> None:
    db = MemoryClient()
    watch = db.watch()
    closing = threading.Timer(0.05, db.close)
    closing.start()
    with pytest.raises(ClosedError):
        watch.next(timeout=PATIENCE_S)
    closing.join()


async def split(address: str, *keys: bytes) -> None:
    pd = PdClient([address])
    await pd.connect()
    assert await pd.split_regions(list(keys)) == 100
    await pd.close()


@pytest.mark.thorough
@pytest.mark.process
def test_no_event_is_missing_or_repeated_through_a_split_and_the_death_of_a_leader(cluster: Cluster) -> None:
    first = Reader(cluster)
    with Writer(cluster) as writer:
        first.read(count=50)
        revision, values = first.watch.revision, dict(first.values)
        asyncio.run(split(cluster.address, b"w/2", b"w/7"))
        writer.wait_for_progress()
        killed = cluster.leader(b"w/5")
        cluster.kill(killed)
        writer.wait_for_progress()
        cluster.restart(killed)
        writer.wait_for_progress()
    with cluster.connect() as db:
        found = dict(zip(KEYS, db.get_many(KEYS), strict=True))
    first.read(final=found)
    second = Reader(cluster, revision, values)
    second.read(final=found)
    assert second.count == first.count - 50
    first.close()
    second.close()
