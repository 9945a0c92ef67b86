"""Dicts whose keys are not text."""

from dataclasses import dataclass
from typing import Any
from uuid import UUID

import msgspec
import pytest

from flaredb import codecs
from flaredb.errors import CodecError
from flaredb.testing import MemoryDatabase


@dataclass(frozen=True, slots=True)
class Poll:
    votes: dict[int, str]
    voters: frozenset[int] = frozenset()


class Round(msgspec.Struct, frozen=True, rename="camel", tag=True, omit_defaults=True):
    all_polls: list[Poll]
    notes: dict[str, int] = {}


CASES = [
    (dict[int, str], lambda order: {number: str(number) for number in order}),
    (dict[UUID, int], lambda order: {UUID(int=abs(number)): 1 for number in order}),
    (dict[str, dict[int, None]], lambda order: {str(number): dict.fromkeys(order) for number in order}),
    (Poll, lambda order: Poll(dict.fromkeys(order, "up"), frozenset(order))),
    (Round, lambda order: Round([Poll(dict.fromkeys(order, "up"))], {str(number): 1 for number in order})),
]


@pytest.mark.parametrize("make", [codecs.json, codecs.msgpack])
@pytest.mark.parametrize(("kind", "build"), CASES)
def test_they_come_back_as_they_were_and_equal_ones_have_equal_bytes(make, kind, build):
    order = [0, 8, -16, 1 << 40]  # they collide in a set, whose order then depends on theirs
    one, other = build(order), build(order[::-1])
    with MemoryDatabase() as db:
        view = db.view("", make(kind))
        view.put_many({"one": one, "other": other})
        assert view["one"] == one
        assert db[b"one"] == db[b"other"]
    assert repr(one) == repr(build(order)), "the caller's value is not changed"


def test_msgpack_needs_no_type_and_takes_mixed_keys():
    value = {2: {"a": 1, 1: None, (1, 2): b"x"}, "2": []}
    with MemoryDatabase() as db:
        view = db.view("", "msgpack")
        view["k"] = value
        assert view["k"] == value


@pytest.mark.parametrize("kind", [object, dict[str, Any], dict[str, dict[str, str]]])
def test_json_refuses_number_keys_that_would_come_back_as_text(kind):
    with MemoryDatabase() as db:
        with pytest.raises(TypeError, match=r"as text: .*dict\[int, str\].* msgpack"):
            db.view("", codecs.json(kind)).put("k", {"votes": {1: "up"}})
        assert db.get(b"k") is None


def test_other_faults_of_such_a_value_are_still_named():
    with MemoryDatabase() as db:
        view = db.view("", codecs.json(dict[int, float]))
        with pytest.raises(CodecError, match="Expected `float`, got `str`"):
            view["k"] = {1: "one"}
        with pytest.raises(ValueError, match="NaN"):
            db.view("", codecs.json(dict[int, float | None])).put("k", {1: float("nan")})
        with pytest.raises(TypeError, match="type object"):
            view["k"] = {1: object()}
