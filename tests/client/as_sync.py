"""An asyncio client called from synchronous tests: every call runs to its end on a loop of the test's."""

import asyncio
import inspect
from collections.abc import Iterator
from typing import Any

from flaredb.client.raw.aio_watch import AsyncWatch
from flaredb.client.raw.sync_client import MappingCalls


class AsSync(MappingCalls):
    """The calls of the asyncio client ``db``, waited for on ``loop``; a dict's habits come on top."""

    def __init__(self, db: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._db = db
        self._loop = loop

    def __getattribute__(self, name: str) -> Any:
        if name.startswith("_") or name in ("keys", "items"):
            return super().__getattribute__(name)
        call = getattr(self._db, name)

        if not callable(call):
            return call

        def wait(*args: Any, **named: Any) -> Any:
            answer = call(*args, **named)
            if hasattr(answer, "__aenter__"):
                return AsSync(answer, self._loop)
            if inspect.isawaitable(answer):
                result = self._loop.run_until_complete(answer)
                return AsSync(result, self._loop) if isinstance(result, AsyncWatch) else result
            return self._drain(answer)

        return wait

    def __enter__(self) -> Any:
        self._loop.run_until_complete(self._db.__aenter__())
        return self

    def __exit__(self, *error: Any) -> None:
        self._loop.run_until_complete(self._db.__aexit__(*error))

    def _drain(self, rows: Any) -> Iterator[Any]:
        while True:
            try:
                yield self._loop.run_until_complete(anext(rows))
            except StopAsyncIteration:
                return
