"""Runs the checkers over all regions, in rounds and in batches; regions that just changed come first.

After a round without a new operator the pause doubles, so an idle cluster costs little. Any change shortens it again.
"""

from itertools import islice

from flaredb.model.ids import RegionId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.checkers import CHECKERS, FINISHERS, check_region
from flaredb.pd.schedule.checkers.learner import REMOVE_DESC, unfinished_move
from flaredb.pd.schedule.operator import Kind
from flaredb.pd.schedule.view import EXAMINED_MAX, View

BATCH = 128
"""Maximum number of regions to check in one step, from the suspects and from the round each."""

SUSPECTS_MAX = 4_096
ROUND_PAUSE_MS = 1_000
ROUND_PAUSE_MAX_MS = 10_000
REGIONS_PER_PAUSE_MS = 2
"""With very many regions the longest pause grows with them, so that rounds take a few per cent of the time."""


class Patrol:
    """Invariant: at most SUSPECTS_MAX regions are suspects; the next round finds those that did not fit."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._suspects: dict[RegionId, None] = {}
        self._next_key = b""
        self._pause_ms = ROUND_PAUSE_MS
        self._next_ms = 0
        self._found_in_round = False

    @property
    def next_due_ms(self) -> int:
        """When ``run`` must be called."""
        return self._view.now_ms if self._suspects else self._next_ms

    def suspect(self, record: RegionRecord, *, has_merged: bool = False) -> None:
        """Check this region before the others, if its last report shows something wrong, or it may merge once more."""
        has_work = has_merged or self._view.settings.moves.of(record.region.id) is not None
        if not has_work and record.is_healthy() and len(record.region.peers) == self._view.replication.max_replicas:
            return
        if len(self._suspects) < SUSPECTS_MAX:
            self._suspects[record.region.id] = None

    def wake(self) -> None:
        """Start the next round soon, because something changed that may affect many regions."""
        self._pause_ms = ROUND_PAUSE_MS
        self._next_ms = min(self._next_ms, self._view.now_ms)

    def run(self) -> None:
        """Check some suspects, and go on with the round if it is due.

        Each part ends after BATCH regions, or once the checkers have examined EXAMINED_MAX stores in this call.
        """
        until = self._view.examined + EXAMINED_MAX
        for region_id in list(islice(self._suspects, BATCH)):
            del self._suspects[region_id]
            record = self._view.regions.by_id(region_id)
            if record is not None:
                self._check(record)
            if self._view.examined >= until:
                break
        if self._next_ms <= self._view.now_ms:
            self._go_on(until)

    def _go_on(self, until: int) -> None:
        view = self._view
        for count, record in enumerate(view.regions.scan(self._next_key, b"", BATCH), 1):
            self._check(record)
            if (count == BATCH or view.examined >= until) and record.region.end_key:
                self._next_key = record.region.end_key
                self._next_ms = view.now_ms + view.config.patrol_region_interval_ms
                return
        longest_ms = max(ROUND_PAUSE_MAX_MS, len(view.regions) // REGIONS_PER_PAUSE_MS)
        self._pause_ms = ROUND_PAUSE_MS if self._found_in_round else min(longest_ms, self._pause_ms * 2)
        self._found_in_round = False
        self._next_key = b""
        self._next_ms = view.now_ms + self._pause_ms

    def _check(self, record: RegionRecord) -> None:
        view = self._view
        if view.is_busy(record.region.id):
            return
        if unfinished_move(view, record) is None:
            view.settings.moves.forget(record.region.id)
        view.examined += len(record.region.peers) // 2  # a brief look at each store, so it counts half
        # FINISHERS only complete or undo what an operator has begun.
        finding = check_region(view, record, CHECKERS if view.may_repair() else FINISHERS)
        if finding is not None and finding.operator is not None:
            if Kind.ADMIN not in finding.operator.kind:
                finding.operator.cause = finding.reason
            # ``add`` returns why it refuses, so only an operator that starts counts. REMOVE_DESC stops a copy, and
            # therefore does not wait for the limits.
            self._found_in_round |= not view.controller.add(
                finding.operator, obey_limits=finding.operator.desc != REMOVE_DESC
            )
