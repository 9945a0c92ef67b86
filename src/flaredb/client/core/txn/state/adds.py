"""Adds to counters, which a transaction keeps as amounts until its commit. commit/sums.py makes them sums.

A later write of the key takes the place of its add. Reads of the key put the amount on top of what they find.
See docs/design/txn.md#adds.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from flaredb.client.core.errors import RequestRefusedError, shown
from flaredb.client.core.results import Row
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.txn.state.read_view import Expiry
from flaredb.model.modify import Action, modify

Summing = Callable[[bytes, bytes | None, int], bytes]
"""Takes a key, its value and an amount, and returns the new value. Errors: ClientError."""


def decimal_sum(key: bytes, value: bytes | None, amount: int) -> bytes:
    """The Summing of the counters that increment has."""
    result = modify(Action.INCREMENT, value, b"%d" % amount)
    if result.error or result.value is None:
        raise cannot_add(key, amount, result.error)
    return result.value


def cannot_add(key: bytes, amount: int, reason: str) -> RequestRefusedError:
    """The error for a value that is no counter, or a sum that is too large."""
    return RequestRefusedError(f"cannot add {amount} to key {shown(key)}: {reason}; nothing was written", key=key)


class Add(NamedTuple):
    """All that a transaction adds to one key."""

    amount: int
    expiry: Expiry | None
    """For the case that the key has no value."""

    summing: Summing

    def to(self, key: bytes, value: bytes | None) -> bytes:
        """The value afterwards. Errors: ClientError."""
        return self.summing(key, value, self.amount)


class ScannedAdds:
    """The adds in the range of a scan, which change its rows or come between them."""

    def __init__(self, adds: Mapping[bytes, Add], spec: ScanSpec) -> None:
        self._adds = sorted(adds.items(), reverse=not spec.reverse)
        """Those that the scan has not passed, the next one last."""
        self._reverse, self._projection = spec.reverse, spec.projection
        self.limit = spec.limit
        """Rows that the caller still wants."""

    def merge(self, rows: list[Row], is_last: bool) -> list[Row]:
        """The next page with the adds. ``is_last``: the range has no more rows. Errors: ClientError."""
        adds, passed = self._adds, dict[bytes, Add]()
        while adds and (is_last or (adds[-1][0] >= rows[-1][0] if self._reverse else adds[-1][0] <= rows[-1][0])):
            passed.update([adds.pop()])
        values = dict(rows)
        keys = sorted(values.keys() | passed, reverse=self._reverse)[: self.limit]
        if self.limit is not None:
            self.limit -= len(keys)
        if self._projection.keys_only:
            return [(key, b"") for key in keys]
        projected = self._projection.value
        return [
            (key, projected(passed[key].to(key, values.get(key))) if key in passed else values[key]) for key in keys
        ]
