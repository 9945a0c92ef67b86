"""Damage that no client has met is found in the background, and mended from the other replicas."""

import os
import urllib.request

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_mark import MARK_FILE
from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd
from flaredb.store.replicas.comparison import REBUILT
from flaredb.testing import Cluster

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def test_a_replica_with_a_wrong_row_is_rebuilt() -> None:
    with Cluster(3, config={"raftstore": {"consistency-check-period": "2s"}}) as cluster, cluster.connect() as db:
        db.put_many({b"k%03d" % at: b"right" for at in range(300)})
        cluster.stop(2)
        directory = cluster._running().directory / "store-2"
        engine = open_rocks(directory)
        batch = engine.batch()
        batch.put("default", b"ghost", b"nobody wrote this")
        engine.write(batch)
        engine.close()
        cluster.restart(2)
        assert wait_until(lambda: REBUILT in cluster.log(2), 60)
        assert wait_until(lambda: "snapshot is installed" in cluster.log(2), 60)
        assert set(db.get_many([b"k%03d" % at for at in range(300)])) == {b"right"}
        assert wait_until(lambda: any("rebuilt" in metrics(cluster, number) for number in cluster.stores), 30)
        assert [(each.store_id, bool(each.healed_ms)) for each in Pd(cluster.address).damage()] == [
            (cluster.store_id(2), True)
        ]
        cluster.stop(2)
        engine = open_rocks(directory)
        assert engine.get("default", b"ghost") is None
        engine.close()


def test_a_store_that_lost_its_last_synced_writes_replaces_itself() -> None:
    """Its files look like those after a power cut. Only the leaders know that it has acknowledged more."""
    with Cluster(3) as cluster, cluster.connect() as db:
        for at in range(100):
            db.put(b"%03d" % at, b"v" * 100)
        lost = next(number for number in cluster.stores if number != cluster.leader(b"000"))
        cluster.kill(lost)
        directory = cluster._running().directory / f"store-{lost}"
        (directory / MARK_FILE).unlink()
        (log,) = [file for file in directory.glob("*.log") if file.stat().st_size]
        os.truncate(log, log.stat().st_size - 4_000)
        former = cluster.store_id(lost)
        cluster.restart(lost)
        assert wait_until(lambda: not cluster._store(lost).child.is_running(), 60)
        assert "has lost writes that were synced" in cluster.log(lost)
        cluster.restart(lost)
        assert cluster.store_id(lost) != former
        assert wait_until(lambda: "snapshot is installed" in cluster.log(lost), 60)
        assert db.get(b"099") == b"v" * 100


def metrics(cluster: Cluster, number: int) -> str:
    """The lines about the checks."""
    address = cluster._store(number).ports.status
    with urllib.request.urlopen(f"http://127.0.0.1:{address}/metrics", timeout=60) as answer:
        return "\n".join(line for line in answer.read().decode().splitlines() if "replica_checks" in line)
