"""What every client does, whatever is behind it: the same tests run in memory and against real clusters.

``db`` is a synchronous client whose key space is empty.
"""

import math
import random
import time
from collections.abc import Callable
from typing import Any

import pytest

from flaredb.errors import ConfigError, KeyTooLargeError, RequestRefusedError, ValueTooLargeError, WatchLostError
from tests.patience import HANG_S


def eventually(condition: Callable[[], bool]) -> None:
    """Wait until the condition holds."""
    deadline_s = time.monotonic() + HANG_S
    while not condition():
        assert time.monotonic() < deadline_s


class Behaviour:
    """Tests of the calls; a class that inherits it has a fixture ``db``."""

    prefix = b""
    """That of ``db`` if it is a view. Errors and sizes are those of whole keys."""

    def test_a_value_is_what_was_put_last(self, db: Any) -> None:
        assert db.get(b"k") is None
        db.put(b"k", b"1")
        db.put(b"k", b"2")
        assert db.get(b"k") == b"2"
        db.delete(b"k")
        assert db.get(b"k") is None
        db.delete(b"k")

    def test_an_empty_value_is_a_value(self, db: Any) -> None:
        db.put(b"k", b"")
        assert db.get(b"k") == b""
        assert db.get_many([b"k", b"no"]) == [b"", None]
        assert list(db.scan()) == [(b"k", b"")]

    def test_any_bytes_are_a_key(self, db: Any) -> None:
        keys = [b"\x00", b"\x00\x00", b"L", b"L\x00", b"\xff" * 3, bytes(range(256)), b"k" * (8192 - len(self.prefix))]
        db.put_many((key, key[::-1]) for key in keys)
        assert list(db.scan(keys_only=True)) == sorted(keys)
        assert db.get_many(keys) == [key[::-1] for key in keys]

    def test_buffers_are_taken_and_bytes_come_back(self, db: Any) -> None:
        db.put(bytearray(b"k"), memoryview(b"value"))
        assert type(db.get(memoryview(b"k"))) is bytes
        assert db.get(b"k") == b"value"

    def test_many_values_come_in_the_order_of_their_keys(self, db: Any) -> None:
        db.put_many({b"a": b"1", b"Z": b"2"})
        assert db.get_many([b"Z", b"no", b"a", b"Z"]) == [b"2", None, b"1", b"2"]
        assert list(db.get_dict([b"Z", b"no", b"a", b"Z"]).items()) == [(b"Z", b"2"), (b"a", b"1")]
        assert db.get_many([]) == []
        assert db.get_dict([]) == {}

    def test_batches_of_any_size(self, db: Any) -> None:
        pairs = {b"%06d" % number: b"v%d" % number for number in range(3_000)}
        pairs |= {b"X%06d" % number: b"w" * 2_000 for number in range(1_000)}
        db.put_many(pairs)
        assert db.get_many(list(pairs)) == list(pairs.values())
        assert db.count() == 4_000
        db.delete_many([key for key in pairs if key.endswith(b"7")])
        assert db.count() == 3_600
        db.put_many({})
        db.delete_many([])

    def test_of_a_key_given_twice_the_last_value_counts(self, db: Any) -> None:
        db.put_many([(b"k", b"1"), (b"j", b"x"), (b"k", b"2")])
        assert db.get(b"k") == b"2"

    def test_scans(self, db: Any) -> None:
        keys = sorted(b"%c%03d" % (letter, number) for letter in b"AKLMz" for number in range(150))
        db.put_many((key, key.lower()) for key in keys)
        rows = [(key, key.lower()) for key in keys]
        assert list(db.scan()) == rows
        assert list(db.scan(reverse=True)) == rows[::-1]
        assert list(db.scan(b"K", b"M")) == [row for row in rows if b"K" <= row[0] < b"M"]
        assert list(db.scan(b"K", b"M", reverse=True)) == [row for row in rows[::-1] if b"K" <= row[0] < b"M"]
        assert list(db.scan(start=b"K", limit=7)) == [row for row in rows if row[0] >= b"K"][:7]
        assert list(db.scan(None, b"K", reverse=True, limit=160)) == [row for row in rows[::-1] if row[0] < b"K"][:160]
        assert list(db.scan(prefix=b"L", keys_only=True)) == [key for key in keys if key.startswith(b"L")]
        assert list(db.scan(b"L", b"L")) == []
        assert list(db.scan(b"M", b"L")) == []
        assert list(db.scan(limit=0)) == []
        assert list(db.scan(b"L010", b"L010\x00")) == [(b"L010", b"l010")]

    def test_a_scan_is_lazy_and_ends_where_one_stops(self, db: Any) -> None:
        db.put_many({b"%05d" % number: b"" for number in range(500)})
        rows = db.scan()
        assert next(rows) == (b"00000", b"")
        db.delete_range(everything=True)
        assert len(list(rows)) < 500
        assert list(rows) == []

    @pytest.mark.thorough
    def test_a_scan_like_a_model(self, db: Any) -> None:
        rng = random.Random(7)
        model = {rng.randbytes(rng.randint(1, 3)): rng.randbytes(rng.randint(0, 9)) for _ in range(800)}
        db.put_many(model)
        for _ in range(25):
            low, high = sorted((rng.randbytes(2), rng.randbytes(2)))
            limit = rng.choice((None, 1, 5, 64, 65, 300))
            expected = sorted(row for row in model.items() if low <= row[0] < high)
            assert list(db.scan(low, high, limit=limit)) == expected[:limit]
            assert list(db.scan(low, high, limit=limit, reverse=True)) == expected[::-1][:limit]
            assert db.count(low, high) == len(expected)

    def test_compare_and_swap(self, db: Any) -> None:
        assert not db.compare_and_swap(b"k", b"old", b"new")
        result = db.compare_and_swap(b"k", None, b"1")
        assert (result.swapped, result.previous) == (True, None)
        result = db.compare_and_swap(b"k", None, b"2")
        assert (result.swapped, result.previous) == (False, b"1")
        result = db.compare_and_swap(b"k", b"1", b"")
        assert (bool(result), result.previous, db.get(b"k")) == (True, b"1", b"")
        assert not db.compare_and_swap(b"k", None, b"x"), "an empty value is not absence"
        assert db.compare_and_swap(b"k", b"", None)
        assert db.get(b"k") is None

    def test_put_if_absent(self, db: Any) -> None:
        assert db.put_if_absent(b"k", b"1") is True
        assert db.put_if_absent(b"k", b"2") is False
        assert db.get(b"k") == b"1"

    def test_counters(self, db: Any) -> None:
        assert [db.increment(b"n"), db.increment(b"n", 41), db.increment(b"n", -2)] == [1, 42, 40]
        assert (db.get(b"n"), db.maximum(b"n", 7), db.maximum(b"n", 50), db.minimum(b"n", -3)) == (b"40", 40, 50, -3)
        db.put(b"text", b"01")
        with pytest.raises(ValueError, match="integers of 64 bits"):
            db.increment(b"n", 10**20)
        for call in (lambda: db.increment(b"text"), lambda: db.minimum(b"text", 1)):
            with pytest.raises(RequestRefusedError, match="not an integer"):
                call()
        db.put(b"most", b"%d" % (2**63 - 1))
        with pytest.raises(RequestRefusedError, match="64 bits"):
            db.increment(b"most")
        with pytest.raises(TypeError, match="integers"):
            db.increment(b"n", 1.5)
        assert (db.get(b"text"), db.get(b"n")) == (b"01", b"-3")

    def test_exchanges(self, db: Any) -> None:
        assert [db.get_and_set(b"k", b"1"), db.get_and_set(b"k", b""), db.get_and_delete(b"k")] == [None, b"1", b""]
        assert (db.get_and_delete(b"k"), db.get(b"k")) == (None, None)
        assert [db.append(b"log", b"ab"), db.append(b"log", b""), db.append(b"log", b"c", cf="write")] == [2, 2, 1]
        assert db.get(b"log") == b"ab"

    def test_a_changed_value_expires_as_before(self, db: Any) -> None:
        db.increment(b"n", ttl=100)
        db.increment(b"n", ttl=9_000)
        assert 90 < db.ttl(b"n") <= 100
        db.get_and_set(b"n", b"5", ttl=50)
        assert 40 < db.ttl(b"n") <= 50
        db.get_and_set(b"n", b"5")
        assert db.ttl(b"n") == math.inf

    def test_delete_range(self, db: Any) -> None:
        db.put_many(dict.fromkeys((b"A", b"K", b"L", b"La", b"M", b"z"), b""))
        db.delete_range(b"K", b"M")
        assert list(db.scan(keys_only=True)) == [b"A", b"M", b"z"]
        db.delete_range(prefix=b"z")
        db.delete_range(b"M", b"M")
        db.delete_range(None, b"B")
        assert list(db.scan(keys_only=True)) == [b"M"]
        for empty in ({}, {"prefix": b""}, {"start": b""}, {"start": b"A", "end": b""}, {"end": b""}):
            with pytest.raises(ValueError, match=r"would delete .*; if you want that"):
                db.delete_range(**empty)
        with pytest.raises(ValueError, match="not both"):
            db.delete_range(prefix=b"M", everything=True)
        assert db.count() == 1
        db.delete_range(everything=True)
        assert db.count() == 0

    def test_count_and_checksum(self, db: Any) -> None:
        db.put_many({b"A1": b"x", b"A2": b"yy", b"Z": b""})
        assert (db.count(), db.count(prefix=b"A"), db.count(b"A2", b"Z"), db.count(start=b"q")) == (3, 2, 1, 0)
        whole, part, rest = db.checksum(), db.checksum(prefix=b"A"), db.checksum(start=b"B")
        assert (whole.rows, whole.size_bytes) == (3, 8 + 3 * len(self.prefix))
        assert whole.checksum == part.checksum ^ rest.checksum
        db.put(b"Z", b"z")
        assert db.checksum().checksum != whole.checksum

    def test_column_families_are_apart(self, db: Any) -> None:
        db.put(b"k", b"d")
        db.put(b"k", b"l", cf="lock")
        db.put_many({b"j": b"w", b"k": b"w"}, cf="write")
        assert [db.get(b"k", cf=cf) for cf in ("default", "lock", "write")] == [b"d", b"l", b"w"]
        assert [db.count(cf=cf) for cf in ("default", "lock", "write")] == [1, 1, 2]
        assert db.compare_and_swap(b"k", b"l", b"m", cf="lock")
        db.delete_many([b"j", b"k"], cf="write")
        db.delete(b"k", cf="lock")
        assert [list(db.scan(keys_only=True, cf=cf)) for cf in ("default", "lock", "write")] == [[b"k"], [], []]
        with pytest.raises(ConfigError, match="use one of default, lock, write"):
            db.get(b"k", cf="raft")

    @pytest.mark.thorough
    def test_values_that_expire(self, db: Any) -> None:
        db.put(b"a", b"v", ttl=0.5)
        db.put_many({b"b": b"v", b"Z": b"v"}, ttl=60)
        assert db.put_if_absent(b"c", b"v", ttl=60)
        assert db.compare_and_swap(b"c", b"v", b"w", ttl=1)
        db.put(b"d", b"v")
        assert [db.ttl(key) for key in (b"d", b"nothing")] == [math.inf, None]
        assert 55 < db.ttl(b"b") <= 60
        assert [db.expire(b"b", 1), db.persist(b"Z"), db.expire(b"nothing", 1), db.persist(b"nothing")] == [
            True,
            True,
            False,
            False,
        ]
        assert (db.ttl(b"Z"), db.get(b"b")) == (math.inf, b"v")
        eventually(lambda: list(db.scan(keys_only=True)) == [b"Z", b"d"])
        assert (db.get(b"a"), db.ttl(b"b"), db.count()) == (None, None, 2)
        with pytest.raises(RequestRefusedError, match="default can have a ttl"):
            db.put(b"k", b"v", ttl=1, cf="lock")

    def test_a_watch_returns_what_changes(self, db: Any) -> None:
        def read(watch: Any, count: int) -> list[tuple[bytes, bytes | None, bytes | None, bool]]:
            events = [watch.next(timeout=HANG_S) for _ in range(count)]
            return [(event.key, event.old_value, event.value, event.expired) for event in events]

        db.put(b"w/a", b"0")
        watch = db.watch(prefix=b"w/", old_values=True)
        everything = db.watch()
        db.put(b"w/a", b"1")
        db.put(b"A", b"elsewhere")
        db.compare_and_swap(b"w/a", b"wrong", b"2")
        db.put_if_absent(b"w/b", b"2")
        db.delete(b"w/none")
        assert read(watch, 2) == [(b"w/a", b"0", b"1", False), (b"w/b", None, b"2", False)]
        revision = watch.revision
        db.delete_range(prefix=b"w/")
        db.put(b"w/c", b"3", ttl=0.001)
        rest = [(b"w/a", b"1", None, False), (b"w/b", b"2", None, False), (b"w/c", None, b"3", False)]
        assert read(watch, 4) == [*rest, (b"w/c", b"3", None, True)]
        assert watch.next(timeout=0.01) is None
        assert read(db.watch(prefix=b"w/", after=revision, old_values=True), 3) == rest
        assert {event[0] for event in read(everything, 7)} == {b"A", b"w/a", b"w/b", b"w/c"}
        for wrong in ({"prefix": b"v/", "after": revision}, {"after": "nonsense"}, {"start": b"b", "end": b"a"}):
            with pytest.raises(ValueError, match=r"revision|range"):
                db.watch(**wrong)
        with pytest.raises(TypeError, match="after must be a revision"):
            db.watch(after=b"x")

    def test_a_watch_sees_nothing_of_calls_that_leave_the_value(self, db: Any) -> None:
        db.put(b"w/k", b"1")
        watch = db.watch(prefix=b"w/")
        db.expire(b"w/k", 600)
        db.persist(b"w/k")
        db.increment(b"w/k", 0)
        db.put_if_absent(b"w/k", b"2")
        db.put(b"w/last", b"")
        assert watch.next(timeout=HANG_S).key == b"w/last"

    @pytest.mark.thorough
    def test_a_watch_is_told_when_too_many_keys_are_deleted_at_once(self, db: Any) -> None:
        db.put_many({b"w/%05d" % number: b"" for number in range(10_001)}, timeout=HANG_S)
        watch = db.watch(prefix=b"w/")
        db.delete_range(prefix=b"w/")
        with pytest.raises(WatchLostError, match="deleted at once"):
            watch.next(timeout=HANG_S)
        db.put(b"w/next", b"")
        assert watch.next(timeout=HANG_S).key == b"w/next"

    def test_what_cannot_work_is_refused_at_once(self, db: Any) -> None:
        for call in (
            lambda: db.get("k"),
            lambda: db.put(b"k", "v"),
            lambda: db.get_many(b"k"),
            lambda: db.put_many({"k": b"v"}),
            lambda: db.scan(prefix="k"),
            lambda: db.compare_and_swap(b"k", "a", b"b"),
        ):
            with pytest.raises(TypeError, match=r"bytes|one key"):
                call()
        with pytest.raises(KeyTooLargeError):
            db.put(b"k" * 8193, b"")
        with pytest.raises(ValueTooLargeError):
            db.put(b"k", bytes(9 << 20))
        with pytest.raises(ValueError, match="limit"):
            db.scan(limit=-1)
        with pytest.raises(ValueError, match="timeout"):
            db.get(b"k", timeout=0)

    def test_a_large_value(self, db: Any) -> None:
        value = random.Random(1).randbytes(3 << 20)
        db.put(b"large", value, timeout=30)
        db.put(b"Large", value, timeout=30)
        assert db.get(b"large", timeout=30) == value
        assert [len(row[1]) for row in db.scan(timeout=30)] == [len(value)] * 2

    def test_it_feels_like_a_dict(self, db: Any) -> None:
        db[b"u/1"] = b"x"
        db[b"u/2"] = b"y"
        db[b"v"] = b"z"
        assert db[b"u/1"] == b"x"
        assert (b"u/1" in db, b"u/3" in db) == (True, False)
        assert list(db.keys(b"u/")) == [b"u/1", b"u/2"]
        assert dict(db.items(b"u/")) == {b"u/1": b"x", b"u/2": b"y"}
        assert list(db) == [b"u/1", b"u/2", b"v"]
        del db[b"u/1"]
        with pytest.raises(KeyError):
            db[b"u/1"]
