"""The official Python client's transactions on real processes, whose regions were split between raw keys."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.local.waiting import wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.status.pd_http import Pd
from tests.integration.calls import Calls
from tests.integration.cluster import CALM, Cluster
from tests.patience import HANG_S

pytestmark = pytest.mark.process
KEYS = [b"user:%04d" % number for number in range(100)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Between user:0030 and user:0060 lies no key that a transactional client could have for a region's bound."""
    directory: Path = tmp_path_factory.mktemp("txn")
    with Cluster(directory, split_keys=("L", "user:0030", "user:0060", "v"), config=CALM) as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster: Cluster) -> Iterator[Any]:
    with connected(cluster.pd_address, "TransactionClient") as official:
        yield official


def snapshot(client: Any) -> Any:
    return client.snapshot(client.current_timestamp(), pessimistic=False)


def test_a_transaction_over_several_regions_commits_as_a_whole(client: Any) -> None:
    txn = client.begin(pessimistic=False)
    for key in [b"a", *KEYS, b"z"]:
        txn.put(key, b"first")
    before = snapshot(client)
    txn.commit()
    after = snapshot(client)
    assert before.get(KEYS[0]) is None
    assert sorted(after.batch_get([b"z", b"a", b"none"])) == [(b"a", b"first"), (b"z", b"first")]
    found = after.scan(b"a", end=b"zz", limit=1_000, include_start=True, include_end=False)
    assert [key for key, _ in found] == [b"a", *KEYS, b"z"], "no row twice, none missing, whatever the regions' bounds"


def test_a_reader_with_a_fast_clock_hides_no_commit(cluster: Cluster, client: Any) -> None:
    with flaredb.open(f"flaredb://{cluster.pd_address}", timeout=HANG_S) as db:
        for ahead_ms in (2, 200, 9_000, 3_600_000):
            ahead = client.snapshot(client.current_timestamp() + (ahead_ms << 18), pessimistic=False)
            with suppress(Exception):  # it is served if PD's time has caught up
                ahead.get(b"fast")
            db.put(b"fast", b"%d" % ahead_ms)
            assert snapshot(client).get(b"fast") == b"%d" % ahead_ms
    for read in (lambda: ahead.get(b"fast"), lambda: ahead.batch_get([b"fast"]), lambda: ahead.scan(b"f", b"g", 9)):
        with pytest.raises(Exception, match="ahead of PD's newest"):
            read()


def test_the_second_of_two_conflicting_transactions_fails(client: Any) -> None:
    first, second = client.begin(pessimistic=False), client.begin(pessimistic=False)
    for txn, value in ((first, b"1"), (second, b"2")):
        txn.put(b"conflict", value)
    first.commit()
    with pytest.raises(Exception, match="conflict"):
        second.commit()
    assert snapshot(client).get(b"conflict") == b"1"


def test_a_pessimistic_transaction_reads_what_it_locks(client: Any) -> None:
    other = client.begin(pessimistic=False)
    txn = client.begin(pessimistic=True)
    other.put(b"counter", b"1")
    other.commit()
    assert txn.get_for_update(b"counter") == b"1", "committed after the transaction began"
    txn.put(b"counter", b"2")
    txn.commit()
    assert snapshot(client).get(b"counter") == b"2"


def test_a_pessimistic_transaction_over_several_regions_commits(client: Any) -> None:
    """The official client sends the pessimistic actions of all keys to each region."""
    txn = client.begin(pessimistic=True)
    for key in (b"M1", b"M2", b"w"):
        txn.put(key, b"locked")
    txn.commit()
    assert sorted(snapshot(client).batch_get([b"M1", b"M2", b"w"])) == [
        (b"M1", b"locked"),
        (b"M2", b"locked"),
        (b"w", b"locked"),
    ]


def test_raw_data_of_the_same_keys_is_another_matter(cluster: Cluster, client: Any) -> None:
    raw = cluster.client()
    raw.put(KEYS[50], b"raw")
    txn = client.begin(pessimistic=False)
    txn.put(KEYS[50], b"transactional")
    txn.commit()
    assert (raw.get(KEYS[50]), snapshot(client).get(KEYS[50])) == (b"raw", b"transactional")


def test_a_range_over_all_regions_is_destroyed(cluster: Cluster, client: Any) -> None:
    txn = client.begin(pessimistic=False)
    for key in KEYS:
        txn.put(key, b"v")
    txn.commit()
    with Calls(cluster.pd_address) as calls:
        for store in cluster.stores:
            answer = calls.store(store.ports.address, "UnsafeDestroyRange", start_key=KEYS[10], end_key=KEYS[90])
            assert not answer.error
    left = snapshot(client).scan(KEYS[0], end=KEYS[-1], limit=1_000, include_start=True, include_end=True)
    assert [key for key, _ in left] == KEYS[:10] + KEYS[90:]


def test_reads_whose_versions_may_be_gone_raise(cluster: Cluster, client: Any) -> None:
    txn = client.begin(pessimistic=False)
    txn.put(KEYS[0], b"v")
    txn.commit()
    old = client.current_timestamp()

    def raises(read: Callable[[Any], Any]) -> bool:
        """Each read has a snapshot of its own, because a snapshot remembers what it has read."""
        try:
            read(client.snapshot(old, pessimistic=False))
        except Exception as error:
            return "gc-life-time" in str(error)
        return False

    Pd(cluster.pd_address).post("/config", {"schedule.gc-life-time": "1s"})
    assert wait_until(lambda: raises(lambda snapshot: snapshot.get(KEYS[0])), HANG_S)
    Pd(cluster.pd_address).post("/config", {"schedule.gc-life-time": "10m"})
    assert raises(lambda snapshot: snapshot.batch_get(KEYS))
    assert raises(lambda snapshot: snapshot.scan(KEYS[0], end=KEYS[-1], limit=1_000))
    assert raises(lambda snapshot: snapshot.scan_keys(KEYS[0], end=KEYS[-1], limit=1_000))


def test_raw_scans_pass_over_nothing_where_regions_end_at_transactional_data(tmp_path: Path) -> None:
    keys = [b"user/%04d" % number for number in range(9)]
    borders = (f"hex:{encode_memcomparable(b'order/07').hex()}", "user/0005")
    with Cluster(tmp_path, stores=1, split_keys=borders) as running:
        with flaredb.connect(running.pd_address, timeout=HANG_S) as ours:
            ours.put_many(dict.fromkeys(keys, b"v"))
            assert ours.count() == 9
            assert list(ours.scan(keys_only=True)) == keys
        with connected(running.pd_address) as official:
            assert [key for key, _ in official.scan(b"", end=b"", limit=100)] == keys
        with flaredb.connect(running.pd_address, timeout=HANG_S) as ours:
            assert list(ours.scan(keys_only=True, reverse=True)) == keys[::-1]
            ours.delete_range(end=b"z")
            assert ours.count() == 0
