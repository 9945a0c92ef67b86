"""Which keys so many prewrites depend on that a read lease saves requests (leasing.py)."""

from __future__ import annotations

from flaredb.txn.read_leases import LEASE_MS

PREWRITES_MIN = 4
"""Within the time of one lease. Each saves a request, and the removal of the last lease takes two."""

KEYS_MAX = 1_024


class LeaseDemand:
    """When the last prewrites have named each key."""

    __slots__ = ("_times_ms",)

    def __init__(self) -> None:
        self._times_ms: dict[bytes, tuple[int, ...]] = {}

    def note(self, key: bytes, now_ms: int) -> bool:
        """Count a prewrite. True if the key is worth a lease."""
        times_ms = self._times_ms[key] = (*self._times_ms.pop(key, ()), now_ms)[-PREWRITES_MIN:]
        if len(self._times_ms) > KEYS_MAX:
            del self._times_ms[next(iter(self._times_ms))]
        return len(times_ms) == PREWRITES_MIN and now_ms - times_ms[0] <= LEASE_MS
