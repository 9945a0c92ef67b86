"""The rows as they will be once the batch of a step is written."""

from flaredb.engine.base import Engine, TooManyDeleted
from flaredb.model.commands import DATA_CFS

Written = dict[tuple[int, bytes], bytes | None]
"""Column family and key to the value put; None: deleted."""


class _Dated(Written):
    """Remembers for each key how many ranges had been deleted when it was written."""

    __slots__ = ("_ranges", "after")

    def __init__(self, earlier: Written, ranges: list[tuple[int, bytes, bytes | None]]) -> None:
        super().__init__(earlier)
        self._ranges = ranges
        self.after: dict[tuple[int, bytes], int] = {}

    def __setitem__(self, place: tuple[int, bytes], value: bytes | None) -> None:
        self.after[place] = len(self._ranges)
        super().__setitem__(place, value)


class PendingWrites:
    """What the batch of this step will change, for compare-and-swap, which must see it before it is written."""

    __slots__ = ("_engine", "_ranges", "keys")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.keys: Written = {}
        """Another object after the first ``delete_range``."""
        self._ranges: list[tuple[int, bytes, bytes | None]] = []

    def delete_range(self, cf: int, start: bytes, end: bytes | None) -> None:
        """Note the deletion of [start, end). The deleted keys are not looked up, because there may be many."""
        if not self._ranges:
            self.keys = _Dated(self.keys, self._ranges)
        self._ranges.append((cf, start, end))

    def get(self, cf: int, key: bytes) -> bytes | None:
        """The value as it will be after the batch so far."""
        place, keys = (cf, key), self.keys
        if isinstance(keys, _Dated):
            for at, start, end in self._ranges[keys.after.get(place, 0) :]:
                if at == cf and start <= key and (end is None or key < end):
                    return None
        return keys[place] if place in keys else self._engine.get(DATA_CFS[cf], key)

    def keys_of(self, cf: int, start: bytes, end: bytes | None, count_max: int) -> list[bytes] | None:
        """The keys in [start, end) that will have a value, in order. None if that takes a look at more than so many."""
        found = {key for at, key in self.keys if at == cf and start <= key and (end is None or key < end)}
        try:
            rows = self._engine.scan(
                DATA_CFS[cf], start, end, limit=count_max + 1, keys_only=True, deleted_max=count_max
            )
            found.update(key for key, _ in rows)
        except TooManyDeleted:
            return None
        return [key for key in sorted(found) if self.get(cf, key) is not None] if len(found) <= count_max else None
