"""Followers serve the synchronous client, and check its rights as the leader does."""

import pytest

import flaredb
from flaredb.client.core.txn.reads.replica_reads import ReplicaReads
from flaredb.client.runtime.clock import now_s
from flaredb.errors import RequestRefusedError
from flaredb.local.waiting import wait_until
from flaredb.sim.machines.eager_choice import EagerChoice
from tests.patience import HANG_S

from .rig import running

pytestmark = pytest.mark.process


def test_followers_serve_only_what_a_client_may_read(tmp_path, monkeypatch):
    by_leader = []
    monkeypatch.setattr(EagerChoice, "note_leader", lambda _choice, store_id, _began_s: by_leader.append(store_id))
    with running(tmp_path, stores=3) as rig:
        rig.db("operator").put_many({b"a/1": b"own", b"b/1": b"theirs"})
        rig.rights("grant", "a", "--prefix", "a/")
        rig.rights("enable")
        with flaredb.open(rig.url("a"), codec="utf-8", timeout=HANG_S) as db:
            ReplicaReads(EagerChoice(now_s)).turn_on(db.raw._client._core)

            def is_spread():
                by_leader.clear()
                assert [db.get("a/1") for _ in range(30)] == ["own"] * 30
                return 0 < len(by_leader) < 15

            assert wait_until(is_spread, HANG_S)
            for read in [
                lambda: db.get("b/1"),
                lambda: db.get_many(["a/1", "b/1"]),
                lambda: db.count(prefix="b/"),
            ] * 10:
                with pytest.raises(RequestRefusedError, match='client "a" may not'):
                    read()
