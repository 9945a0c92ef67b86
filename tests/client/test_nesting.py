"""One limit on nesting holds for every way of storing a value."""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flaredb import CodecError
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from flaredb.values import NESTING_MAX
from flaredb.values.nesting import is_deep_json
from tests.client.test_round_trips import WAYS, plain


def nested(levels, innermost):
    value = innermost
    for level in range(levels):
        value = [value] if level % 2 else {"a": value}
    return value


def from_deep_stack(call, frames=200):
    return from_deep_stack(call, frames - 1) if frames else call()


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("innermost", [0, "[" * 5000], ids=["small", "large"])
def test_the_limit_is_the_same_everywhere(way, innermost):
    levels = NESTING_MAX - way.startswith(("table", "session"))
    with MemoryDatabase() as db:
        for more in (1, 740, 5000, 100_000):
            with pytest.raises((TypeError, ValueError), match=f"nested more than {NESTING_MAX} deep") as raised:
                WAYS[way](db, Any, nested(levels + more, innermost))
            assert "the field value" in str(raised.value) or levels == NESTING_MAX
        assert db.count() == 0
        value = nested(levels, innermost)
        assert from_deep_stack(lambda: WAYS[way](db, Any, value)()) == value


@pytest.mark.parametrize("way", WAYS)
def test_a_value_that_contains_itself_is_refused(way):
    value = []
    value += [value, value]
    with MemoryDatabase() as db, pytest.raises((TypeError, ValueError), match=r"nested more than|Circular"):
        WAYS[way](db, Any, value)


@pytest.mark.parametrize("repair", ["put", "update", "delete"])
def test_a_deeper_row_that_is_stored_can_be_read_and_repaired(repair):
    kind, record = plain(Any, 0)
    with MemoryDatabase() as db:
        table = db.table("things", kind, key="id")
        table.put(record)
        db[pack(("table", "things", "row", 1))] = json.dumps({"id": 1, "value": nested(940, 0)}).encode()
        assert from_deep_stack(lambda: [each.id for each in table.scan()]) == [1]
        with pytest.raises(CodecError, match="nested more than"):
            table.update(1, lambda same: same)
        arguments = {"put": [record], "update": [1, lambda _old: record], "delete": [1]}[repair]
        from_deep_stack(lambda: getattr(table, repair)(*arguments))
        assert table.get(1) == (None if repair == "delete" else record)


def levels_of(value):
    parts = value.values() if isinstance(value, dict) else value
    return 1 + max(map(levels_of, parts), default=0) if isinstance(value, list | dict) else 0


TEXT = st.text('[]{}"\\a', max_size=3)


@pytest.mark.thorough
@settings(derandomize=True)
@given(st.recursive(TEXT, lambda parts: st.lists(parts, max_size=3) | st.dictionaries(TEXT, parts), max_leaves=8))
def test_brackets_in_text_are_no_levels(value):
    data, levels = json.dumps([value]).encode(), levels_of([value])
    assert (is_deep_json(data, levels - 1), is_deep_json(data, levels)) == (True, False)
