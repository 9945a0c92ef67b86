"""Whether a client's event loop has collapsed, and what load it bore before (docs/internals/admission.md).

A lost call is given by its ticket. It has none if it was not new work, or began while the loop kept up.
"""

import math
from bisect import bisect_left
from collections import Counter, deque

from flaredb.client.core.strain import FEW
from flaredb.client.core.tickets import Need, Ticket

COLLAPSED = 2 / 3
"""A queue begins only when this part of the calls, or of the transactions, is lost. Below it, the losses may be of
reads that the program races, or of a few heavy transactions, and a queue would hold back the many light ones."""

COLLAPSE_TICKS, COLLAPSE_MS = 8, 2_000
"""That part is an average over so many ticks, or over this time if that is shorter."""

WEIGHTY = 1 / 3
"""Transactions with a similar time limit can collapse by themselves, if they take this part of the loop's time.
Holding back fewer would make no room for them."""

HEADROOM = 1.5
"""The requests in progress vary so much around their average while the load stays the same."""

LOADS_MAX = 1_024
"""A loop that is behind takes over half a minute for so many ticks."""


def is_lost_later(ticket: Ticket | None) -> bool:
    """True if the call was a transaction that had begun."""
    return ticket is None or (ticket.is_admitted and not ticket.is_single)


type Sort = Need | None
"""The transactions with a similar time limit, which share their Need."""


def _kept(passed_ms: int) -> float:
    return min(1 - 1 / COLLAPSE_TICKS, math.exp(-passed_ms / COLLAPSE_MS))


class LoopHistory:
    """The recent losses and loads of one loop. Call the methods that note them with each tick."""

    def __init__(self) -> None:
        self._excess = self._excess_transactions = 0.0
        """How many more than COLLAPSED have lately been lost."""
        self._calls = 0
        """Those of the last tick, to which the losses belong. In a flood, each tick can have far more than the last."""
        self._sorts: dict[Sort, tuple[float, float]] = {}
        """For each sort its excess, and how much more than WEIGHTY it has lately taken, in milliseconds."""
        self._crowding_ms = 0.0
        self._loads = deque[tuple[int, float]](maxlen=LOADS_MAX)
        """Since the loop fell behind: the time of each tick, and a moving average of the requests in progress."""

    def has_collapsed(self, lost: list[Ticket | None], calls: int, transactions: int, passed_ms: int) -> bool:
        """Note a tick in which so many calls have begun, and so many transactions among them."""
        kept, later = _kept(passed_ms), sum(map(is_lost_later, lost))
        self._excess, self._calls = kept * self._excess + len(lost) - COLLAPSED * self._calls, calls
        self._excess_transactions = kept * self._excess_transactions + later - COLLAPSED * transactions
        return max(self._excess, self._excess_transactions) > 1

    def collapsed_sorts(
        self, lost: list[Ticket | None], opened: Counter[Sort], spent_ms: Counter[Sort], passed_ms: int
    ) -> set[Sort]:
        """Note a tick in which so many transactions of each sort have begun, and have taken so much of the loop."""
        kept, losses = _kept(passed_ms), Counter(each.need for each in lost if each and is_lost_later(each))
        for sort in self._sorts.keys() | opened:
            excess, excess_ms = self._sorts.get(sort, (0, 0))
            excess = kept * excess + losses[sort] - COLLAPSED * opened[sort]
            self._sorts[sort] = excess, kept * excess_ms + spent_ms[sort] - WEIGHTY * passed_ms
        return {sort for sort, (excess, excess_ms) in self._sorts.items() if excess > 1 and excess_ms > 0}

    def is_crowded(self, passing_ms: int, passed_ms: int) -> bool:
        """True if calls that pass the window take half of a late loop. They would starve those that wait for it."""
        self._crowding_ms = _kept(passed_ms) * self._crowding_ms + passing_ms - passed_ms / 2
        return self._crowding_ms > 0

    def note_load(self, requests: int | None, now_ms: int) -> None:
        """Note the requests in progress. None: the loop keeps up."""
        if requests is None:
            self._loads.clear()
        else:
            last = self._loads[-1][1] if self._loads else 0
            self._loads.append((now_ms, last + (requests - last) / FEW))

    def bearable(self, lost: list[Ticket | None], now_ms: int) -> float:
        """Room for the load that the loop had before the oldest of these calls began, by as long as that has taken.

        After a burst or a stall, that is room for the whole program. A flood had hardly begun then.
        """
        began_ms = min((each.sent_ms or now_ms) if each else 0 for each in lost)
        earlier = bisect_left(self._loads, (began_ms - (now_ms - began_ms),))
        return HEADROOM * self._loads[earlier - 1][1] if earlier else 0
