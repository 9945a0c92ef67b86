"""Detects calls from processes of another cluster.

The usual reason is that this PD was started on an empty data directory instead of its own.
"""

from __future__ import annotations

import logging
import time

from flaredb.server.observe.logs import log_event

RECENT_SECONDS = 60.0
ADVICE = (
    "if this PD was started on an empty data directory, stop it and start it on its former one or a backup of that; "
    "keep the data directories of all stores"
)

log = logging.getLogger(__name__)


class ForeignCluster:
    """Remembers the last other cluster whose processes called."""

    def __init__(self) -> None:
        self._cluster_id = 0
        self._heard_s = 0.0

    def heard(self, cluster_id: int) -> None:
        """Record a call from another cluster; id 0 (not given) is ignored. Logs once when the cluster changes."""
        if not cluster_id:
            return
        if cluster_id != self._cluster_id:
            log_event(
                log,
                logging.WARNING,
                "processes of another cluster are calling this PD",
                cluster_id=cluster_id,
                advice=ADVICE,
            )
        self._cluster_id, self._heard_s = cluster_id, time.monotonic()

    @property
    def recent(self) -> int:
        """The id of another cluster whose processes called recently, or 0."""
        return self._cluster_id if time.monotonic() - self._heard_s <= RECENT_SECONDS else 0
