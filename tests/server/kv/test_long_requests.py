"""Writes of very many rows are read one after the other, and not at all if the store would refuse them."""

import asyncio
from functools import partial
from typing import Any

import pytest

from flaredb.model.commands import PUT, LongWrite, Write
from flaredb.model.errors import InvalidRequest, RegionError, ServerIsBusy
from flaredb.model.ids import RegionId
from flaredb.server.kv.long_requests import LongRequests
from flaredb.wire.requests import ROWS_AT_ONCE, WriteParts


class Rows:
    """Notes which parts were read."""

    def __init__(self) -> None:
        self.read: list[tuple[str, int]] = []

    def parts(self, name: str, count: int = 2 * ROWS_AT_ONCE) -> WriteParts:
        def read(start: int, end: int) -> Write:
            self.read.append((name, start))
            if name == "bad" and start:
                raise InvalidRequest("a bad row")
            if name == "broken":
                raise KeyError("nobody thought of this")
            return Write([(PUT, 0, b"%d" % number, b"") for number in range(start, end)], end - start)

        return WriteParts(count, read, ROWS_AT_ONCE)


async def test_one_after_the_other_and_none_that_would_be_refused() -> None:
    rows, results = Rows(), dict[str, Any]()
    busy = ServerIsBusy("too much waits", 100)
    asked: list[tuple[int, int]] = []

    def refuse(region_id: RegionId, size_bytes: int) -> RegionError | None:
        asked.append((region_id, size_bytes))
        return busy if region_id == 2 else None

    reader = LongRequests(refuse)
    for region_id, name in enumerate(("first", "refused", "bad", "last"), 1):
        reader.read(rows.parts(name), RegionId(region_id), 100, partial(results.__setitem__, name))
    assert not rows.read, "the caller goes on first"
    while len(results) < 4:
        await asyncio.sleep(0)
    assert rows.read == [(name, start) for name in ("first", "bad", "last") for start in (0, ROWS_AT_ONCE)]
    assert asked == [(1, 100), (2, 100), (3, 100), (4, 100)], "each once, when its turn comes"
    assert results["refused"] is busy
    assert isinstance(results["bad"], InvalidRequest)
    assert [results[name].count for name in ("first", "last")] == [2 * ROWS_AT_ONCE] * 2


async def test_an_error_of_the_server_ends_one_request_and_no_other(caplog: pytest.LogCaptureFixture) -> None:
    rows, results = Rows(), dict[str, Any]()
    reader = LongRequests(lambda _region_id, _size_bytes: None)
    for name in ("broken", "next"):
        reader.read(rows.parts(name), RegionId(1), 100, partial(results.__setitem__, name))
    while len(results) < 2:
        await asyncio.sleep(0)
    assert "an error of the server" in str(results["broken"])
    assert isinstance(results["next"], LongWrite)
    assert "nobody thought of this" in caplog.text
