"""Everything that a call raises or returns passes between processes: multiprocessing.Pool hangs on what does not."""

import copy
import pickle
from collections.abc import Callable
from typing import Any

import pytest

import flaredb
from flaredb import aio, errors
from flaredb.client.core.errors import LimitError
from flaredb.model.errors import FlareDBError

ROUND_TRIPS: dict[str, Callable[[Any], Any]] = {
    "pickle": lambda value: pickle.loads(pickle.dumps(value)),
    "old pickle": lambda value: pickle.loads(pickle.dumps(value, protocol=2)),
    "copy": copy.copy,
    "deepcopy": copy.deepcopy,
}


def example(kind: type[FlareDBError]) -> FlareDBError:
    if issubclass(kind, LimitError):
        return kind("the key", 9_000, 8_192, "storage.max-key-size", key=b"k")
    if kind is errors.WatchLostError:
        return kind("it failed", "7.1", key=b"k")
    if issubclass(kind, errors.ClientError):
        return kind("it failed", key=b"k", region_id=7, history="1x NotLeader 0.1 s")
    return kind("it failed")


@pytest.mark.parametrize("way", ROUND_TRIPS)
@pytest.mark.parametrize("name", errors.__all__)
def test_every_public_error_stays_what_it_is(name: str, way: str) -> None:
    error = example(getattr(errors, name))
    error.add_note("a note")
    again = ROUND_TRIPS[way](error)
    assert type(again) is type(error)
    assert (str(again), again.args, vars(again)) == (str(error), error.args, vars(error))


@pytest.mark.parametrize("way", ROUND_TRIPS)
@pytest.mark.parametrize("connect", [flaredb.connect, aio.connect])
def test_a_client_says_what_to_pass_instead(connect: Callable[[str], Any], way: str) -> None:
    with pytest.raises(TypeError, match="pass the address"):
        ROUND_TRIPS[way](connect("127.0.0.1:1"))


@pytest.mark.parametrize("way", ROUND_TRIPS)
@pytest.mark.parametrize(
    "value",
    [
        flaredb.SwapResult(True, b"before"),
        flaredb.RangeChecksum(7, 2, 20),
        flaredb.ClientOptions(endpoints=("a:1", "b:2"), timeout_ms=7),
    ],
)
def test_every_public_value_stays_what_it_is(value: Any, way: str) -> None:
    assert ROUND_TRIPS[way](value) == value
