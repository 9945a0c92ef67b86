"""Values of caches and sessions come back with their types, or are refused."""

import json
import time
from collections import Counter, OrderedDict, defaultdict, namedtuple
from enum import StrEnum
from http import HTTPStatus

import pytest

from flaredb.integrations.typed_json import UnknownType, dumps, loads

Point = namedtuple("Point", "x y")


class Size(StrEnum):
    SMALL = "s"


class Bag(dict):
    pass


class Result(dict):
    def __reduce__(self):
        return dict, (dict(self),)


@pytest.mark.parametrize(
    "value",
    [
        {7: "a", "7": "b", None: (), False: 0, 1.5: {"z": [{}], "a": " "}},
        [(1, (2, [3])), {"k": ("v",)}],
        Point(1, (2,)),
        {Size.SMALL: HTTPStatus.OK, HTTPStatus.OK: Size.SMALL},
        OrderedDict(b=1, a=2),
        Counter("aab"),
        defaultdict(list, a=[1]),
    ],
    ids=repr,
)
def test_types_are_kept_and_plain_readers_see_json(value):
    assert repr(loads(dumps(value))) == repr(value)
    assert json.loads(dumps(value)) == json.loads(json.dumps(value))


def test_plain_values_are_plain_json():
    assert dumps({"a": [1, None, True, 0.5]}) == b'{"a":[1,null,true,0.5]}'
    assert dumps(Result(a=1)) == b'{"a":1}'
    assert loads(b"41") == loads(b"41\r\n") == 41


@pytest.mark.parametrize("value", [Bag(), defaultdict(lambda: 1), time.gmtime(0), namedtuple("Local", "a")(1), {1}])
def test_what_cannot_come_back_is_refused(value):
    with pytest.raises(TypeError, match=type(value).__name__):
        dumps([value])


@pytest.mark.parametrize("now", [None, print, Bag, namedtuple("Point", "x y z")])
def test_a_class_that_is_gone_or_changed(monkeypatch, now):
    data = dumps(Point(1, 2))
    monkeypatch.setitem(globals(), "Point", now)
    with pytest.raises(UnknownType, match="Point"):
        loads(data)


def test_version_1_stays_readable():
    stored = (
        b"[1,2]\n   \t\t\n\r \r\t\n \r \r\n\t\t\t\r \r\r\r \r\r\t \r\n\t\n \r \t \r\t\t\t\t\t"
        b"\n\t \r\t\t \t\r \r \n \n\r \r\r\n\n \n\t\n \r\t\n\t \t\t\t \t    \r\t \t\r\n \t\t "
        b"  \t\t\n\r\t\r\n  \r\n     \t\n\n\r\t \r\r  \r \n\n \t"
    )
    assert loads(stored) == (1, 2)
