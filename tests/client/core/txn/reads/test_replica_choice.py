"""The choice of a replica, from given times."""

from collections import Counter
from random import Random

import pytest

from flaredb.client.core.region_cache import Route
from flaredb.client.core.txn.reads.replica_choice import MEMORY_S, ReplicaChoice
from flaredb.model.region import Peer, Region, RegionEpoch

PEERS = tuple(Peer(10 + store_id, store_id) for store_id in (1, 2, 3))
ROUTE = Route(Region(1, b"", b"", RegionEpoch(1, 1), PEERS), PEERS[0], 1)


class Client:
    """Store 1 leads. When they are idle, all stores respond within 1 ms."""

    def __init__(self, busy=0.0):
        self.now_s = 0.0
        self.choice = ReplicaChoice(lambda: self.now_s, lambda: busy * self.now_s)
        self.read(1)
        for store_id in 2, 3:
            self.choice.followers[store_id].note_probe(0.002, 0.001)

    def read(self, took_ms, seconds=1, stores=(1,)):
        for _ in range(max(int(1_000 * seconds / took_ms), 1)):
            began_s, self.now_s = self.now_s, self.now_s + took_ms / 1_000
            for store_id in stores:
                self.choice.note_leader(store_id, began_s)

    def follow(self, store_id, took_ms):
        for _ in range(20):
            self.choice.followers[store_id].note(took_ms / 1_000)

    def shares(self):
        rng, helpers, chosen, began_s = Random(1), self.choice.helpers(ROUTE), Counter(), self.now_s
        for _ in range(3_000):
            self.now_s += 1
            chosen[(self.choice.choose(ROUTE, helpers, rng) or ROUTE).store_id] += 1
        self.now_s = began_s
        return pytest.approx([chosen[store_id] / 3_000 for store_id in (1, 2, 3)], abs=0.03)


def test_followers_share_the_reads_only_while_the_leader_has_a_queue():
    client = Client()
    assert client.shares() == [1, 0, 0]
    client.read(10)
    assert client.shares() == [1 / 3] * 3
    client.read(1)
    assert client.shares() == [1, 0, 0]


def test_one_long_read_is_no_queue():
    client = Client()
    client.read(500, seconds=0)
    assert client.shares() == [1, 0, 0]


def test_a_long_way_is_no_queue_once_the_short_one_is_forgotten():
    client = Client()
    client.read(60, seconds=2 * MEMORY_S + 1)
    assert client.shares() == [1, 0, 0]


def test_a_follower_that_lags_or_fails_gets_nothing_until_probes_find_it_quick():
    client = Client()
    client.read(10)
    client.follow(2, 90)
    assert client.shares() == [1 / 2, 0, 1 / 2]
    client.choice.followers[3].note_failure(0)
    assert client.shares() == [1, 0, 0]
    for store_id in 3, 2, 2, 2, 2:
        client.choice.followers[store_id].note_probe(0.002, 0.001)
    assert client.shares() == [1 / 3] * 3


def test_slower_followers_get_less_unless_they_have_shortened_the_queue():
    client = Client()
    client.read(10)
    client.follow(2, 18)
    client.follow(3, 14)
    assert client.shares() == [7 / 8, 1 / 24, 1 / 12]
    client.read(4)
    client.follow(2, 10)
    client.follow(3, 10)
    for _ in range(3):
        client.read(1, seconds=0)
        client.read(4, seconds=MEMORY_S)
        assert client.shares() == [1 / 3] * 3
    client.read(1, seconds=3)
    client.read(4)
    assert client.shares() == [1, 0, 0], "that was another load"


@pytest.mark.parametrize(("timestamp_ms", "share"), [(0.3, 1), (2, 1 / 2), (20, 1 / 20)])
def test_reads_of_several_keys_take_only_as_many_timestamps_as_cost_a_tenth_of_their_time(timestamp_ms, share):
    client, taken = Client(), 0
    client.read(10, seconds=5)
    for store_id in 2, 3:
        client.follow(store_id, 10)
    for _ in range(8):
        client.choice.note_timestamp(client.now_s - timestamp_ms / 1_000)
    for _ in range(1_000):
        client.read(10, seconds=0)
        taken += client.choice.is_worth_a_timestamp(ROUTE)
    assert taken / 1_000 == pytest.approx(share, abs=0.02)


def test_a_store_with_a_queue_of_its_own_gets_nothing_until_it_leads_no_more():
    client = Client()
    client.read(10, stores=(1, 2))
    assert client.shares() == [1 / 2, 0, 1 / 2]
    client.read(10, seconds=2)
    assert client.shares() == [1 / 3] * 3


def test_an_earlier_burst_does_not_excuse_a_follower_that_lags():
    client = Client()
    client.read(200, seconds=10)
    client.read(5, seconds=4)
    client.follow(2, 60)
    assert client.shares() == [1 / 2, 0, 1 / 2]


def test_an_earlier_even_load_does_not_keep_followers_from_a_hot_key():
    client = Client()
    client.read(60, seconds=3, stores=(1, 2, 3))
    client.read(1, seconds=3, stores=(1, 2, 3))
    client.read(10, seconds=0.8)
    assert client.shares() == [1 / 3] * 3


def test_a_busy_client_takes_only_a_long_queue_for_the_leaders():
    client = Client(busy=0.9)
    client.read(10)
    assert client.shares() == [1, 0, 0]
    client.read(50)
    assert client.shares() == [1 / 3] * 3


@pytest.mark.parametrize(("every_ms", "probes"), [(1, 4), (1_000, 100)])
def test_probes_are_rare_both_in_time_and_among_reads(every_ms, probes):
    choice = Client().choice
    assert sum(len(choice.begin_probes(ROUTE, number * every_ms)) for number in range(3_200)) == 2 * probes
