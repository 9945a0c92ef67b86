"""Sizes are right on a directory of 0.8 or 0.9, on one that it has written to since, and beside its stores."""

import pytest

import flaredb
from flaredb.local.probe import asked_again, status_json
from flaredb.store.replicas.byte_sample import ROW_WEIGHT, ByteSample
from tests.integration.cluster import Cluster
from tests.integration.test_upgrade import RELEASES, environment_of, restart_store
from tests.patience import HANG_S
from tests.releases.sampled import size_of, with_crc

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


def test_a_store_goes_to_and_fro_between_0_9_and_today(tmp_path):
    """The samples are thinned, so the two hashes take other rows. Each release writes every row again."""
    former = environment_of(RELEASES["0.9.0"], tmp_path)
    cluster = Cluster(tmp_path, 3, split_keys=(), config={"raftstore": {"split-region-check-tick-interval": "200ms"}})
    for store in cluster.stores:
        store.child.environment = former
    rows = {}

    def write(keys):
        rows.update(dict.fromkeys(keys, bytes(100)))
        with flaredb.connect(cluster.pd_address, timeout=HANG_S) as raw:
            raw.put_many(rows)
        cluster.wait_for(lambda: len({shown(number)["apply_state"]["applied_index"] for number in (1, 2, 3)}) == 1)

    def shown(number=1):
        address = cluster.store(number).ports.status_address
        return asked_again(lambda: status_json(address, f"/region/{region.id}"), HANG_S)

    def is_right():
        return shown()["approximate_size"] == pytest.approx(size_of(rows), rel=0.25)

    def sizes_of_today():
        """What a sample gives that is wholly replaced, at any step."""
        sizes = set()
        for step in range(12):
            sample = ByteSample(ROW_WEIGHT << step)
            sample.add_read(0, sorted(rows.items()), None)
            sizes.add(sample.size_bytes)
        return sizes

    with cluster:
        [region] = cluster.probe().regions()
        write([b"a%04d" % at for at in range(4_000)])
        for prefix, environment in ((b"b", {}), (b"c", former), (b"d", {})):
            restart_store(cluster, 1, environment, by_snapshot=False)
            assert is_right()
            write([b"%b%04d" % (prefix, at) for at in range(3_000)])
            cluster.wait_for(is_right)
        write([with_crc(b"e%04d" % at) for at in range(9_000)])
        replaced = sizes_of_today()
        cluster.wait_for(lambda: shown()["approximate_size"] in replaced)
        assert is_right()
        assert shown(2)["approximate_size"] < 0.75 * size_of(rows), "0.9 does not see these keys"
        restart_store(cluster, 2, {}, by_snapshot=False)
        cluster.wait_for(lambda: shown(2)["approximate_size"] in replaced)
