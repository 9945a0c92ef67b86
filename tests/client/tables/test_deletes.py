"""Deletes of many rows refuse empty bounds, keep rows with None, and hold few bytes at a time."""

from dataclasses import dataclass

import pytest

from flaredb._sync.tables import deletes as sync_deletes
from flaredb.client.core import read_window


@dataclass
class Loan:
    id: int
    branch: str = "a"
    returned: int | None = None
    scan: str = ""


@pytest.fixture
def loans(db):
    table = db.table("loans", Loan, key="id", indexes={"returned": ("branch", "returned")})
    table.put_many([Loan(1), Loan(2, returned=5), Loan(3, returned=9), Loan(4, "b", 5)])
    return table


@pytest.mark.parametrize("in_batches", [False, True])
@pytest.mark.parametrize(
    ("bounds", "left"),
    [
        ({"prefix": "a", "end": 7}, [1, 3, 4]),
        ({"start": ("a",), "end": ("a", 7)}, [1, 3, 4]),
        ({"end": ("a", 7)}, [1, 3, 4]),
        ({"end": ("b", 7)}, []),
        ({"prefix": "a"}, [4]),
        ({"prefix": ("a", None)}, [2, 3, 4]),
        ({"prefix": ""}, [1, 2, 3, 4]),
        ({"start": ("", 1), "end": ("", 7)}, [1, 2, 3, 4]),
    ],
)
def test_bounds_keep_the_rows_that_they_cannot_be_compared_with(loans, bounds, left, in_batches):
    assert loans.index("returned").delete_range(**bounds, in_batches=in_batches) == 4 - len(left)
    assert list(loans.scan(keys_only=True)) == left


@pytest.mark.parametrize(
    "bounds",
    [
        {"start": ""},
        {"end": ""},
        {"start": ("",)},
        {"start": ("", 5)},
        {"start": (None,)},
        {"start": "", "end": "b"},
        {"start": (), "end": "b"},
        {"prefix": "a", "start": ("a", None)},
        {"startswith": "", "end": "b"},
    ],
)
def test_an_empty_bound_deletes_nothing(loans, bounds):
    with pytest.raises(ValueError, match="is empty"):
        loans.index("returned").delete_range(**bounds)
    assert loans.count() == 4


def test_a_row_that_gets_none_during_a_delete_in_batches_stays(loans, monkeypatch):
    keys = sync_deletes.RangeDeletes._keys

    def then_changed(*arguments):
        found = list(keys(*arguments))
        loans.put(Loan(2))
        return found

    monkeypatch.setattr(sync_deletes.RangeDeletes, "_keys", then_changed)
    assert loans.index("returned").delete_range("a", end=10, in_batches=True) == 1
    assert list(loans.scan(keys_only=True)) == [1, 2, 4]


@pytest.mark.thorough
@pytest.mark.parametrize(
    "delete",
    [
        lambda loans: loans.delete_many(range(200)),
        lambda loans: loans.delete_range(end=200),
        lambda loans: loans.index("returned").delete_range(everything=True, in_batches=True),
    ],
)
def test_a_batch_is_limited_in_bytes_although_its_first_rows_are_small(loans, delete, monkeypatch):
    sizes, write = [], sync_deletes.Rows.write
    loans.put_many(Loan(number, scan="x" * 50_000 * (number >= 60)) for number in range(100))

    def measured(rows):
        sizes.append(sum(len(change.data) for change in rows.changes.values()))
        write(rows)

    monkeypatch.setattr(sync_deletes.Rows, "write", measured)
    monkeypatch.setattr(sync_deletes, "BYTES_AT_ONCE", 200_000)
    monkeypatch.setattr(read_window, "BYTES_MAX", 200_000)
    assert delete(loans) == 100
    assert max(sizes) < 500_000
    assert loans.check().entries == {"returned": 0}
