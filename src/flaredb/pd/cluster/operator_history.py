"""The operators that have ended, saved so that PD's next leader shows them too. No answer waits for these rows."""

from collections import deque
from collections.abc import Iterator
from itertools import chain, takewhile

from flaredb.model.ids import RegionId
from flaredb.model.region import RegionEpoch
from flaredb.pd.cluster.schedule_messages import OperatorStatus, OperatorView
from flaredb.pd.cluster.state import PdState
from flaredb.wire.pd_states import OperatorRecord

MANUAL, LEADERS, OTHERS = range(3)
SIZES = {MANUAL: 1_000, LEADERS: 200, OTHERS: 1_000}
"""Each group has its own limit, so that the leader transfers after a store's restart displace no order and no move."""


class OperatorHistory:
    """A ring of rows for each group: a new operator overwrites the oldest."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self._groups = {
            group: deque(sorted(state.ended_operators(group), key=lambda each: each.number), size)
            for group, size in SIZES.items()
        }
        self.last_number = max(ring[-1].number if ring else 0 for ring in self._groups.values())

    def add(self, group: int, view: OperatorView) -> None:
        """Save an operator that has just ended."""
        ring = self._groups[group]
        self.last_number += 1
        record = OperatorRecord(
            self.last_number,
            (ring[-1].slot + 1) % SIZES[group] if ring else 0,
            view.region_id,
            (view.desc, view.brief, view.kind),
            int(view.status),
            view.reason,
            (view.epoch.version, view.epoch.conf_ver),
            (view.steps, view.step_timeouts_s, view.current_step),
            view.size_bytes >> 20,
            (view.created_at_ms, view.started_at_ms, view.ended_at_ms),
        )
        ring.append(record)
        self._state.cache_ended_operator(group, record)

    def since(self, wall_ms: int) -> Iterator[OperatorView]:
        """The operators that ended at that time or later, oldest first."""
        found = (each for each in chain(*self._groups.values()) if each.times_ms[-1] >= wall_ms)
        for each in sorted(found, key=lambda each: each.number):
            state = OperatorStatus(each.status), each.reason, RegionEpoch(*each.epoch)
            yield OperatorView(
                RegionId(each.region_id), *each.names, *state, *each.progress, each.size_mib << 20, *each.times_ms
            )

    def manual_after(self, number: int) -> Iterator[OperatorRecord]:
        """The manual operators that ended after the one with that number, newest first."""
        return takewhile(lambda each: each.number > number, reversed(self._groups[MANUAL]))
