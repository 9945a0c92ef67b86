"""flaredb.testing itself: clusters come, are hurt, and go without a trace."""

import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

import pytest

import flaredb
from flaredb.errors import ClientError
from flaredb.local.waiting import wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.recipes import Lock
from flaredb.testing import Cluster, MemoryClient, MemoryDatabase
from flaredb.testing.cluster import ClusterError
from flaredb.testing.memory import MemoryStore
from tests.client.leaders import known_leader, leader_of
from tests.patience import HANG_S


def test_memory_clients_can_share_their_rows() -> None:
    store = MemoryStore()
    with MemoryClient(store) as one, MemoryClient(store) as other, MemoryClient() as stranger:
        one.put(b"k", b"v")
        assert (other.get(b"k"), stranger.get(b"k")) == (b"v", None)


def test_what_cannot_be() -> None:
    with pytest.raises(ValueError, match="at least one store"):
        Cluster(stores=0)
    with pytest.raises(ClusterError, match="does not run"):
        _ = Cluster().address


@pytest.mark.process
def test_a_cluster_comes_and_goes(tmp_path: Path) -> None:
    cluster = Cluster(stores=1, directory=tmp_path)
    with cluster:
        with cluster.connect() as db:
            db.put(b"k", b"v")
        assert cluster.stores == [1]
        assert leader_of(cluster, b"k") == 1
        assert cluster.url == f"flaredb://{cluster.address}"
        assert "store" in cluster.log(1)
        with pytest.raises(ValueError, match="numbered from 1 to 1"):
            cluster.kill(2)
        with pytest.raises(ClusterError, match=r"partitions=True"):
            cluster.partition(1, 1)
        assert (tmp_path / "store-1").is_dir()
    with pytest.raises(ClusterError):
        cluster.kill(1)
    with cluster.__class__(stores=1) as other:
        left = Path(other._running().directory)
    assert not left.exists()


@pytest.mark.process
def test_a_leader_that_is_cut_off_serves_nothing_and_another_takes_over() -> None:
    with Cluster(stores=3, partitions=True) as cluster, cluster.connect() as db:
        db.put(b"k", b"before", timeout=20)
        old = leader_of(cluster, b"k")
        cluster.isolate(old)
        # Until another is elected the old leader may answer reads by its lease, and a write there would be lost to it.
        assert wait_until(lambda: known_leader(cluster, b"k") not in (0, old), HANG_S)
        # A read shows who leads now: the old leader cannot confirm itself and sends the client on.
        assert db.get(b"k", timeout=20) == b"before"
        db.put(b"k", b"after", timeout=20)
        cluster.heal()
        began = time.monotonic()
        while time.monotonic() < began + 1:
            assert db.get(b"k", timeout=20) == b"after"


@pytest.mark.process
def test_heal_brings_everything_back() -> None:
    with Cluster(stores=3) as cluster, cluster.connect() as db:
        db.put(b"k", b"v", timeout=20)
        cluster.pause(1)
        cluster.kill(2)
        cluster.kill_pd()
        with pytest.raises(ClientError):
            db.put(b"k", b"w", timeout=1.0)
        cluster.heal()
        db.put(b"k", b"x", timeout=20)
        assert db.get(b"k", timeout=20) == b"x"


@pytest.mark.parametrize("kind", [MemoryClient, MemoryDatabase])
def test_a_lock_has_one_holder_after_time_has_passed(kind) -> None:
    with kind() as db:
        first, second = (Lock(db.view(b"app/"), b"lock", ttl=3600) for _ in range(2))
        first.acquire()
        db.store.advance(60)
        assert first.is_held
        db.store.advance(timedelta(hours=1))
        with second:
            assert (first.is_held, second.is_held) == (False, True)
        first.release()
        with pytest.raises(ValueError, match="only moves forward"):
            db.store.advance(-1)


@pytest.mark.process
def test_the_leader_of_a_key_is_looked_up_in_the_data_that_has_it(monkeypatch) -> None:
    key, encoded = b"accounts/a", encode_memcomparable(b"accounts/a")
    with Cluster(stores=1, split_keys=["accounts/m"]) as cluster, cluster.connect(timeout=HANG_S) as raw:
        monkeypatch.setattr(cluster._running(), "leader_number", lambda stored, _: stored)
        assert (cluster.leader(key), cluster.leader(key, data="database")) == (key, encoded)
        flaredb.Database(raw).put(b"other", b"v")
        assert (cluster.leader(key), cluster.leader(encoded), cluster.leader(key, data="raw")) == (
            encoded,
            encoded,
            key,
        )
        raw.put(key, b"v")
        assert cluster.leader(key) == key


@pytest.mark.thorough
async def test_the_fixtures_in_memory_share_their_data(flaredb_memory_database, flaredb_aio_memory_database) -> None:
    await flaredb_aio_memory_database.put(b"k", b"v")
    assert dict(flaredb_memory_database.items()) == {b"k": b"v"}


ASYNC_TESTS = """
import pytest

async def use(db):
    assert await db.put_if_absent(b"k", b"v", timeout=300)

@pytest.mark.asyncio
async def test_asyncio(flaredb_aio_database):
    await use(flaredb_aio_database)

@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_anyio(flaredb_aio_database):
    await use(flaredb_aio_database)
"""


@pytest.mark.process
@pytest.mark.thorough
def test_the_asyncio_fixture_works_under_both_plugins_without_configuration(tmp_path: Path) -> None:
    (tmp_path / "test_app.py").write_text(ASYNC_TESTS)
    command = [sys.executable, "-m", "pytest", "-Werror::ResourceWarning"]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert "2 passed in" in ran.stdout, ran.stdout + ran.stderr
