"""Abandoned transactions on real processes, met by the official Python client, plain calls and range deletes."""

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.local.waiting import wait_until
from flaredb.txn.evidence_keys import SMALL_ROWS_MAX
from flaredb.txn.rows import encode_key
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from tests.integration.calls import Calls, context_for
from tests.integration.cluster import CALM, Cluster
from tests.patience import HANG_S

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(
        tmp_path_factory.mktemp("status"), split_keys=("hex:" + encode_key(b"m").hex(),), config=CALM
    ) as running:
        yield running


class Abandoned:
    """A transaction sent by hand: its primary in the first region, a secondary in the other. Its locks are expired."""

    def __init__(self, cluster, calls, db):
        self.cluster, self.calls, self.db, self.ts = cluster, calls, db, calls.timestamp()
        self.keys = self.primary, self.secondary = [b"a%d/" % self.ts, b"z%d/" % self.ts]

    def send(self, name, key, **fields):
        answers = []

        def attempt():
            region = self.calls.region_of(encode_key(key))
            if not region.leader_store_id:
                return False
            address = self.calls.pd("GetStore", store_id=region.leader_store_id).store.address
            answers.append(self.calls.store(address, name, context=context_for(region), **fields))
            return not answers[-1].HasField("region_error")

        assert wait_until(attempt, HANG_S), answers[-1:]
        return answers[-1]

    def prewrite(self, keys, is_async):
        fields = {"primary_lock": self.primary, "start_version": self.ts, "lock_ttl": 1, "use_async_commit": is_async}
        for key in keys:
            mutations = [pb.Mutation(op=pb.Put, key=key, value=b"v")]
            assert not self.send("KvPrewrite", key, mutations=mutations, secondaries=[self.secondary], **fields).errors

    def commit(self, key):
        answer = self.send("KvCommit", key, keys=[key], start_version=self.ts, commit_version=self.calls.timestamp())
        assert not answer.HasField("error")

    def values(self):
        with self.db.snapshot() as snapshot:
            return snapshot.get_many(self.keys)


@pytest.fixture
def txn(cluster):
    with Calls(cluster.pd_address) as calls, flaredb.open(cluster.pd_address, timeout=HANG_S) as db:
        yield Abandoned(cluster, calls, db)


@pytest.mark.parametrize(("locked", "value"), [(2, b"v"), (1, None)])
def test_the_official_client_reads_the_outcome_of_an_async_commit(cluster, txn, locked, value):
    txn.prewrite(txn.keys[:locked], is_async=True)
    with connected(cluster.pd_address, "TransactionClient") as client:
        assert client.snapshot(client.current_timestamp(), pessimistic=False).get(txn.primary) == value
    assert txn.values() == [value, value]


def test_the_status_of_an_expired_async_commit_is_its_outcome(txn):
    txn.prewrite(txn.keys, is_async=True)
    answer = txn.send("KvCheckTxnStatus", txn.primary, primary_key=txn.primary, lock_ts=txn.ts, current_ts=2**64 - 1)
    assert answer.commit_version > txn.ts


@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize("name", ["KvResolveLock", "KvBatchRollback"])
def test_the_rollback_of_a_secondary_follows_the_primary(txn, name, is_committed):
    txn.prewrite(txn.keys, is_async=False)
    if is_committed:
        txn.commit(txn.primary)
    keys = [txn.secondary] if name == "KvBatchRollback" else []
    answer = txn.send(name, txn.secondary, start_version=txn.ts, keys=keys)
    assert answer.HasField("error") == (is_committed and bool(keys))
    assert txn.values() == [b"v" if is_committed else None] * 2


@pytest.mark.parametrize("rows", [1, SMALL_ROWS_MAX + 1])
@pytest.mark.parametrize(("doomed", "is_async", "has_record"), [(0, False, True), (1, True, False), (1, True, True)])
def test_any_store_destroys_a_range_and_keeps_commits_outside_it(cluster, txn, doomed, is_async, has_record, rows):
    start = txn.keys[doomed]
    txn.db.run_transaction(lambda other: other.put_many({start + b"%d" % number: b"x" for number in range(rows)}))
    txn.prewrite(txn.keys, is_async)
    if has_record:
        txn.commit(start)
    address = cluster.stores[doomed + has_record].ports.address
    assert not txn.calls.store(address, "UnsafeDestroyRange", start_key=start, end_key=start + b"z").error
    assert txn.values() == [None if key == start else b"v" for key in txn.keys]
    with txn.db.snapshot() as snapshot:
        assert not list(snapshot.scan(prefix=start))
