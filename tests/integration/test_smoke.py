"""Regions start, split and move on real processes, and survive a killed leader.

This test has no mark `process`, so that `make test` runs it.
"""

import threading
from concurrent.futures import ThreadPoolExecutor

import flaredb
from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.patience import HANG_S


def test_regions_start_split_and_move_beside_a_writer_and_survive_a_killed_leader():
    acknowledged, stop = {}, threading.Event()

    def write():
        while not stop.wait(0.01):
            rows = {b"%b/%d" % (side, len(acknowledged)): b"value" for side in (b"a", b"z")}
            db.put_many(rows, idempotent=True)
            acknowledged.update(rows)

    def await_writes():
        count = len(acknowledged)
        assert wait_until(lambda: writer.done() or len(acknowledged) >= count + 10, HANG_S)

    def order(words):
        ran = run("ctl", *words.split(), "--wait", "--timeout", str(HANG_S), "--pd", cluster.address)
        assert ran.code == 0, ran
        await_writes()

    def regions():
        found = sorted(pd.get("/regions")["regions"], key=lambda region: region["start_key"])
        return [(region["id"], {peer["store_id"] for peer in region["peers"]}) for region in found]

    with Cluster(4) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db, ThreadPoolExecutor(1) as pool:
        pd = Pd(cluster.url)
        pd.post("/config", {"halt-scheduling": "true"})
        writer = pool.submit(write)
        try:
            await_writes()
            [(first, stores)] = regions()
            order(f"region split {first} --policy usekey --keys m")
            [(left, _), (right, _)] = regions()

            assert wait_until(lambda: cluster.leader(b"z", data="database"), HANG_S)
            source = cluster.store_id(cluster.leader(b"z", data="database"))
            [target] = set(map(cluster.store_id, cluster.stores)) - stores
            order(f"operator add transfer-peer {right} {source} {target}")
            assert regions() == [(left, stores), (right, stores ^ {source, target})]

            cluster.kill(cluster.leader(b"z", data="database"))
            await_writes()
        finally:
            stop.set()
        writer.result()
        assert dict(db.scan()) == acknowledged
