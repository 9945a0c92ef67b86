"""The order of every queue under overload: of a client's calls, of a store's new work, and of a lock (ADR 109).

The rules look only at the present queue, and not at who has failed before. So a load that fits is served in order again
as soon as the excess has left.
"""

from __future__ import annotations

from flaredb.model.load_control import MARGIN


def is_passed_over(waited: float, allowed: float, drain: float) -> bool:
    """True if a waiter that may wait for ``allowed`` gives way, in a queue that takes ``drain`` to serve everybody.

    Of a queue that is n times too long, the youngest nth is served. In order, it would serve everybody just too late.
    """
    return waited * max(drain, allowed) > allowed * max(allowed, 0)


def is_urgent(waited: float, allowed: float, drain: float) -> bool:
    """True if a waiter's time is nearly up, although the whole queue fits. Its kind then goes first.

    Equal shares alone would let the most frequent kind of a load that fits wait for too long.
    """
    return drain <= allowed <= MARGIN * waited
