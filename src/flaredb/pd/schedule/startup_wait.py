"""The wait after PD's start: PD schedules nothing before it knows the cluster's state."""

from flaredb.pd.schedule.view import View


class StartupWait:
    """Ends once most regions have reported: of all regions that PD knows, and of those that each store claims to have.
    A store that has not claimed anything yet is waited for until it counts as disconnected.

    It also ends after ``limit_ms``. In a new cluster it is short, because the few regions report at once.
    """

    def __init__(self, view: View, limit_ms: int, ratio: float) -> None:
        """``ratio`` is the share of regions that must have reported."""
        self._view = view
        self._limit_ms = limit_ms
        self._ratio = ratio
        self._is_over = False

    def is_over(self) -> bool:
        """True once the wait is over; it stays true."""
        view = self._view
        if not self._is_over and len(view.regions):
            started_ms = view.stores.started_at_ms
            waited_ms = view.now_ms - (started_ms if started_ms is not None else view.now_ms)
            self._is_over = waited_ms >= self._limit_ms or self._has_heard_enough()
        return self._is_over

    def in_words(self) -> str:
        """A sentence for people that explains the wait. Pre: it is not over."""
        view = self._view
        return (
            f"PD started a short while ago and has heard from the leaders of {view.regions.tallies.reported} of "
            f"{len(view.regions)} regions; it schedules nothing before it has heard from most of them."
        )

    def _has_heard_enough(self) -> bool:
        view = self._view
        if view.regions.tallies.reported < self._ratio * len(view.regions):
            return False
        for store in view.stores:
            if store.stats is None and view.stores.may_be_alive(store, view.now_ms):
                return False
            reported = store.stats.region_count if store.stats is not None else 0
            if view.tally(store.meta.id).reported < self._ratio * reported:
                return False
        return True
