"""An operator finds what holds garbage collection or the continuous backup, and ends it with one command."""

import json
import os
import re

import pytest

from flaredb._sync.database.database import Database
from flaredb.client.core.txn.resolving.old_locks import walk_locks
from flaredb.client.txn.cores import txn_core
from flaredb.errors import ConflictError, RequestRefusedError, SnapshotTooOldError
from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.testing import Cluster
from flaredb.txn.commands import Commit, LockRange, Mutation, Op, Prewrite, RangeMode
from tests.cli.rig import run
from tests.integration.test_backup import flaredb
from tests.patience import HANG_S

pytestmark = pytest.mark.process

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, split_keys=["m"]) as cluster:
        yield cluster


class Committer:
    """Sends the requests of a commit one by one. Its locks live for an hour, and cannot be pushed."""

    def __init__(self, client):
        self.client, self.core = client, txn_core(client._core)
        self.start_ts = self.timestamp()

    def run(self, make):
        return self.client._run(make(self.core.now_ms() + int(HANG_S * 1000)))

    def timestamp(self):
        return self.run(self.core.timestamp)

    def send(self, key, command):
        return self.run(lambda due_ms: self.core.call_with_retry(key, lambda _: command, due_ms))

    def prewrite(self, key, primary, **more):
        command = Prewrite([Mutation(Op.PUT, key, b"new")], primary, self.start_ts, HOUR_MS, **more)
        return not self.send(key, command).errors

    def commit(self, key):
        return self.send(key, Commit([key], self.start_ts, self.timestamp())).error is None

    def locks(self):
        found = []
        self.client._run(
            walk_locks(self.core, self.timestamp(), int(HANG_S * 1000), lambda locks, _: found.extend(locks))
        )
        return [lock.start_ts for lock in found]


@pytest.mark.parametrize(
    ("is_async", "prewritten", "commits", "is_committed"),
    [(False, 2, False, False), (False, 2, True, True), (True, 1, False, False), (True, 2, False, True)],
)
def test_ending_a_transaction_never_undoes_a_commit(cluster, is_async, prewritten, commits, is_committed):
    with cluster.connect(timeout=HANG_S) as client:
        older, txn = Committer(client), Committer(client)
        keys = [b"a%d" % txn.start_ts, b"z%d" % txn.start_ts]
        assert older.prewrite(b"older", b"older")
        for key in keys[:prewritten]:
            more = {"use_async_commit": True, "secondaries": keys[1:] * (key == keys[0])} if is_async else {}
            assert txn.prewrite(key, keys[0], **more)
        assert not commits or txn.commit(keys[0])
        said = Pd(cluster.address).delete(f"/holds/txn-{txn.start_ts}")
        assert ("was committed at" in said) == is_committed
        assert txn.locks() == [older.start_ts]
        assert txn.commit(keys[0]) == is_committed
        assert [Database(client).get(key) for key in keys] == [b"new" if is_committed else None] * 2
        assert older.commit(b"older")


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_range_delete_is_decided_by_its_primary(cluster, is_committed):
    with cluster.connect(timeout=HANG_S) as client:
        db = Database(client)
        db.put(b"r1", b"old")
        older, txn = Committer(client), Committer(client)
        for each, primary, low in ((older, b"b", b"q"), (txn, b"c", b"r")):
            assert each.prewrite(primary, primary)
            lock = LockRange([Mutation(Op.PESSIMISTIC_LOCK, low)], primary, each.start_ts, HOUR_MS, each.timestamp())
            lock.end_key, lock.mode = low + b"z", RangeMode.DELETE
            assert not each.send(low, lock).errors
        assert not is_committed or txn.commit(b"c")
        for each, left in ((txn, {older.start_ts}), (older, set())):
            Pd(cluster.address).delete(f"/holds/txn-{each.start_ts}")
            assert set(txn.locks()) == left
        assert db.get(b"r1") == (None if is_committed else b"old")


def test_the_owner_of_an_ended_lock_loses_no_update(cluster):
    db = Database(cluster.connect(timeout=HANG_S))
    with db, pytest.raises(ConflictError), db.transaction(pessimistic=True) as txn:  # noqa: PT012
        txn.get_for_update(b"counter")
        txn.put(b"counter", b"stale")
        flaredb(cluster, "ctl", "hold", "end", f"txn-{txn.start_ts}")
        db.put(b"counter", b"other")


@pytest.mark.parametrize("name", ["nothing", "a/b", "txn-0", "txn-5", "txn-" + "9" * 19, "txn-" + "9" * 30])
def test_an_unknown_hold_is_named(cluster, name):
    with pytest.raises(PdRefused, match="there is no hold"):
        Pd(cluster.address).delete(f"/holds/{name}")


def test_an_empty_name_is_refused(cluster):
    assert "it is empty" in run("ctl", "hold", "end", "", "--pd", cluster.address).err


@pytest.mark.thorough
def test_a_lock_that_stops_the_backup(tmp_path):
    with Cluster(1) as cluster, cluster.connect(timeout=HANG_S) as client:
        pd = Pd(cluster.address)
        pd.post("/config", {"backup-place": str(tmp_path), "backup-window": "1h"})
        assert wait_until(lambda: pd.backups().saved_until_s, HANG_S)
        txn = Committer(client)
        assert txn.prewrite(b"held", b"held")
        assert wait_until(lambda: "key held" in str(pd.holds()), HANG_S)
        said = run("status", "--pd", cluster.address).out
        assert "are rolled back" in flaredb(cluster, *re.search("run: flaredb (ctl hold end .*)", said)[1].split())
        assert wait_until(lambda: pd.backups().saved_until_s * 1000 > txn.start_ts >> 18, HANG_S)
        assert wait_until(lambda: not pd.backups().log_error, HANG_S)


@pytest.mark.thorough
def test_a_forgotten_transaction_across_a_change_of_leader():
    with Cluster(1, pds=3, tls=True) as cluster, Database(cluster.connect(timeout=HANG_S)) as db:
        pd = Pd(cluster.address, tls=cluster._running().tls)
        db.put(b"key", b"old")
        txn = db.transaction()
        assert txn.get(b"key") == b"old"
        assert wait_until(pd.holds, HANG_S)
        db.put(b"key", b"new")
        pd.post("/config", {"gc-life-time": "3s"})
        assert wait_until(lambda: any(hold.is_late and hold.name for hold in pd.holds()), HANG_S)
        status = json.loads(flaredb(cluster, "status", "-o", "json", code=1))
        assert re.match("Degraded: .*garbage collection is", status["sentence"])  # the disk may be slow, too
        [note] = [note for note in status["notes"] if "ctl hold end" in note]
        assert re.search(f"a transaction in .*pid {os.getpid()} on .* at 127.0.0.1 with the certificate ", note)
        assert status["late_holds"][0]["name"] in flaredb(cluster, "ctl", "hold", "show")

        flaredb(cluster, *note.partition("run: flaredb ")[2].split())
        cluster.kill_pd(cluster.pd_leader())

        def is_refused():
            try:
                db.new_id()
                assert txn.get_many([b"key", os.urandom(8)])[0] == b"old"
            except SnapshotTooOldError as error:
                return "an operator" in str(error)

        assert wait_until(is_refused, HANG_S)
        txn.put(b"key", b"lost update")
        with pytest.raises((SnapshotTooOldError, RequestRefusedError)):
            txn.commit()
        assert db.get(b"key") == b"new"
        assert status["late_holds"][0]["name"] not in [hold.name for hold in pd.holds()]
