"""Sizes are right on a directory of 0.8, on one that it has written to since, and beside its stores."""

import pytest

import flaredb
from flaredb.local.probe import asked_again, status_json
from tests.integration.cluster import Cluster
from tests.integration.test_upgrade import RELEASES, environment_of, restart_store
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def test_a_store_goes_to_and_fro_between_0_8_and_today(tmp_path):
    former = environment_of(RELEASES["0.8.0"], tmp_path)
    cluster = Cluster(tmp_path, 3, split_keys=(), config={"coprocessor": {"region-split-size": "10KiB"}})
    for store in cluster.stores:
        store.child.environment = former

    def write(prefix):
        with flaredb.connect(cluster.pd_address, timeout=HANG_S) as raw:
            raw.put_many({b"%b%03d" % (prefix, at): bytes(96) for at in range(200)})
            raw.delete_range(b"a000", b"a010" if prefix == b"a" else b"a020")

    def has_rows(count):
        address, regions = cluster.store(1).ports.status_address, cluster.probe().regions()
        shown = [asked_again(lambda each=each: status_json(address, f"/region/{each.id}"), HANG_S) for each in regions]
        sizes = [each["approximate_size"] for each in shown if each]
        return sum(sizes) == 100 * count and max(sizes) <= 100 * 150

    with cluster:
        for prefix, count in ((b"a", 190), (b"b", 380)):
            write(prefix)
            restart_store(cluster, 1, {}, by_snapshot=False)
            cluster.wait_for(lambda count=count: has_rows(count))
            if prefix == b"a":
                restart_store(cluster, 1, former, by_snapshot=False)
        write(b"c")
        cluster.wait_for(lambda: has_rows(580))
