"""A store refuses what garbage collection has passed, whatever PD remembers. Here PD always says 0.

See docs/design/mvcc.md#gc.
"""

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.orders import TransferLeader
from flaredb.store.messages import SafePointRaised
from flaredb.txn.answers import Abort
from flaredb.txn.commands import BatchRollback
from flaredb.txn.commits import ReadCommits, behind
from flaredb.txn.rows import encode_key
from tests.store.index.test_costs import HOUR_MS, next_period
from tests.store.index.test_kept import Movable, index_rows
from tests.store.ranges.test_merge import merge

from .rig import KEY, OTHER, prewrite, write


def restart(rig):
    for store in (1, 2, 3):
        rig.crash(store)
        rig.restart(store)
    rig.leader = rig.await_leader(1)


def hand_over(rig):
    follower = rig.nodes[rig.leader.id % 3 + 1]
    rig.order(1, TransferLeader((rig.region.peer_on(follower.id),)))
    rig.leader = rig.run_until(lambda: rig.leader_of(1) is follower and follower)


def split_and_merge(rig):
    left, _ = rig.split(rig.region, encode_key(b"m"))
    rig.await_leader(left.id)
    merge(rig, left.id, 1)
    rig.run_for(200)
    restart(rig)


def is_watch_lost(rig, ts):
    return bool(rig.do(TxnRead(ReadCommits(rig.take_ts(), b"", b"", after=behind(ts)))).lost)


@pytest.mark.parametrize("way", [restart, hand_over, split_and_merge, Movable.lead_from_a_snapshot])
def test_the_safe_point_follows_the_rows(way):
    rig = Movable(HOUR_MS)
    old, late = rig.put(KEY, value=b"old"), rig.take_ts()
    rig.do(write(BatchRollback([OTHER], late)))
    rig.put(KEY, value=b"new")
    rig.leader.inbox.append(SafePointRaised(safe_point := rig.take_ts()))
    rig.run_until(lambda: not any(rig.rows(store, "txn-history") for store in (1, 2, 3)))
    way(rig)
    assert isinstance(rig.read(ts=old).error, Abort)
    assert [type(error) for error in rig.do(prewrite(late, OTHER)).errors] == [Abort]
    assert is_watch_lost(rig, old)
    assert (rig.read(ts=safe_point), is_watch_lost(rig, safe_point)) == (b"new", False)


def test_a_watch_is_lost_if_only_the_index_was_trimmed():
    rig = Movable(HOUR_MS)
    ts = rig.take_ts()
    rig.put(KEY)
    next_period(rig)
    for node in rig.live():
        node.inbox.append(SafePointRaised(rig.take_ts()))
    rig.run_until(lambda: not any(map(index_rows, rig.live())))
    rig.put(OTHER)
    restart(rig)
    assert is_watch_lost(rig, ts)
