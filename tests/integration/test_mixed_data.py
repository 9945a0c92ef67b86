"""Raw and transactional data between each other, and regions that begin anywhere: every client sees all of its own."""

from pathlib import Path
from random import Random

import pytest
from bench.harness.official_client import connected

import flaredb
from flaredb import Database
from flaredb.model.keys import encode_memcomparable, split_point
from tests.integration.cluster import CALM, Cluster
from tests.marks import nightly_after
from tests.patience import HANG_S

pytestmark = pytest.mark.process
KEYS = [
    *(b"order/%02d" % number for number in range(30)),
    *(b"user/%04d" % number for number in range(30)),
    *(encode_memcomparable(b"user/%04d" % number) for number in range(0, 30, 3)),
    b"\0",
    b"\xff" * 9,
]


def borders(rng: Random) -> list[bytes]:
    """Where regions begin: at raw keys, at encoded ones, and beside them."""
    found = set()
    while len(found) < 14:
        key = rng.choice(KEYS)
        found.add(
            split_point(
                rng.choice((key, encode_memcomparable(key), key[:-1], key + b"\0", encode_memcomparable(key) + b"1"))
            )
        )
    return sorted(found - {b""})


@pytest.mark.parametrize("seed", nightly_after(1, range(3)))
def test_every_client_sees_all_of_its_own_data(seed: int, tmp_path: Path) -> None:
    rng = Random(seed)
    raw, txn = (sorted(rng.sample(KEYS, 50)) for _ in range(2))
    split_keys = [f"hex:{key.hex()}" for key in borders(rng)]
    with Cluster(tmp_path, stores=1, split_keys=split_keys, config=CALM) as running:
        with flaredb.connect(running.pd_address, timeout=HANG_S) as db:
            db.put_many(dict.fromkeys(raw, b"raw"))
            with Database(db).transaction() as writes:
                writes.put_many(dict.fromkeys(txn, b"txn"))
        for _ in range(20):
            start, end = sorted(rng.sample([b"", *KEYS], 2))
            wanted_raw, wanted_txn = ([key for key in keys if start <= key < end] for keys in (raw, txn))
            with flaredb.connect(running.pd_address, timeout=HANG_S) as db:  # it knows no region yet
                assert list(db.scan(start, end, keys_only=True)) == wanted_raw
                assert list(db.scan(start, end, keys_only=True, reverse=True)) == wanted_raw[::-1]
                assert db.count(start, end) == len(wanted_raw)
                with Database(db).snapshot() as now:
                    assert list(now.scan(start, end, keys_only=True)) == wanted_txn
                    assert list(now.scan(start, end, keys_only=True, reverse=True)) == wanted_txn[::-1]
        with connected(running.pd_address) as official:
            assert [key for key, _ in official.scan(b"", end=b"", limit=1_000)] == raw
        with connected(running.pd_address, "TransactionClient") as official:
            found = official.snapshot(official.current_timestamp(), pessimistic=False)
            rows = found.scan(b"", end=b"", limit=1_000, include_start=True, include_end=False)
            assert [key for key, _ in rows] == txn
