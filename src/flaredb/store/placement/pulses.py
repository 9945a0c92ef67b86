"""Finds the pauses in a load that comes in pulses. A store leaves them out of its reports (load.py).

So PD sees pulses that fill most of the time as the steady load that they are while they last, also on the stores that
they do not saturate. Only a load that has resumed counts as pulsing, so the end of a single burst is reported at once.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from flaredb.model.cpu_load import CpuLoad
from flaredb.model.ids import RegionId
from flaredb.store.placement.samples import Sample

PAUSE_PERIODS_MAX = 16
"""A load that has been gone for so many periods has ended, however long it has lasted."""

ENDED_FACTOR = 3
"""If a busy store's work falls by this factor, its load has ended or pauses, even if small batches keep it busy."""

PAUSED_SHARE = 0.7
"""A period with less than this share of a pulse's CPU time has a pause in it."""


class Period(NamedTuple):
    """What a store has measured and sampled in a part of its window."""

    cpu: CpuLoad
    seconds: float
    samples: list[Sample]
    stride: int
    read_bytes: dict[RegionId, int]
    """A request does not say how large its answer will be."""

    work: float
    """Of all requests, these bytes, and the rows that followers have written."""

    steps: int

    @property
    def rate(self) -> float:
        """Its work a second."""
        return self.work / self.seconds

    def lacks_work_of(self, other: Period) -> bool:
        """True if the other period was busy with work of which little is left in this one."""
        return other.cpu.is_busy and ENDED_FACTOR * self.rate < other.rate


def without_pauses(recent: Sequence[Period]) -> list[int]:
    """The indexes of the periods that pulses have filled; none unless the load has resumed after a pause.

    Time with load earns credit, and each pause uses as much. The pulses are over once the credit is used up, or if
    the present pause is longer than the former ones.
    """
    top = max(recent[-PAUSE_PERIODS_MAX:], key=lambda each: each.rate)
    least = PAUSED_SHARE * top.cpu.load
    if least <= 0 or not top.rate:
        return []
    filled: list[int] = []
    credit, longest = 0.0, 0
    for is_pause, run in groupby(
        enumerate(recent), lambda each: each[1].cpu.load < least or each[1].lacks_work_of(top)
    ):
        indexes = [at for at, _ in run]
        if not is_pause:
            filled += indexes
            credit = min(credit + len(indexes), PAUSE_PERIODS_MAX)
        elif indexes[-1] == len(recent) - 1:
            return filled if longest and len(indexes) <= longest + 1 else []
        else:
            # The pulses on both sides reach into the first and the last period of a pause.
            loaded = sum(min(recent[at].cpu.load / top.cpu.load, 1.0) for at in {indexes[0], indexes[-1]})
            credit, longest = credit + loaded - (len(indexes) - loaded), max(longest, len(indexes))
            if credit <= 0 or not filled:
                filled, credit, longest = [], 0.0, 0
    return filled if longest else []
