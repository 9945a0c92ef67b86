"""The index of abandoned writes, which the database and the raw client share."""

from random import Random

from flaredb.client.core.txn.state import key_ranges
from flaredb.client.core.txn.state.key_ranges import PendingWrites, WriteSet, holds

KEYS = [bytes([byte]) for byte in range(1, 20)]


def test_the_index_finds_exactly_the_overlapping_writes_and_stays_small(monkeypatch):
    monkeypatch.setattr(key_ranges, "INDEXED_KEYS_MAX", 2)
    rng, pending, model = Random(1), PendingWrites(), {}
    for number in range(500):
        keys = rng.sample(KEYS, rng.randrange(4))
        ranges = [(rng.choice(KEYS), rng.choice([b"", *KEYS]))] * (rng.random() < 0.3)
        covered = {*keys, *(key for key in KEYS for each in ranges if holds(each, key))}
        written = WriteSet(keys, ranges)
        found = {write for write, _ in pending.index.overlapping(written) if write in pending.writes}
        assert found == {write for write, others in model.items() if others & covered}
        pending.add(number, written)
        model[number] = covered
        while model and rng.random() < 0.5:
            pending.discard(ended := rng.choice(list(model)))
            del model[ended]
        assert pending.index.size <= 2 * len(model)
