"""The numbers that the store's queue, the client's limiters and the queue for a lock share (ADR 109).

docs/internals/admission.md has the reasons for their values. BEHIND_MS is part of the protocol (outcomes.py).
"""

from __future__ import annotations

TICK_MS = 20
"""How often a store or a client measures the delay of its event loop, and looks for waits that have ended."""

MEMORY_MS = 2_000
"""Rates and shares are exponential averages over this time."""

LONG_MEMORY_MS = 10_000
"""For so long a rare event counts: a sign of overload, a late or cancelled call, a long read, a slow round."""

STANDING_MS = 100
"""A queue in which a waiter has spent so long is no random burst."""

FEW = 4
"""So many at once keep a store, a lock or an event loop busy, and hardly delay each other."""

AVERAGED = 8
"""The time that something takes is a moving average over so many samples."""

MARGIN = 1.25
"""What is expected to take some time may take so many times as long."""

LATE_SHARE = 0.5
"""A call that has used more than this share of its time is late."""

SHORT_WAIT = 0.1
"""A wait that takes this share of some time does little harm."""

KINDS_MAX = 256
"""A store or a lock tells no more kinds of call apart, because clients choose their tags."""
