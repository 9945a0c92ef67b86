"""The requests of the order entry application, to the stores and for timestamps."""

from collections import Counter

import pytest
from bench.applications.orders_app import FlareShop, Scale, split_keys

import flaredb
from flaredb.client.runtime.driver import Driver
from flaredb.client.txn.cores import SyncTxnCore
from flaredb.testing import Cluster

SCALE = Scale(warehouses=1, items=15, customers=6)
REQUESTS = {
    "one": {"new_order": 11, "status": 5, "delivery": 43},
    "tables": {"new_order": 18, "status": 5, "delivery": 50},
}
"""Without the Commit that each written region gets after its Prewrite, mostly in the background."""


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("layout", REQUESTS)
def test_requests(layout, monkeypatch):
    sent, perform = Counter(), Driver.perform

    def counting(driver, step, run):
        sent[type(getattr(step, "command", step)).__name__] += 1
        perform(driver, step, run)

    def requests_of(kind, seed):
        sent.clear()
        shop.transact(kind, 0, seed)
        return sent.total() - sent["KeepVersions"] - sent["Commit"]

    monkeypatch.setattr(Driver, "perform", counting)
    monkeypatch.setattr(SyncTxnCore, "has_direct_path", False)  # its requests do not pass the driver
    monkeypatch.setattr("flaredb.client.core.txn.reads.read_leases.RENEWING_USES_PER_S_MIN", 0)
    with Cluster(stores=1, split_keys=split_keys(layout, SCALE)) as cluster, flaredb.open(cluster.url) as db:
        shop = FlareShop(db, layout, SCALE)
        shop.load()
        for kind, most in REQUESTS[layout].items():
            tries = 300 if kind == "new_order" else 20  # until the client has leases
            assert any(requests_of(kind, seed) <= most for seed in range(tries)), (kind, sent)
