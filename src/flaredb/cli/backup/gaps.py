"""Reads and writes what PD knows of restores: those that are unfinished, and the version gaps that they have left."""

import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from flaredb.cli.backup.running import PD_AWAY_MS_MAX
from flaredb.model.restores import Restore
from flaredb.model.version_gaps import VersionGap
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

PAGE = "/backups/gaps"
RETRY_PAUSE_S = 0.5


def read_gaps(pd: Pd, leader: str) -> list[VersionGap]:
    """Errors: PdUnreachable, PdRefused."""
    return [VersionGap(*gap) for gap in ask_members(pd, leader, lambda members: members.get(PAGE))]


def set_gaps(pd: Pd, leader: str, start: bytes, end: bytes, gaps: list[VersionGap]) -> None:
    """Replace the gaps of a range. Errors: PdUnreachable, PdRefused."""
    body = {"start_key": start.hex(), "end_key": end.hex(), "gaps": gaps}
    ask_members(pd, leader, lambda members: members.post(PAGE, body))


def note_restore(pd: Pd, leader: str, restore: Restore, is_over: bool) -> list[Restore]:
    """Returns the unfinished ones that it covers, which PD forgets. Errors: PdUnreachable, PdRefused."""
    body = {"restore": restore, "is_over": is_over}
    return [Restore(*each) for each in ask_members(pd, leader, lambda members: members.post("/backups/restores", body))]


def read_restores(pd: Pd, leader: str) -> list[Restore]:
    """Those that are unfinished. Errors: PdUnreachable, PdRefused."""
    return [*ask_members(pd, leader, lambda members: members.backups().restores)]


def is_logged(pd: Pd, leader: str) -> bool:
    """True if the cluster has a continuous backup. Errors: PdUnreachable, PdRefused."""
    return bool(ask_members(pd, leader, lambda members: members.backups().window_s))


def ask_members(pd: Pd, leader: str, request: Callable[[Pd], Any]) -> Any:
    """The response, through restarts and elections. Errors: PdUnreachable, PdRefused."""
    members = Pd(",".join(dict.fromkeys((leader, *pd.addresses))), tls=pd.tls)
    deadline_s = time.monotonic() + PD_AWAY_MS_MAX / 1000
    while True:
        try:
            return request(members)
        except (PdRefused, PdUnreachable) as error:
            status = error.status if isinstance(error, PdRefused) else HTTPStatus.SERVICE_UNAVAILABLE
            if status < HTTPStatus.INTERNAL_SERVER_ERROR or time.monotonic() > deadline_s:
                raise
        time.sleep(RETRY_PAUSE_S)  # noqa: TID251
