"""How long a holder may rely on a key that it has written with a ttl."""

from collections.abc import Callable

from flaredb.client.interface import now_s, wall_s

DRIFT = 0.01
"""The share of a ttl that is left to the cluster's rounding, and to clocks that differ a little."""


class Validity:
    """Counts from its creation, which must come before the write is sent.

    The wall clock counts too: it alone shows that a virtual machine was paused, and the cluster may have followed it.
    """

    def __init__(self, ttl: float, store_clock: Callable[[], float] | None = None) -> None:
        """``store_clock``: that of a store in memory. It ends the validity exactly, and brings no renewal forward."""
        self._store_clock = store_clock
        self._expiry_s = store_clock() + ttl if store_clock else 0.0
        valid_s = ttl * (1 - DRIFT)
        self._until_s, self._until_wall_s = now_s() + valid_s, wall_s() + valid_s

    @property
    def left_s(self) -> float:
        """Seconds until the key may have expired, by the monotonic clock."""
        return self._until_s - now_s()

    def is_above(self, seconds: float) -> bool:
        """True if both clocks say that more than so much is left."""
        if self._store_clock is not None and self._store_clock() >= self._expiry_s:
            return False
        return self.left_s > seconds and self._until_wall_s - wall_s() > seconds
