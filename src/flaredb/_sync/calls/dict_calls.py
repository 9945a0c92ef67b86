"""Generated from client/calls/aio_dict_calls.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, overload

from flaredb._sync.calls.data import SyncWrites
from flaredb.client.calls.dict_syntax import AsMapping
from flaredb.client.core.limits import Buffer, Timeout, as_bytes
from flaredb.client.core.results import REQUIRED, or_default


class DictCalls(SyncWrites, AsMapping):
    """The changes of a dict that databases and transactions have. Each is atomic."""

    @overload
    def pop(self, key: Buffer, *, timeout: Timeout = None) -> bytes: ...
    @overload
    def pop[T](self, key: Buffer, default: T, *, timeout: Timeout = None) -> bytes | T: ...
    def pop(self, key: Buffer, default: Any = REQUIRED, *, timeout: Timeout = None) -> Any:
        """Remove a key and return its value, or ``default`` if it has none. Errors: KeyError without a ``default``."""
        value = self.get_and_delete(key, timeout=timeout)
        return or_default(key, default) if value is None else value

    def setdefault(
        self, key: Buffer, default: Buffer, *, ttl: float | timedelta | None = None, timeout: Timeout = None
    ) -> bytes:
        """Write ``default`` if the key is missing, and return the key's value. ``ttl`` applies only if it writes."""
        value = as_bytes(default, "the value")
        before = (self.compare_and_swap(key, None, value, ttl=ttl, timeout=timeout)).previous
        return value if before is None else before
