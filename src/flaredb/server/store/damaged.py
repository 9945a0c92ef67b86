"""Sets a damaged data directory aside, so that the store joins again as a new one and is filled by the others.

A store that met damaged files leaves the mark DAMAGED in its directory, but only if every region here has a majority on
other stores that are alive. The next start moves everything into a subdirectory, which an operator may inspect
(``flaredb disk``) and delete.
"""

from __future__ import annotations

import logging
import os
import time
from contextlib import suppress
from pathlib import Path

from flaredb.engine.ballast import Ballast
from flaredb.model.ids import RegionId
from flaredb.model.region import has_majority
from flaredb.server.observe.logs import log_event
from flaredb.store.store import Store

MARK = "DAMAGED"
ASIDE = "damaged-"

SURE_S = 3.0
"""After leaders have relied on lost entries for this long, it is no message that was delayed or forged once."""

log = logging.getLogger(__name__)


class LostWrites:
    """Decides from leaders' messages whether this disk has lost synced writes.

    If the end of the engine's log is missing, that looks like a write that a power cut interrupted. Only the leaders of
    the regions know that this store had acknowledged more. It must leave, because it may have forgotten votes, too.
    """

    def __init__(self) -> None:
        self._heard_s: dict[RegionId, tuple[float, float]] = {}
        """When the messages about a region began, and when the last one came."""

    def is_sure(self, region_id: RegionId, now_s: float) -> bool:
        """Take note of a message whose leader relies on lost entries. True if such messages have come for SURE_S."""
        since_s, last_s = self._heard_s.get(region_id, (now_s, now_s))
        if now_s - last_s > SURE_S:
            since_s = now_s
        self._heard_s[region_id] = since_s, now_s
        return now_s - since_s >= SURE_S


def needed_by(store: Store) -> RegionId | None:
    """A region that has no majority without this store, as far as the store knows; None if there is none."""
    for peer in store.peers.values():
        region = peer.region
        others = {meta.store_id for meta in region.peers if meta.store_id != store.store_id}
        if region.peers and not has_majority(
            region, {other for other in others if not store.liveness.is_silent(other)}
        ):
            return region.id
    return None


def mark_damaged(data_dir: str, reason: str) -> None:
    """Leave the mark. If the disk refuses it, the next start meets the damage again."""
    with suppress(OSError):
        Path(data_dir, MARK).write_text(f"{reason}\n", encoding="utf-8")


def set_aside(data_dir: str) -> None:
    """Move the content of a marked directory into a subdirectory. Errors: OSError."""
    directory = Path(data_dir)
    if not (directory / MARK).exists():
        return
    Ballast(directory).shrink(0)
    target = directory / f"{ASIDE}{time.strftime('%Y%m%dT%H%M%S', time.gmtime())}"
    target.mkdir(mode=0o700, exist_ok=True)
    # The mark goes last: an interrupted move is finished by the next start.
    for name in sorted(os.listdir(directory), key=lambda name: name == MARK):
        if not name.startswith(ASIDE):
            os.replace(directory / name, target / name)
    log_event(log, logging.WARNING, "a damaged data directory was set aside", file=str(target))
