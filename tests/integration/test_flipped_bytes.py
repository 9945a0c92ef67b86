"""Bytes flip in the files of real stores. No wrong row is served, and the procedures of docs/recovery.md lose none."""

import asyncio
import shutil
from contextlib import contextmanager, suppress
from random import Random

import pytest

import flaredb
from flaredb.engine.rocks import open_rocks
from flaredb.errors import ClientError
from flaredb.local.plan import private_ports
from flaredb.local.waiting import pause, wait_until
from flaredb.rpc.admin import CommandRefused, StoreAdmin, StoreUnreachable
from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.verdict import Level, judge
from flaredb.testing import Cluster
from flaredb.wire.admin import Compact
from tests.integration.cluster import PORTS
from tests.integration.moves import await_replicas
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

ROWS = {b"%04d" % at: Random(at).randbytes(400) for at in range(1_200)}
KEYS = b"0200", b"0600", b"1000"
"""A key in the middle of each region."""


@contextmanager
def stopped_cluster(stores=3, period="2s", **storage):
    """Its PD runs, and all rows are in table files."""
    raftstore = {"consistency-check-period": period, "pd-store-heartbeat-tick-interval": "1s"}
    with Cluster(stores, split_keys=["0400", "0800"], config={"raftstore": raftstore, "storage": storage}) as cluster:
        with flaredb.open(cluster.url, timeout=HANG_S) as db:
            db.put_many(ROWS)
            assert dict(db.scan()) == ROWS
        await_replicas(cluster.address)
        for number in cluster.stores:
            cluster.stop(number)
        yield cluster


def directory_of(cluster, number):
    return cluster._running().directory / f"store-{number}"


def tables_of(cluster, number, *families):
    engine = open_rocks(directory := directory_of(cluster, number))
    try:
        return [directory / table.name.lstrip("/") for cf in families for table in engine.tables(cf)]
    finally:
        engine.close()


def flip(file, offset):
    data = bytearray(file.read_bytes())
    data[offset] ^= 0x10
    file.write_bytes(data)


def damage_row(cluster, number, key):
    part = ROWS[key][100:120]
    (file,) = [each for each in tables_of(cluster, number, "txn-history") if part in each.read_bytes()]
    flip(file, file.read_bytes().index(part))


def supervise(cluster, condition, numbers=None):
    """Start the stores that have exited, as systemd does, until the condition holds."""

    def look():
        for number in numbers or cluster.stores:
            if not (child := cluster._store(number).child).is_running():
                child.start()
        pause(0.25)  # a verdict costs many requests
        return condition()

    assert wait_until(look, HANG_S), verdict(cluster)


def verdict(cluster):
    return judge(gather(Pd(cluster.address)))


def says(cluster, words):
    return sum(words in note for note in verdict(cluster).notes)


def has_healed(cluster, count):
    return says(cluster, "has healed") == count and verdict(cluster).level == Level.HEALTHY


def assert_has(cluster, rows=ROWS):
    with flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert dict(db.scan()) == rows


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(2, 8))])
def test_no_wrong_row_is_served_and_none_is_lost(seed):
    """Odd seeds damage two stores. The first may be hit in any file, and both are hit in their rows."""
    rng, written = Random(seed), {}
    with stopped_cluster() as cluster, flaredb.open(cluster.url, timeout=2) as db:
        victims = rng.sample(cluster.stores, 1 + seed % 2)
        for number in victims:
            files = tables_of(cluster, number, "txn-latest", "txn-history")
            damage_row(cluster, number, rng.choice(list(ROWS)))
            if number == victims[0]:
                files = sorted(directory_of(cluster, number).glob("*[0-9]*"))
            for file in rng.choices([file for file in files if file.stat().st_size], k=2):
                flip(file, rng.randrange(file.stat().st_size))

        def work():
            with suppress(ClientError):
                key = b"new/%d" % len(written)
                db.put(key, key)
                written[key] = key
                keys = rng.sample(list(ROWS), 20)
                assert db.get_many(keys) == [ROWS[key] for key in keys]
                return has_healed(cluster, len(victims))
            return False

        supervise(cluster, work)
        cluster.kill(next(number for number in cluster.stores if number not in victims))
        assert_has(cluster, ROWS | written)


def test_a_store_serves_on_while_another_is_down_and_is_replaced_once_that_is_back():
    with stopped_cluster() as cluster:
        damage_row(cluster, 1, KEYS[0])
        supervise(cluster, lambda: says(cluster, "start any store that is down"), [1, 2])
        assert_has(cluster)
        cluster.restart(3)
        assert wait_until(lambda: not cluster._store(1).child.is_running(), HANG_S)
        cluster.kill(3)  # between the decision and the start that would give up the files
        cluster.kill_pd()
        cluster.restart_pd()
        cluster.restart(1)
        assert not list(directory_of(cluster, 1).glob("damaged-*"))
        assert_has(cluster)
        supervise(cluster, lambda: has_healed(cluster, 1))
        assert_has(cluster)


def test_stores_that_each_have_the_only_sound_copy_of_a_region_are_freed_by_a_further_store():
    with stopped_cluster() as cluster:
        for number, sound in zip(cluster.stores, KEYS, strict=True):
            for key in set(KEYS) - {sound}:
                damage_row(cluster, number, key)
        supervise(cluster, lambda: says(cluster, "add a store, and then drain this one") == 3)
        assert verdict(cluster).level == Level.DEGRADED
        assert_has(cluster)
        cluster._running().add_store(private_ports(PORTS), HANG_S)

        def drain():
            with suppress(PdRefused):
                return Pd(cluster.address).delete(f"/store/{cluster.store_id(1)}")

        assert wait_until(drain, HANG_S)
        supervise(cluster, lambda: has_healed(cluster, 3), [2, 3])
        assert_has(cluster)


@pytest.mark.nightly
def test_two_stores_whose_table_files_do_not_open_still_vote():
    with stopped_cluster(period="0s") as cluster:
        for number in (1, 2):
            flip(tables_of(cluster, number, "txn-latest")[0], -3)
        supervise(cluster, lambda: has_healed(cluster, 2))
        assert_has(cluster)


def test_a_store_that_does_not_replace_itself_is_replaced_by_hand(tmp_path):
    with stopped_cluster(**{"replace-damaged": False}) as cluster:
        damage_row(cluster, 1, KEYS[0])
        supervise(cluster, lambda: says(cluster, "storage.replace-damaged"))
        cluster.stop(1)
        shutil.move(directory_of(cluster, 1), tmp_path)
        supervise(cluster, lambda: has_healed(cluster, 1))
        assert_has(cluster)


def test_the_only_store_goes_on_after_a_compaction_has_met_damage():
    async def compact(address):
        async with StoreAdmin(address) as admin:
            begin = True
            while (await admin.call(Compact(begin), 5)).is_running:
                begin = await asyncio.sleep(0.1, False)

    with stopped_cluster(1, period="0s") as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        (pd := Pd(cluster.address)).post("/config", {"gc-life-time": "0s"})
        damage_row(cluster, 1, KEYS[0])
        cluster.restart(1)
        with suppress(StoreUnreachable, CommandRefused):  # its engine fails a moment before the store exits
            asyncio.run(compact(pd.stores()[0].address))
        supervise(cluster, lambda: says(cluster, "it has the only replica"))
        assert "write failed" in cluster.log(1) or "purge failed" in cluster.log(1)
        asyncio.run(compact(pd.stores()[0].address))
        db.put(b"new", b"1")
        assert db.get(KEYS[1]) == ROWS[KEYS[1]]
        with pytest.raises(ClientError, match="damaged"):
            db.get(KEYS[0])
