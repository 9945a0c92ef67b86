"""load of records and dicts, which needs no pyarrow."""

import math
import os
import subprocess
import sys
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

import flaredb
from flaredb._sync.tables.loading import Loading
from flaredb.errors import CodecError, KeyTooLargeError, UniqueError


@dataclass
class Note:
    id: int
    text: str = ""


def table_of(db, kind):
    return db.table("it", make_dataclass("It", [("id", int), ("a", kind)]), key="id")


@pytest.mark.parametrize(("text", "sizes"), [("", [4, 4, 1]), ("x" * 600, [2, 2, 2, 2, 1])], ids=["rows", "bytes"])
def test_a_batch_is_limited_in_rows_and_bytes(db, monkeypatch, text, sizes):
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", 4)
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_BYTES", 1000)
    notes, found, commit = db.table("notes", Note, key="id"), [], Loading._commit
    monkeypatch.setattr(Loading, "_commit", lambda self, rows: found.append(len(rows)) or commit(self, rows))
    assert notes.load((Note(n, text) for n in range(9)), ttl=3600) == 9
    assert (found, notes.count(), notes.ttl(8) <= 3600) == (sizes, 9, True)


def broken():
    raise LookupError("the cursor has failed")


@dataclass
class Seat:
    id: int
    guest: str
    paid: int = 0

    def __post_init__(self):
        if self.paid < 0:
            raise ValueError("paid is negative")


FLAWS = {
    "a value": (lambda: {"id": 30, "guest": 7}, CodecError),
    "a column": (lambda: {"id": 30, "guest": "x", "seat": 1}, CodecError),
    "a repeated key": (lambda: Seat(1, "g2"), (CodecError, UniqueError)),
    "a repeated unique value": (lambda: Seat(30, "g1"), UniqueError),
    "a long index entry": (lambda: Seat(30, "x" * 9_000), KeyTooLargeError),
    "a new row without a required field": (lambda: {"id": 30}, CodecError),
    "a part of a row that the class refuses": (lambda: {"id": 99, "paid": -1}, CodecError),
    "the source itself": (broken, LookupError),
}


@pytest.fixture(params=[2, 10_000], ids=["in files", "in memory"])
def seats(request, db, monkeypatch):
    """A table that loads three rows at a time."""
    for name in ("loading.BATCH_ROWS", "loading.CHECKED_ROWS"):
        monkeypatch.setattr(f"flaredb._sync.tables.{name}", 3)
    for name in ("KEYS_IN_MEMORY", "BYTES_IN_MEMORY"):
        monkeypatch.setattr(f"flaredb.client.tables.pipeline.{name}", request.param)
    return db.table("seats", Seat, key="id", indexes={"guest": flaredb.Unique("guest")})


@pytest.mark.parametrize("last_wins", [False, True])
@pytest.mark.parametrize(("last", "error"), FLAWS.values(), ids=FLAWS)
def test_a_flaw_at_the_end_of_a_source_changes_nothing(db, seats, last, error, last_wins):
    seats.put_many([Seat(0, "old"), Seat(99, "last")])
    before, rows = list(db.scan()), [Seat(n, f"g{n}") for n in range(20)]
    with pytest.raises(error):
        seats.load((row or last() for row in (*rows, None)), last_wins=last_wins)
    assert list(db.scan()) == before
    assert (seats.load(rows), list(seats.scan(limit=20))) == (20, rows)


def test_a_repeated_key_is_refused(seats):
    with pytest.raises(CodecError, match=r"row 9 .*row 1 of the source has its key"):
        seats.load(Seat(key, f"g{n}") for n, key in enumerate([*range(9), 1]))
    assert seats.count() == 0


def test_a_log_may_pass_unique_values_on_and_change_its_own_rows_in_part(seats):
    added = [Seat(1, "a"), Seat(2, "b"), Seat(3, "c")]
    swapped = [Seat(1, "b"), Seat(2, "a"), {"id": 3, "paid": 5}]
    passed_on = [Seat(3, "d", 5), {"id": 1, "paid": 1}, {"id": 2, "paid": 2}, Seat(4, "c"), {"id": 4, "paid": 4}]
    log = added + swapped + passed_on
    with pytest.raises(UniqueError, match="cannot load row 11"):
        seats.load([*log, Seat(5, "b")], last_wins=True)
    assert seats.count() == 0
    assert seats.load(log, last_wins=True) == 11
    assert list(seats.scan()) == [Seat(1, "b", 1), Seat(2, "a", 2), Seat(3, "d", 5), Seat(4, "c", 4)]


def test_a_default_that_repeats_in_a_unique_index_changes_nothing(db):
    notes = db.table("notes", Note, key="id", indexes={"text": flaredb.Unique("text")})
    with pytest.raises(UniqueError):
        notes.load([{"id": 1}, {"id": 2}])
    assert notes.count() == 0
    notes.put_many([Note(1, "a"), Note(2, "b")])
    assert notes.load([{"id": 1}, {"id": 2}]) == 2


ON_A_FULL_DISK = """
import dataclasses, resource
import flaredb.testing
with flaredb.testing.MemoryDatabase() as db:
    table = db.table("it", kind := dataclasses.make_dataclass("It", [("id", int), ("text", str)]), key="id")
    resource.setrlimit(resource.RLIMIT_FSIZE, (5 * 2**20, 5 * 2**20))
    try:
        table.load(kind(n, f"{n:3000}") for n in range(2_500))
    except OSError as error:
        print(table.count(), error)
"""


@pytest.mark.thorough
def test_a_load_without_room_for_its_rows_says_so_and_leaves_nothing(tmp_path):
    pytest.importorskip("resource")
    env = os.environ | {"TMPDIR": str(tmp_path)}
    ran = subprocess.run([sys.executable, "-c", ON_A_FULL_DISK], capture_output=True, text=True, env=env, timeout=120)
    assert (ran.stdout[:2], "needs room in TMPDIR" in ran.stdout, list(tmp_path.iterdir())) == ("0 ", True, [])


def test_a_refused_row_is_named_and_the_load_can_be_repeated(db):
    notes = db.table("notes", Note, key="id", indexes={"text": flaredb.Unique("text")})
    notes.put(Note(9, "z"))
    with pytest.raises(UniqueError, match=r"cannot load row 3 .* stopped after 3 rows"):
        notes.load(map(Note, range(5), "abcze", strict=False))
    notes.delete(9)
    with pytest.raises(CodecError, match=r"cannot load row 1 .*\$\.id"):
        notes.load([Note(0, "a"), Note(1e18)])
    assert notes.load(map(Note, range(5), "abcde", strict=False)) == notes.check().entries["text"] == 5


@pytest.mark.parametrize(
    ("kind", "given", "read"),
    [
        (int, 2.0**53 - 1, 2**53 - 1),
        (int, Decimal("3.00"), 3),
        (float, Decimal("0.1"), 0.1),
        (Decimal, 19.99, Decimal("19.99")),
        (bool, 1, True),
        (date, datetime(2020, 1, 2), date(2020, 1, 2)),
        (datetime, "2020-01-02 03:04:05", datetime(2020, 1, 2, 3, 4, 5)),
        (UUID, bytes(16), UUID(int=0)),
        (list[int], "[1]", [1]),
        (Note, '{"id": 1}', Note(1)),
        (Any, "12", "12"),
        (Any, [Decimal("1.5"), Decimal(2)], [1.5, 2]),
        (Note, {"id": 3.0, "text": b"a"}, Note(3, "a")),
        (str | None, math.nan, None),
        (date, "2020-01-02 00:00", date(2020, 1, 2)),
        (datetime, "2020-01-02 00:00:00+00", datetime(2020, 1, 2, tzinfo=UTC)),
    ],
)
def test_an_equal_value_of_another_type_is_converted(db, kind, given, read):
    table = table_of(db, kind)
    table.load([{"id": 1, "a": given}])
    assert repr(table.get(1).a) == repr(read)


@pytest.mark.parametrize(
    ("kind", "given"),
    [
        *((int, each) for each in (2.0**53, 1.5, True, "007", None)),
        *((float | None, each) for each in (2**53 + 1, math.nan, Decimal("0.12345678901234567890"))),
        *((dict, each) for each in ({"b": [math.inf]}, {1: 1, "1": 2}, '{"b": 0.12345678901234567890}', "text")),
        (Decimal, 0.1 + 0.2),
        (str, 7),
        (bytes, "abcd"),
        (bool, 2),
        (date, datetime(2020, 1, 2, tzinfo=UTC)),
        (datetime, "2020-01-02T03:04:05.1234567"),
        (Literal["x"], "y"),
        (list[int], [2.0**60]),
        (list[Note], [{"id": 1, "txet": "lost"}]),
        (Note, {"id": "x"}),
        (list[pydantic.create_model("Inner", n=int | None)], [{"n": 2.0**60}]),
        (dict[str, float], {"b": 2**53 + 1}),
        (dict[str, bytes], {"b": "abcd"}),
        (tuple[int, datetime], [1, "2020-01-02T03:04:05.1234567"]),
        (Any, b"a"),
    ],
)
def test_a_value_that_would_change_is_refused(db, kind, given):
    with pytest.raises(CodecError, match=r"row 0 .* column 'a'"):
        table_of(db, kind).load([{"id": 1, "a": given}])


def test_columns_must_be_fields_and_include_the_key(db):
    kind = make_dataclass("It", [("text", str), ("id", UUID, field(default_factory=uuid4))])
    table = db.table("it", kind, key="id")
    for row, cause in (({"text": ""}, "lacks this column of the key"), ({"txet": ""}, "did you mean 'text'")):
        with pytest.raises(CodecError, match=cause):
            table.load([row])
    for source in ({"id": [1]}, [(1, "")], None):
        with pytest.raises(TypeError, match=r"load (takes|needs)"):
            table.load(source)


def test_a_source_may_reuse_its_record(db):
    notes, note = db.table("notes", Note, key="id"), Note(0)
    assert notes.load(setattr(note, "id", n) or note for n in range(3)) == notes.count() == 3


def test_null_stands_for_unset(db):
    kind = msgspec.defstruct("It", [("id", int), ("a", int | msgspec.UnsetType, msgspec.UNSET)])
    table = db.table("it", kind, key="id")
    table.load([{"id": 1, "a": None}])
    assert table.get(1) == kind(1)


WITHOUT_PYARROW = """
import dataclasses, sys
sys.modules["pyarrow"] = sys.modules["numpy"] = None
import flaredb.cli.table.exporting, flaredb.cli.table.importing, flaredb.testing
with flaredb.testing.MemoryDatabase() as db:
    table = db.table("it", dataclasses.make_dataclass("It", [("id", int)]), key="id")
    print(table.load([{"id": 1.0}]))
    table.to_arrow()
"""


@pytest.mark.thorough
def test_only_arrow_needs_pyarrow():
    ran = subprocess.run([sys.executable, "-c", WITHOUT_PYARROW], capture_output=True, text=True)
    assert (ran.stdout, "pip install pyarrow" in ran.stderr.splitlines()[-1]) == ("1\n", True)
