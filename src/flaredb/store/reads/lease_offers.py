"""Lets one client at a time take the next read lease on a key, however many want it (docs/design/tables.md)."""

from flaredb.txn.read_leases import OFFER_MS

KEYS_MAX = 1_024
"""With so many keys, all offers are forgotten."""


class LeaseOffers:
    """When a lease was last offered for each key. Forgetting that costs only a superfluous lease."""

    __slots__ = ("_times_ms",)

    def __init__(self) -> None:
        self._times_ms: dict[bytes, int] = {}

    def make(self, key: bytes, now_ms: int) -> bool:
        """Note an offer. False if another client may still be acting on its own."""
        if key in self._times_ms and now_ms < self._times_ms[key] + OFFER_MS:
            return False
        if len(self._times_ms) >= KEYS_MAX:
            self._times_ms.clear()
        self._times_ms[key] = now_ms
        return True
