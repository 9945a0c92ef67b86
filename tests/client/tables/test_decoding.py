"""Rows arrive in pages, but each record is made once, and only when its caller asks for it."""

from dataclasses import dataclass

import pytest

from flaredb.errors import CodecError
from flaredb.tuples import pack

MADE = []


@dataclass
class Item:
    id: int
    size: int = 0

    def __post_init__(self):
        MADE.append(self.id)
        if self.size < 0:
            raise ValueError("too small")
        if self.size == 13:
            raise StopIteration


def items(db, version, bad):
    table = db.table("items", Item, key="id", version=version, upgrades={2: {}} if version == 2 else None)
    table.put_many(map(Item, range(100)))
    db.put(pack(("table", "items", "row", 80)), bad)
    MADE.clear()
    return table


@pytest.mark.parametrize(("version", "bad"), [(1, b'{"id":80,"size":-1}'), (2, b'[2,{"id":80,"size":-1}]')])
def test_validators_and_errors_come_with_their_row(db, version, bad):
    table = items(db, version, bad)
    scan = table.scan()
    for number in range(80):
        assert next(scan).id == MADE.pop() == number
        assert not MADE
    with pytest.raises(CodecError, match=r"row \(80\).*too small") as raised:
        next(scan)
    assert (raised.value.data, MADE) == (bad, [80])

    events = []
    events.extend(item.id for item in table.scan(start=79, limit=3, on_invalid=lambda _: events.append("bad")))
    assert events == [79, "bad", 81]

    MADE.clear()
    with pytest.raises(CodecError, match="too small"):
        table.get_many([3, 500, 80, 4])
    assert MADE == [3, 80]


@pytest.mark.parametrize("bad", [b'[2,{"id":80}', b'[2,{"id":80}x', b'[2,{"id":80},{}]', b"[2,{"])
def test_a_row_that_only_begins_like_a_current_one_is_refused(db, bad):
    with pytest.raises(CodecError, match="does not decode"):
        items(db, 2, bad).get(80)


@pytest.mark.parametrize("bad", [b'{"id":80,"size":-1}', b'{"id":80,"size":13}', b"{", b"null"])
def test_a_page_makes_each_record_once_and_names_its_invalid_row(db, bad):
    table = items(db, 1, bad)
    table.get(0)
    with pytest.raises(CodecError) as alone:
        table.get(80)
    MADE.clear()
    with pytest.raises(CodecError) as raised:
        table.page()
    assert (str(raised.value), raised.value.data) == (str(alone.value), bad)
    assert [number for number in MADE if number != 80] == list(range(80))
