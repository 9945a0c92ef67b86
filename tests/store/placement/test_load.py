"""What a store reports of its load: the regions' shares, and the keys that divide their requests."""

from itertools import count
from random import Random

import pytest
from bench.placement.workloads import insert

from flaredb.model.cluster import KEY_SAMPLES_MAX
from flaredb.model.commands import BatchGet, Get, Request, Scan, TxnRead, TxnWrite
from flaredb.model.cpu_load import CpuLoad, Obstacle
from flaredb.model.keys import decode_memcomparable, encode_memcomparable
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.orders import TransferLeader
from flaredb.store.messages import RequestsReceived
from flaredb.store.placement.cuts import find_cuts
from flaredb.store.placement.heartbeat import make_report
from flaredb.store.placement.load import PERIODS, REPORTED_MAX
from flaredb.store.placement.samples import SAMPLES_MAX, Sample, Sampler
from flaredb.txn.clauses import Clauses, Take, ValueCondition
from flaredb.txn.commands import ConditionalWrite, KvGet, Mutation, Op, Prewrite
from flaredb.wire.pd_convert import heartbeat_from_pb, heartbeat_to_pb
from tests.store.harness import Cluster, put, region

FULL = CpuLoad(0.95, 3, 1, 7)
WHOLE = region(1)


def key(number):
    return b"key-%08d" % number


def report(command_of, *, at_once=50, cpu=FULL, batches=80, replica_read=False):
    """Let the leader's sampler see the commands for a whole window."""
    cluster, rng = Cluster([WHOLE]), Random(1)
    load = cluster.await_leader(1).store.load
    load.end_period(cpu)
    for _ in range(PERIODS):
        for _ in range(batches):
            requests = [Request(None, command_of(rng), 1, 1, 11, 1, replica_read=replica_read) for _ in range(at_once)]
            load.sampler.offer(requests, 0)
        load.end_period(cpu)
    return load.report()


def best(found):
    return min(found.regions[0].cuts, key=lambda cut: max(cut.left, cut.right))


def prewrite(keys, primary=None, **more):
    return Prewrite([Mutation(Op.PUT, each) for each in keys], primary or keys[0], 1, 1, **more)


def transfer(one, other):
    return TxnWrite(prewrite((key(one), key(other)), try_one_pc=True), 30)


def test_the_cut_divides_the_requests_and_not_the_keys():
    found = report(lambda rng: Get(0, key(rng.randrange(1_000) if rng.random() < 0.9 else rng.randrange(10**6))))
    (load,) = found.regions
    assert (load.load, load.write_share) == (pytest.approx(0.95), 0)
    assert key(450) < best(found).key < key(660)
    assert max(best(found).left, best(found).right) < 0.58
    assert min(cut.left for cut in load.cuts) < 0.2


@pytest.mark.parametrize("replica_read", [False, True])
def test_pd_hears_which_reads_the_followers_have_too(replica_read):
    found = report(lambda _: TxnRead(KvGet(key(1), 1)), replica_read=replica_read)
    assert found.regions[0].replica_read_share == replica_read


def test_keys_of_transactions_are_cut_in_their_encoded_form():
    found = report(lambda rng: TxnRead(KvGet(key(rng.randrange(1_000)), 1)))
    assert key(400) < decode_memcomparable(best(found).key) < key(600)


@pytest.mark.thorough
def test_the_cut_avoids_the_keys_between_which_transactions_go():
    def within_a_tenant(rng):
        tenant = rng.choice((range(550), range(550, 1_000)))
        return transfer(rng.choice(tenant), rng.choice(tenant))

    found = report(within_a_tenant)
    assert key(549) < decode_memcomparable(best(found).key) <= key(550)
    assert best(found).left + best(found).right < 1.15
    assert found.regions[0].write_share == 1


@pytest.mark.thorough
def test_transfers_between_any_keys_make_a_split_costly():
    (load,) = report(lambda rng: transfer(rng.randrange(20_000), rng.randrange(20_000))).regions
    assert min(load.cuts, key=lambda cut: abs(cut.below - 0.5)).added > 0.7


@pytest.mark.thorough
def test_a_commit_spans_the_keys_that_it_has_read():
    def copy(rng):
        source, target = key(rng.randrange(20_000)), key(rng.randrange(20_000))
        clauses = Clauses(values=[ValueCondition(source, None)])
        return TxnWrite(
            ConditionalWrite([Mutation(Op.PUT, target)], target, 1, 1, try_one_pc=True, clauses=clauses), 30
        )

    (load,) = report(copy).regions
    assert min(load.cuts, key=lambda cut: abs(cut.below - 0.5)).added > 0.7


@pytest.mark.thorough
def test_a_take_spans_its_bounds():
    def claim_or_end(rng):
        target, take = key(rng.randrange(10_000, 20_000)), None
        if rng.random() < 0.5:
            target, take = key(rng.randrange(10_000)), Take(key(0), key(20_000), key(0), key(20_000), 0, b"", [])
        clauses = Clauses(take=take)
        return TxnWrite(
            ConditionalWrite([Mutation(Op.LOCK, target)], target, 1, 1, try_one_pc=True, clauses=clauses), 30
        )

    (load,) = report(claim_or_end).regions
    assert all(cut.added > 0.5 for cut in load.cuts if 0.3 < cut.below < 0.7)


@pytest.mark.thorough
def test_large_batches_over_all_keys_can_be_divided():
    cut = best(report(lambda rng: BatchGet(0, [key(rng.randrange(1_000)) for _ in range(64)]), at_once=4))
    assert max(cut.left, cut.right) < 0.62


@pytest.mark.thorough
def test_no_cut_divides_one_key_or_appends():
    numbers = count()
    for command_of, obstacle in (
        (lambda rng: Get(0, key(500 if rng.random() < 0.95 else rng.randrange(1_000))), Obstacle.ONE_KEY),
        (lambda rng: put(key(next(numbers)), b"v"), Obstacle.APPENDS),
        (lambda rng: put(key(10**7 - next(numbers)), b"v"), Obstacle.APPENDS),
    ):
        (load,) = report(command_of).regions
        assert (load.cuts, load.obstacle) == ((), obstacle)


@pytest.mark.thorough
def test_two_keys_or_two_ranges_with_appends_are_separated():
    assert best(report(lambda rng: Get(0, rng.choice((b"a", b"b"))))).key == b"b"
    numbers = count()
    cut = best(report(lambda rng: put(rng.choice((b"a", b"b")) + key(next(numbers)), b"v")))
    assert b"a" + key(15_000) < cut.key < b"b" + key(1_000)


@pytest.mark.parametrize("place", [b"%016x", b"%016d"])
def test_no_cut_lies_between_times_that_a_queue_is_about_to_pass(place):
    def cuts(fronts):
        keys = [rng.choice(fronts)(1_700_000_123_456 + 15 * at) for at in range(400)]
        return find_cuts(WHOLE, [Sample(1, each, each, each, 1.0, 1.0, True, True, False) for each in keys])

    rng = Random(1)
    due, claimed, job = (
        lambda ms, stem=stem, delay=delay: stem + place % ((ms + delay) << 18)
        for stem, delay in ((b"q/due/", 0), (b"q/due/", 60_000), (b"q/job/", 0))
    )
    assert cuts([due, claimed]) == ((), Obstacle.APPENDS)
    assert [decode_memcomparable(cut.key) for cut in cuts([due, claimed, job])[0]] == [b"q/j"]


@pytest.mark.thorough
def test_reads_of_a_table_are_cut_although_its_keys_ascend():
    numbers = count(100_000)
    found = report(lambda rng: Get(0, key(next(numbers) if rng.random() < 0.2 else rng.randrange(100_000))))
    assert max(best(found).left, best(found).right) < 0.6


@pytest.mark.thorough
def test_inserts_that_span_a_table_are_cut_at_each_eighth():
    (load,) = report(lambda rng: TxnWrite(prewrite(insert(rng).written, try_one_pc=True), 30), batches=20).regions
    assert [round(8 * cut.below) for cut in load.cuts] == list(range(1, 8))


@pytest.mark.parametrize(("primary", "share"), [(b"a", 0), (b"z", 1)])
def test_a_prewrite_is_secondary_if_its_primary_lies_in_another_region(primary, share):
    cluster = Cluster([region(1, b"", encode_memcomparable(b"m")), region(2, encode_memcomparable(b"m"), b"")])
    load = cluster.await_leader(1).store.load
    for _ in range(2):
        load.sampler.offer([Request(None, TxnWrite(prewrite([b"b"], primary), 30), 1, 1, 11, 1)] * 99, 0)
        load.end_period(FULL)
    assert load.report().regions[0].secondary_share == share


def test_a_caller_that_waits_for_each_answer_gains_nothing():
    (load,) = report(lambda rng: Get(0, key(rng.randrange(1_000))), at_once=1, batches=4_000).regions
    assert (load.cuts, load.obstacle) == ((), Obstacle.SERIAL)


def test_a_store_with_time_left_seeks_no_cuts():
    (load,) = report(lambda rng: Get(0, key(rng.randrange(1_000))), cpu=CpuLoad(0.5, 3, 1, 7)).regions
    assert (load.load, load.cuts) == (pytest.approx(0.5), ())


def test_a_few_requests_are_not_blamed_for_a_full_core():
    (load,) = report(lambda rng: Get(0, key(rng.randrange(1_000))), at_once=10).regions
    assert (load.load < 0.4, load.cuts, load.obstacle) == (True, (), Obstacle.UPKEEP)


def test_large_answers_count_as_work():
    cluster = Cluster([WHOLE])
    cluster.put(WHOLE, b"k", bytes(500_000))
    node = cluster.await_leader(1)
    node.store.load.end_period(FULL)
    for _ in range(60):
        cluster.get(WHOLE, b"k")
    node.store.load.end_period(FULL)
    assert node.store.load.report().regions[0].load == pytest.approx(0.95)


def test_work_as_a_follower_is_not_charged_to_the_regions_that_a_store_leads():
    cluster = Cluster([region(1, b"", b"m", stores=(1,)), region(2, b"m", b"", stores=(2, 3, 1))])
    node = cluster.await_leader(1)
    if cluster.await_leader(2) is node:
        cluster.order(2, TransferLeader((cluster.newest(2).peer_on(2),)))
    peer = node.store.awake[2]
    cluster.run_until(lambda: not peer.is_leader)
    node.store.load.end_period(FULL)
    node.store.load.sampler.offer([Request(None, Get(0, b"a"), 1, 1, 11, 1)] * 8_000, 0)
    peer.stats.traffic.keys_written += 80_000
    node.store.load.end_period(FULL)
    assert node.store.load.report().regions[0].load == pytest.approx(0.95 / 5, rel=0.2)


def test_a_store_samples_what_it_takes():
    cluster = Cluster([WHOLE])
    node = cluster.await_leader(1)
    load = node.store.load
    assert load.report() is None
    for _ in range(3):
        load.end_period(FULL)
    scans = [Scan(0, key(number * 7 % 100), b"", 256) for number in range(200)]
    cluster.step_node(node, [RequestsReceived([cluster.request(node, WHOLE, scan) for scan in scans])])
    load.end_period(FULL)
    assert key(35) < best(load.report()).key < key(65)


def test_a_store_reports_every_period_while_it_is_busy_and_once_afterwards():
    load = Cluster([WHOLE]).await_leader(1).store.load

    def reports(share):
        return [load.end_period(CpuLoad(share, 3, 1, 7)) for _ in range(8)]

    assert not any(reports(0.4))
    assert all(reports(0.95))
    assert reports(0.2) == [True] * 3 + [False] * 5
    assert not load.report().is_busy


@pytest.mark.parametrize(
    ("keys_of", "spans"),
    [
        pytest.param(lambda rng: [rng.randrange(1_000)], False, id="one key"),
        pytest.param(lambda rng: range(first := 10 * rng.randrange(100), first + 8), False, id="neighbours"),
        pytest.param(lambda rng: rng.sample(range(1_000), 3), True, id="any keys"),
    ],
)
def test_reads_of_keys_all_over_a_region_count_as_spanning_its_bounds(keys_of, spans):
    (load,) = report(lambda rng: BatchGet(0, [key(at) for at in keys_of(rng)]), batches=10).regions
    assert (load.secondary_share > 0.01) == spans


def test_a_steady_load_gets_one_search_for_cuts_in_each_window_and_a_changed_one_gets_more(monkeypatch):
    load, searches = Cluster([WHOLE]).await_leader(1).store.load, []
    monkeypatch.setattr(
        "flaredb.store.placement.load.find_cuts", lambda *given: searches.append(1) or find_cuts(*given)
    )

    def searches_in(periods, gets):
        searches.clear()
        for _ in range(periods):
            load.sampler.offer([Request(None, Get(0, key(at * 37 % 100)), 1, 1, 11, 1) for at in range(gets)], 0)
            load.end_period(FULL)
            load.report()
        return len(searches)

    searches_in(2 * PERIODS, 4_000)
    assert searches_in(2 * PERIODS, 4_000) == 2
    assert searches_in(PERIODS, 12_000) == PERIODS


def test_samples_are_bounded_and_stand_for_all_requests():
    sampler, batch = Sampler(), [Request(None, Get(0, b"k"), 1, 1, 11, 1)] * 1_000
    sampler.offer(batch, 0)
    assert sampler.begin() == ([], 1)
    for _ in range(3):
        for _ in range(1_000):
            sampler.offer(batch, 0)
        samples, stride = sampler.begin()
        assert SAMPLES_MAX // 2 <= len(samples) < SAMPLES_MAX
        assert len(samples) * stride == pytest.approx(10**6, rel=0.15)


def test_a_cut_is_no_longer_than_a_key_although_reads_may_name_longer_ones():
    found = report(lambda rng: Scan(0, key(rng.randrange(1_000)).ljust(KEY_SIZE_BYTES_MAX + 99), b"", 1))
    assert key(300) < best(found).key < key(700)
    assert max(len(cut.key) for cut in found.regions[0].cuts) <= KEY_SIZE_BYTES_MAX


@pytest.mark.parametrize(("cpu", "count"), [(FULL, REPORTED_MAX), (CpuLoad(0.4, 3, 1, 7), 0)])
def test_only_a_busy_store_reports_regions_with_little_load(cpu, count):
    cluster = Cluster([region(at, key(at) * (at > 1), key(at + 1) * (at < 40), stores=(1,)) for at in range(1, 41)])
    (load,) = {cluster.await_leader(at).store.load for at in range(1, 41)}
    for _ in range(PERIODS + 1):
        load.sampler.offer([Request(None, Get(0, key(at)), at, 1, 11, 1) for at in range(1, 41)] * 100, 0)
        load.end_period(cpu)
    assert len(load.report().regions) == count


@pytest.mark.thorough
@pytest.mark.parametrize(("steps", "at_once", "share"), [(1_500, 1, 0.86), (30, 200, 0.03), (30, 0, 0.08)])
def test_small_batches_show_as_the_fixed_cost_of_steps_and_long_steps_do_not(steps, at_once, share):
    cluster = Cluster([whole := region(1, b"", b"", stores=(1,))])
    node = cluster.await_leader(1)
    for _ in range(PERIODS + 1):
        for _ in range(steps):
            gets = [cluster.request(node, whole, Get(0, b"k")) for _ in range(at_once)]
            cluster.step_node(node, [RequestsReceived(gets)])
        node.store.load.end_period(FULL)
    assert node.store.load.report().step_share == pytest.approx(share, abs=0.04)


def test_a_small_quota_counts_as_the_whole_core():
    found = report(lambda rng: Get(0, key(rng.randrange(1_000))), cpu=CpuLoad(0.04, 0.001, 0.049, 7))
    assert found.is_saturated
    assert found.regions[0].cuts


def test_a_regions_heartbeat_samples_the_keys_of_its_whole_minute_also_on_a_quiet_store():
    store, quiet = Cluster([WHOLE]).await_leader(1).store, CpuLoad(0.01, 3, 1, 7)
    store.load.end_period(quiet)
    for period in range(40):
        commands = [TxnRead(KvGet(key(period), 5))] * 50 + [put(b"w" * 1_000, b"v")]
        store.load.sampler.offer([Request(None, command, 1, 1, 11, 1) for command in commands], 0)
        store.load.end_period(quiet)
    samples = heartbeat_from_pb(heartbeat_to_pb(make_report(store.config, store.peers[1], 0))).key_samples
    assert len(samples) <= KEY_SAMPLES_MAX
    assert {each.key for each in samples if each.is_write} == {b"w" * 128}
    early = sum(each.weight for each in samples if not each.is_write and decode_memcomparable(each.key) < key(20))
    assert early == pytest.approx(1_000, rel=0.1)
    assert not make_report(store.config, store.peers[1], 0).key_samples
