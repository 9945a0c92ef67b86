"""A follower serves reads of the database with the leader's guarantees."""

import pytest

from flaredb.model.commands import Get, TxnRead
from flaredb.model.errors import EpochNotMatch, NotLeader
from flaredb.model.keys import encode_memcomparable
from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.raft import MessageType
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.messages import RaftReceived, SafePointRaised, TimestampGranted
from flaredb.store.reads import follower_reads
from flaredb.txn.answers import Abort, Locked
from flaredb.txn.commands import (
    MAX_TS,
    CollectGarbage,
    CountKeys,
    Isolation,
    KvBatchGet,
    KvGet,
    KvScan,
    Mutation,
    Op,
    Prewrite,
    ScanLock,
)
from flaredb.txn.times import physical_ms
from flaredb.wire.peers.messages import ExtraMessage, ReadIndexRequest, ReadIndexResponse
from tests.store.harness import CONFIG, put
from tests.store.txn.rig import KEY, OTHER, TTL_MS, Rig, prewrite, write

CHOOSING = pytest.mark.parametrize("kind", ["try_one_pc", "use_async_commit"])


class Followers(Rig):
    def __init__(self, config=CONFIG, stores=3):
        super().__init__(config, stores=stores)
        self.follower, self.third, *_ = (node for node in self.live() if node is not self.leader)
        assert not self.do(prewrite(self.take_ts(), KEY, try_one_pc=True)).errors
        assert self.follow(KvGet(KEY, self.take_ts())) == b"v"
        self.sent.clear()

    def ask_follower(self, read):
        return self.send(self.follower, self.region, TxnRead(read), replica_read=True)

    def follow(self, read):
        return self.answered(self.ask_follower(read), self.follower)

    def hold(self, is_held):
        """Keep such messages in the network. Returns the list of them."""
        held = []
        self.drop = lambda message: is_held(message) and not held.append(message)
        return held

    def deliver(self, held):
        self.drop = lambda _: False
        for message in held:
            self.nodes[message.to_store].inbox.append(RaftReceived([message]))

    @property
    def requests(self):
        return [each for each in self.sent if type(each) is ReadIndexRequest]


@pytest.fixture
def rig():
    return Followers()


def newest(key=KEY):
    return KvGet(key, MAX_TS, isolation=Isolation.RC_CHECK_TS)


def is_append(message):
    return not isinstance(message, ExtraMessage) and message.message.msg_type is MessageType.MsgAppend


def chosen_ts(answer):
    return max(answer.one_pc_commit_ts, answer.min_commit_ts)


def test_it_serves_gets_scans_and_counts_that_share_one_request(rig):
    before = rig.take_ts()
    rig.put(OTHER)
    ts = rig.take_ts()
    reads = KvGet(OTHER, before), newest(OTHER), KvBatchGet([KEY, OTHER], ts), KvScan(b"", b"", 9, ts)
    tokens = [rig.ask_follower(read) for read in (*reads, CountKeys(b"", b"", ts))]
    old, new, batch, scan, count = (rig.answered(token, rig.follower) for token in tokens)
    assert (old, new, count.tally.keys) == (None, b"v", 2)
    assert batch.pairs == scan.pairs == [(KEY, b"v"), (OTHER, b"v")]
    assert len(rig.requests) == 1
    assert rig.follower.store.traffic().keys_read >= 6


@pytest.mark.parametrize(
    "read", [ScanLock(1), KvScan(b"", b"", 9, MAX_TS, isolation=Isolation.RC_CHECK_TS, page_bytes=99)]
)
def test_other_reads_are_left_to_the_leader(rig, read):
    assert type(rig.follow(read)) is NotLeader


@CHOOSING
@pytest.mark.parametrize("has_timestamp", [True, False])
def test_no_later_commit_slips_below_a_read(rig, kind, has_timestamp):
    delayed = prewrite(rig.take_ts(), KEY, value=b"new", **{kind: True})
    ts = [rig.take_ts() for _ in range(5)][-1]
    assert rig.follow(KvGet(KEY, ts) if has_timestamp else newest()) == b"v"
    assert chosen_ts(rig.do(delayed)) > ts


@CHOOSING
def test_a_read_waits_for_a_commit_that_has_chosen_its_timestamp(rig, kind):
    held = rig.hold(is_append)
    committing = rig.ask(prewrite(rig.take_ts(), KEY, value=b"new", **{kind: True}))
    rig.run_until(lambda: held)
    reading = rig.ask_follower(KvGet(KEY, ts := rig.take_ts()))
    rig.run_for(50)
    assert reading not in rig.follower.answers
    rig.deliver(held)
    assert chosen_ts(rig.answered(committing)) <= ts
    seen = rig.answered(reading, rig.follower)
    assert seen == b"new" if kind == "try_one_pc" else type(seen.error) is Locked


def test_a_stream_of_commits_starves_no_read_and_a_stream_of_gets_no_commit(rig):
    reading, writing = rig.ask_follower(KvGet(KEY, rig.take_ts())), None
    for number in range(40):
        rig.ask(prewrite(rig.take_ts(), b"%d" % number, try_one_pc=True))
        rig.ask_follower(newest())
        rig.send(rig.third, rig.region, TxnRead(newest()), replica_read=True)
        writing = writing or (number > 5 and rig.ask(prewrite(rig.take_ts(), KEY, try_one_pc=True)))
        rig.round()
    assert rig.follower.answers[reading] == b"v"
    assert rig.leader.answers[writing].one_pc_commit_ts


def test_a_get_without_a_timestamp_does_not_pass_a_commit_that_waits(rig):
    assert rig.follow(newest()) == b"v"
    rig.grants_timestamps = False
    rig.ask(prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True))
    refused, served = rig.ask_follower(newest()), rig.ask_follower(newest(OTHER))
    assert rig.answered(refused, rig.follower).error is not None
    assert rig.answered(served, rig.follower) is None


def test_a_new_leader_commits_above_the_reads_that_the_old_one_has_noted(rig):
    delayed = prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True)
    assert rig.follow(KvGet(KEY, ts := [rig.take_ts() for _ in range(5)][-1])) == b"v"
    rig.order(1, TransferLeader((rig.region.peer_on(rig.third.id),)))
    rig.run_until(lambda: rig.leader_of(1) is rig.third)
    assert rig.call(rig.third, rig.region, delayed).one_pc_commit_ts > ts


def test_a_follower_that_makes_a_quorum_with_its_leader_needs_no_round(rig):
    rig.drop = lambda message: not isinstance(message, ExtraMessage)
    assert rig.follow(newest()) == b"v"


def test_a_response_of_an_earlier_term_is_not_used(rig):
    held = rig.hold(lambda message: type(message) is ReadIndexResponse)
    reading = rig.ask_follower(newest())
    rig.run_until(lambda: held)
    held[0].term -= 1
    rig.deliver(held)
    assert type(rig.answered(reading, rig.follower)) is NotLeader


def test_a_leader_that_is_cut_off_with_one_of_four_followers_names_no_index():
    rig = Followers(stores=5)
    rig.drop = lambda message: not isinstance(message, ExtraMessage) and message.to_store == rig.leader.id
    rig.follow(newest())
    assert rig.requests[0].to_store == rig.leader.id
    responses = [each for each in rig.sent if type(each) is ReadIndexResponse and each.from_store == rig.leader.id]
    assert not any(each.index for each in responses)


def test_a_timestamp_that_pd_has_not_issued_does_not_reach_the_leader(rig):
    ahead = rig.take_ts() + (60_000 << 18)
    assert type(rig.follow(KvGet(KEY, ahead)).error) is Abort
    assert rig.follow(newest()) == b"v"
    assert rig.leader.store.read_times.issued_ts < ahead


def test_a_read_below_the_safe_point_is_refused(rig):
    old = rig.take_ts()
    rig.follower.inbox.append(SafePointRaised(rig.take_ts()))
    assert type(rig.follow(KvGet(KEY, old)).error) is Abort


def test_so_is_one_below_a_collection_that_the_follower_knows_only_from_the_log(rig):
    old = rig.take_ts()
    rig.put(KEY, value=b"new")
    rig.leader.inbox.append(SafePointRaised(safe_point := rig.take_ts()))
    rig.do(write(CollectGarbage(safe_point, [KEY])))
    assert type(rig.follow(KvGet(KEY, old)).error) is Abort
    assert rig.follower.store.read_times.pd_safe_point < old


def expiring(rig, after_ms, value=b"brief", **fields):
    ts = rig.take_ts()
    mutation = Mutation(Op.PUT, OTHER, value, expires_ms=physical_ms(ts) + after_ms)
    return write(Prewrite([mutation], OTHER, ts, TTL_MS, try_one_pc=True, **fields))


def test_a_get_without_a_timestamp_sees_what_has_expired(rig):
    assert not rig.do(expiring(rig, 300)).errors
    assert rig.follow(newest(OTHER)).value == b"brief"
    rig.run_for(300)
    assert rig.follow(newest(OTHER)) is None


def test_a_get_of_a_value_that_expires_ends_although_the_store_keeps_asking_a_pd_that_is_nearer(rig):
    assert not rig.do(expiring(rig, 5_000)).errors
    reading, pd_time = rig.ask_follower(newest(OTHER)), rig.follower.store.pd_time
    rig.grants_timestamps = False
    for _ in range(5):
        held = rig.hold(lambda message: type(message) is ReadIndexResponse)
        for _ in range(3):
            rig.follower.inbox.append(TimestampGranted(pd_time.next_number - 1, rig.take_ts(), signing_key=None))
            pd_time.request_brief()  # as for the writes of the regions that it leads
            rig.round()
        rig.deliver(held)
        rig.round()
    assert len(rig.requests) == 2
    assert rig.follower.answers[reading].value == b"brief"


def test_it_finds_no_value_expired_whose_life_was_extended_in_time(rig):
    assert not rig.do(expiring(rig, 100)).errors
    held = rig.hold(lambda message: type(message) is ReadIndexResponse)
    reading = rig.ask_follower(newest(OTHER))
    rig.run_until(lambda: held)
    rig.drop = lambda message: message.to_store == rig.follower.id and is_append(message)
    assert not rig.do(expiring(rig, 60_000)).errors
    rig.run_for(100)
    rig.ask_follower(KvGet(KEY, rig.take_ts()))
    rig.round()
    rig.follower.store.read_times.note(rig.follower.store.read_times.issued_ts)  # as a read of another region does
    rig.deliver(held)
    assert rig.answered(reading, rig.follower).value == b"brief"


@pytest.mark.parametrize("held_type", [ReadIndexRequest, ReadIndexResponse])
def test_a_split_during_the_round_refuses_the_read(rig, held_type):
    held = rig.hold(lambda message: type(message) is held_type)
    reading = rig.ask_follower(KvScan(b"", b"", 9, rig.take_ts()))
    rig.run_until(lambda: held)
    rig.split(rig.region, encode_memcomparable(b"m"))
    assert type(rig.answered(reading, rig.follower)) is EpochNotMatch
    rig.deliver(held)
    assert rig.follow(KvGet(OTHER, rig.take_ts())) is None


def test_a_follower_that_has_missed_a_split_gets_no_index(rig):
    whole = rig.region
    rig.drop = lambda message: message.to_store == rig.follower.id and is_append(message)
    rig.split(whole, encode_memcomparable(b"m"))
    assert type(rig.call(rig.follower, whole, TxnRead(newest()), replica_read=True)) is NotLeader
    assert len(rig.requests) == 1


def test_a_follower_that_lags_names_the_leader_after_a_short_wait(rig):
    rig.drop = lambda message: message.to_store == rig.follower.id and is_append(message)
    rig.put(KEY, value=b"new")
    began_ms, refusal = rig.now_ms, rig.follow(newest())
    assert (type(refusal), refusal.leader.store_id) == (NotLeader, rig.leader.id)
    assert rig.now_ms - began_ms < follower_reads.LAG_MS + 100
    began_ms = rig.now_ms
    assert type(rig.follow(newest())) is NotLeader
    assert rig.now_ms - began_ms < 50, "it knows now that it lags"
    rig.drop = lambda _: False
    rig.run_for(2_000)
    assert rig.follow(newest()) == b"new"


@pytest.mark.parametrize("is_full", [True, False])
def test_with_a_full_or_slow_disk_it_serves_what_it_has_and_refuses_the_rest_at_once(rig, is_full, monkeypatch):
    store = rig.follower.store
    if is_full:
        store.space.note_lack()
    else:
        monkeypatch.setattr(store.speed, "_judge", lambda _now_ms: True)
        store.speed.has_slow_disk = True
    assert rig.follow(newest()) == b"v"
    rig.drop = lambda message: message.to_store == rig.follower.id and is_append(message)
    rig.put(KEY, value=b"new")
    began_ms = rig.now_ms
    assert type(rig.follow(newest())) is NotLeader
    assert rig.now_ms - began_ms < 50


def test_a_response_that_overtakes_its_entries_needs_no_heartbeat(rig):
    held = rig.hold(lambda message: message.to_store == rig.follower.id and not isinstance(message, ExtraMessage))
    assert not rig.do(prewrite(rig.take_ts(), KEY, value=b"new", try_one_pc=True)).errors
    reading = rig.ask_follower(newest())
    rig.run_until(lambda: any(type(each) is ReadIndexResponse for each in rig.sent))
    rig.round()
    rig.follower.inbox.append(RaftReceived([next(filter(is_append, held))]))
    assert rig.answered(reading, rig.follower) == b"new"


def test_a_lost_request_is_repeated_but_many_reads_make_no_storm(rig):
    rig.drop = lambda message: type(message) is ReadIndexRequest
    for _ in range(200):
        reading = rig.ask_follower(newest())
        rig.round()
    assert 2 <= len(rig.requests) <= 1 + 200 * 5 // rig.follower.store._round_patience_ms
    rig.drop = lambda _: False
    assert rig.answered(reading, rig.follower) == b"v"


def test_a_request_has_a_limited_size(rig):
    tokens = [rig.ask_follower(newest(b"%04d" % number * 500)) for number in range(50)]
    assert [rig.answered(token, rig.follower) for token in tokens] == [None] * 50
    assert max(sum(map(len, each.keys)) for each in rig.requests) < follower_reads.KEYS_BYTES_MAX + 2_000


def test_a_raw_read_joins_the_round(rig):
    rig.call(rig.leader, rig.region, put(b"raw", b"1"))
    tokens = rig.send(rig.follower, rig.region, Get(0, b"raw"), replica_read=True), rig.ask_follower(newest())
    assert [rig.answered(token, rig.follower) for token in tokens] == [b"1", b"v"]


def test_a_read_wakes_the_region_which_then_hibernates_again():
    rig = Followers(CONFIG.changed(hibernate_regions=True))
    for _ in range(2):
        rig.run_until(lambda: all(type(node.store.peers[1]) is Hibernated for node in rig.live()), 60_000)
        assert rig.follow(newest()) == b"v"


def test_its_reads_stay_in_the_counts_of_the_store_when_the_replica_leaves(rig):
    store = rig.follower.store
    before = store.traffic()
    rig.change(1, (ChangeKind.REMOVE_NODE, rig.region.peer_on(store.store_id)))
    rig.run_until(lambda: not store.peers)
    assert before.keys_read > 0
    assert store.traffic() == before
