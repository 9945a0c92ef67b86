"""Real stores split between tenants, and the official client reads and writes across those bounds."""

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.client.behaviour import eventually
from tests.patience import HANG_S
from tests.store.ranges.test_split_keys import TENANTS, Line, divided

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def test_tenants_stay_whole_and_the_official_client_crosses_their_bounds():
    config = {"coprocessor": {"region-split-size": "64KiB"}, "raftstore": {"split-region-check-tick-interval": "100ms"}}
    with Cluster(3, config=config) as cluster, flaredb.open(cluster.url) as db:
        for tenant in TENANTS:
            lines = db.view(tenant).table("line", Line, key=("order", "number"), indexes={"by_item": "item"})
            lines.put_many([Line(at // 7, at % 7, at) for at in range(130)], timeout=HANG_S)
        pd = Pd(cluster.address)
        eventually(lambda: len(pd.get("/regions")["regions"]) >= 3)
        regions = pd.get("/regions")["regions"]
        assert not divided(TENANTS, [bytes.fromhex(each["start_key"]) for each in regions if each["start_key"]])
        with connected(cluster.address, "TransactionClient") as client:
            txn = client.begin(pessimistic=False)
            for tenant in TENANTS:
                txn.put(tenant, b"first")
            txn.commit()
            stored = [tuple(pair) for pair in db.scan(timeout=HANG_S)]
            snapshot = client.snapshot(client.current_timestamp(), pessimistic=False)
            assert snapshot.scan(b"", end=b"", limit=10_000, include_start=True, include_end=False) == stored
            assert dict(snapshot.batch_get(TENANTS)) == dict.fromkeys(TENANTS, b"first")
