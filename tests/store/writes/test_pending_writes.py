"""What compare-and-swap sees of a batch that is not written yet, against a plain dict; and that ranges cost little."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.engine.memory import MemoryEngine
from flaredb.store.writes.pending import PendingWrites

KEYS = st.binary(min_size=1, max_size=1)
CFS = st.integers(0, 1)
PUTS = st.tuples(st.just("put"), CFS, KEYS, st.none() | st.binary(max_size=2))
RANGES = st.tuples(st.just("delete range"), CFS, KEYS, st.none() | KEYS)


@pytest.mark.thorough
@given(st.dictionaries(KEYS, st.binary(max_size=2)), st.lists(PUTS | RANGES, max_size=30))
def test_it_sees_what_the_batch_will_have_done(
    stored: dict[bytes, bytes], operations: list[tuple[str, int, bytes, bytes | None]]
) -> None:
    engine = MemoryEngine()
    batch = engine.batch()
    for key, value in stored.items():
        batch.put("default", key, value)
    engine.write(batch)
    pending = PendingWrites(engine)
    rows: dict[tuple[int, bytes], bytes | None] = {(0, key): value for key, value in stored.items()}
    for kind, cf, key, other in operations:
        if kind == "put":
            pending.keys[cf, key] = rows[cf, key] = other
        else:
            pending.delete_range(cf, key, other)
            for at, known in rows:
                if at == cf and key <= known and (other is None or known < other):
                    rows[at, known] = None
    for cf in (0, 1):
        for number in range(256):
            assert pending.get(cf, bytes((number,))) == rows.get((cf, bytes((number,))))


def test_many_ranges_beside_many_puts_take_little_time() -> None:
    pending = PendingWrites(MemoryEngine())
    began = time.process_time()
    for number in range(5_000):
        pending.keys[0, b"%d" % number] = b"v"
        pending.delete_range(0, b"a", b"b")
    assert time.process_time() - began < 0.5, "each range looked at every key: 2 s"
