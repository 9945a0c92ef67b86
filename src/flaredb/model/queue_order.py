"""The order of every queue under overload: of a client's calls, of a store's new work, and of a lock (ADR 109).

A queue serves its oldest waiter, as long as it can serve all of them in time. A longer queue would then serve everybody
just too late, so it passes over the oldest ones. The rule looks only at the present queue, and not at who has failed
before. So a load that fits is served in order again as soon as the excess has left.
"""

from __future__ import annotations


def is_passed_over(waited: float, allowed: float, drain: float) -> bool:
    """True if a waiter that may wait for ``allowed`` gives way, in a queue that takes ``drain`` to serve everybody.

    Of a queue that is n times too long, the youngest nth is served.
    """
    return waited * max(drain, allowed) > allowed * max(allowed, 0)
