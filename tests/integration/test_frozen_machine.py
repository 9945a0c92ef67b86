"""A machine with PD's leader and a leading store freezes, and stays frozen."""

import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import flaredb
from flaredb import Database
from flaredb.errors import UndeterminedError
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS

KEYS = [b"a", b"h", b"q", b"x"]


def forwarded_id(address, cluster_id):
    with grpc.insecure_channel(address) as channel:
        request = pdpb.AllocIDRequest(header=pdpb.RequestHeader(cluster_id=cluster_id))
        return PD_METHODS["AllocID"].on(channel)(request, timeout=30).id


@pytest.mark.thorough
def test_every_kind_of_call_goes_on():
    with (
        Cluster(stores=3, pds=3, split_keys=["g", "p", "w"]) as cluster,
        cluster.connect(timeout=30) as db,
        ThreadPoolExecutor(8) as threads,
    ):
        Database(db).run_transaction(lambda txn: [txn.put(key, b"0") for key in KEYS])
        watch = db.watch(prefix=b"a")
        members = cluster._running().pds
        leader = members[cluster.pd_leader() - 1]
        followers = [member.ports.address for member in members if member is not leader]
        db.get(b"b")
        cluster.pause(cluster.leader(b"a"))
        leader.child.send(signal.SIGSTOP)
        try:
            once = threads.submit(db.put, b"b", b"1")
            calls = [threads.submit(Database(db).run_transaction, lambda txn: [txn.put(key, b"1") for key in KEYS])]
            calls += [threads.submit(Pd(address).get, "/stores") for address in followers]
            calls += [threads.submit(forwarded_id, address, db._core.cluster_id) for address in followers]
            changed = threads.submit(watch.next, 30)
            with flaredb.connect([leader.ports.address, *followers], timeout=30) as new:
                new.put(b"a", b"1")
            assert changed.result().value == b"1"
            assert all(call.result() for call in calls)
            if error := once.exception():  # none if the leader had just moved
                assert isinstance(error, UndeterminedError)
                assert "another store leads" in str(error)
        finally:
            leader.child.kill()
