"""Gives the rows of a restore another prefix. No I/O."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from flaredb.backup.selection import Write
from flaredb.model.commands import TXN_CFS, TXN_LATEST
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.notation import readable_key, readable_range
from flaredb.txn.rows import decode_key, encode_key, has_value, split_key


class NewPrefix(NamedTuple):
    """Keys that begin with ``old`` begin with ``new`` instead."""

    old: bytes
    new: bytes
    old_end: bytes
    new_end: bytes
    """Where the keys of each prefix end. Empty: no bound."""

    def range_of(self, start: bytes, end: bytes) -> tuple[bytes, bytes]:
        """Where the keys of [start, end) go. Pre: it is a part of the old prefix."""
        last = self.new_end if end == self.old_end else self._key(end)
        return self._key(start), min(last, self.new_end or last)

    @property
    def takes_all(self) -> bool:
        """True if :meth:`misfit` can find nothing."""
        is_narrower = self.new_end == self.new + b"\xff" and self.old_end != self.old + b"\xff"
        return len(self.new) <= len(self.old) and not is_narrower

    def misfit(self, keys: Iterable[Write], ts: int) -> str:
        """Why the first such key cannot have the new prefix; "" if all can. See :meth:`moved` for ``ts``."""
        for rows in _live(keys, ts):
            cf, row_key, _ = rows[-1]
            old = decode_key(row_key) if cf == TXN_LATEST else row_key
            new = self._key(old)
            if len(new) > KEY_SIZE_BYTES_MAX:
                return (
                    f"the key {readable_key(old[:60])}... would have {len(new):,} bytes, and at most "
                    f"{KEY_SIZE_BYTES_MAX:,} are allowed: choose a shorter prefix"
                )
            if self.new_end and new >= self.new_end:
                return f"the key {readable_key(new)} would be outside {readable_range(self.new, self.new_end)}"
        return ""

    def moved(self, keys: Iterable[Write], ts: int) -> Iterator[Write]:
        """The rows of each key under the new prefix. Transactional keys without a value at ``ts`` are left out."""
        for rows in _live(keys, ts):
            cf, old, _ = rows[-1]
            new = encode_key(self._key(decode_key(old))) if cf == TXN_LATEST else self._key(old)
            yield [(cf, new + key[len(split_key(cf, key)) :], value) for cf, key, value in rows]

    def _key(self, key: bytes) -> bytes:
        return self.new + key[len(self.old) :]


def _live(keys: Iterable[Write], ts: int) -> Iterator[Write]:
    for rows in keys:
        if rows and (rows[-1][0] not in TXN_CFS or (rows[-1][0] == TXN_LATEST and has_value(rows[-1][2], ts))):
            yield rows
