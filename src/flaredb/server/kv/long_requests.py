"""Reads writes of very many rows in parts, one per round of the event loop."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable

from flaredb.model.commands import LongWrite
from flaredb.model.errors import InvalidRequest, RegionError
from flaredb.model.ids import RegionId
from flaredb.wire.requests import WriteParts

log = logging.getLogger(__name__)

RefuseWrite = Callable[[RegionId, int], RegionError | None]
"""Takes a region and a size in bytes. Returns why the store would refuse such a write now, or None."""


def refuse_none(_region_id: RegionId, _size_bytes: int) -> None:
    """A RefuseWrite that lets every write be read."""


Done = Callable[[LongWrite | InvalidRequest | RegionError], None]
"""Takes the whole write, the error of one of its rows, or why the store would refuse it."""


class LongRequests:
    """Reads one write after the other. What the store would refuse is not read."""

    def __init__(self, refuse_write: RefuseWrite) -> None:
        self._refuse_write = refuse_write
        self._waiting: deque[tuple[WriteParts, RegionId, int, Done]] = deque()
        self._has_begun = False
        """A part of the first one is read."""

    def read(self, parts: WriteParts, region_id: RegionId, size_bytes: int, done: Done) -> None:
        """Read a write. ``done`` is called in a later round."""
        self._waiting.append((parts, region_id, size_bytes, done))
        if len(self._waiting) == 1:
            asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self) -> None:
        parts, region_id, size_bytes, done = self._waiting[0]
        result: LongWrite | InvalidRequest | RegionError | None
        try:
            result = None if self._has_begun else self._refuse_write(region_id, size_bytes)
            result = result or parts.read()
        except InvalidRequest as error:
            result = error
        except Exception:
            log.exception("a call fails by an error of the server")
            result = InvalidRequest("an error of the server, which its log tells")
        self._has_begun = result is None
        if result is not None:
            self._waiting.popleft()
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._go_on)
        if result is not None:
            done(result)
