"""Reads and writes PD's list of version gaps. A PD of version 0.2 has none."""

from __future__ import annotations

import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from flaredb.cli.backup.running import PD_AWAY_MS_MAX
from flaredb.model.version_gaps import VersionGap
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

PAGE = "/backups/gaps"
RETRY_PAUSE_S = 0.5


def read_gaps(pd: Pd, leader: str) -> list[VersionGap]:
    """Errors: PdUnreachable, PdRefused."""
    return [VersionGap(*gap) for gap in ask_members(pd, leader, lambda members: members.get(PAGE)) or ()]


def set_gaps(pd: Pd, leader: str, start: bytes, end: bytes, gaps: list[VersionGap]) -> bool:
    """Replace the gaps of a range. False if this PD keeps none. Errors: PdUnreachable, PdRefused."""
    body = {"start_key": start.hex(), "end_key": end.hex(), "gaps": gaps}
    return ask_members(pd, leader, lambda members: members.post(PAGE, body)) is not None


def ask_members(pd: Pd, leader: str, request: Callable[[Pd], Any]) -> Any:
    """The response, through restarts and elections; None if PD lacks the page."""
    members = Pd(",".join(dict.fromkeys((leader, *pd.addresses))), tls=pd.tls)
    deadline_s = time.monotonic() + PD_AWAY_MS_MAX / 1000
    while True:
        try:
            return request(members)
        except (PdRefused, PdUnreachable) as error:
            status = error.status if isinstance(error, PdRefused) else HTTPStatus.SERVICE_UNAVAILABLE
            if status == HTTPStatus.NOT_FOUND:
                return None
            if status < HTTPStatus.INTERNAL_SERVER_ERROR or time.monotonic() > deadline_s:
                raise
        time.sleep(RETRY_PAUSE_S)  # noqa: TID251
