"""Deletes of many rows warn before they take rows with None, and hold few bytes at a time."""

import warnings
from dataclasses import dataclass

import pytest

from flaredb.client.core import read_window
from flaredb.client.tables import sync_deletes
from flaredb.errors import TableWarning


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
@pytest.mark.parametrize("bounds", [{"prefix": "a", "end": 7}, {"start": ("a",), "end": ("a", 7)}])
def test_the_warning_comes_before_rows_with_none_are_deleted(loans, bounds, in_batches):
    with warnings.catch_warnings(action="error"), pytest.raises(TableWarning, match="None in the field returned"):
        loans.index("returned").delete_range(**bounds, in_batches=in_batches)
    assert loans.count() == 4
    with pytest.warns(TableWarning) as caught:
        assert loans.index("returned").delete_range(**bounds, in_batches=in_batches) == 2
    assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize(
    ("prefix", "more", "rows"),
    [
        ("a", {"end": 7, "skip_none": True}, 1),
        ("a", {"end": 7, "skip_none": False}, 2),
        ("a", {"start": ("a", None), "end": 7}, 2),
        ("a", {"start": 0, "end": 7}, 1),
        ("a", {}, 3),
        (("a", None), {}, 1),
        ("b", {"end": 7}, 1),
    ],
)
def test_there_is_no_warning_if_the_caller_has_chosen_or_no_row_has_none(loans, prefix, more, rows):
    with warnings.catch_warnings(action="error"):
        assert loans.index("returned").delete_range(prefix, **more) == rows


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
