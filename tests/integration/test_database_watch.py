"""A database's watch on real processes, with the official client as the writer."""

import asyncio

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb.model.keys import encode_memcomparable
from flaredb.testing import Cluster
from tests.client.raw.test_watch import split
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]
KEYS = [b"a", b"m", b"z"]


def test_every_commit_comes_whole_and_in_order_through_a_split_and_the_death_of_a_leader():
    with (
        Cluster(stores=3) as cluster,
        flaredb.open(cluster.url, timeout=HANG_S) as db,
        connected(cluster.txn_address, "TransactionClient") as official,
    ):
        watch = db.watch()
        first = watch.revision

        def expect(watch, numbers):
            for number in numbers:
                done = watch.next_transaction(HANG_S)
                assert [(event.key, event.value) for event in done.events] == [(key, b"%d" % number) for key in KEYS]

        for number in range(8):
            if number == 4:
                asyncio.run(split(cluster.address, encode_memcomparable(b"b"), b"n"))
            txn = official.begin(pessimistic=number % 2 == 1)
            for key in KEYS:
                txn.put(key, b"%d" % number)
            txn.commit()
            expect(watch, [number])
        cluster.kill(cluster.leader(b"m"))
        db.put_many(dict.fromkeys(KEYS, b"8"))
        expect(watch, [8])
        expect(db.watch(after=first), range(9))
