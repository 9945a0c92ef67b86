"""The rights in force in one process, and its log of refusals."""

import logging
import time
from functools import reduce

from flaredb.model.errors import Denied
from flaredb.model.grants import Access, Grant, Rights, narrowest
from flaredb.rpc.log_event import log_event
from flaredb.security.rights import ANONYMOUS, Caller
from flaredb.wire.records import load_record

LINES_MAX = 10
LINES_SECONDS = 10.0
"""So many refusals of one name are logged in this time. The next line counts those that were left out."""

NAMES_MAX = 1_024

log = logging.getLogger(__name__)


def rights_in(data: bytes) -> Rights:
    """The rights in the data of their rule set. Errors: StateCorrupted."""
    return load_record(data, Rights) if data else Rights()


class RightsTable:
    """The current rights, the Access of each client's name, and a log of refusals with a limited rate.

    Use it on the event loop's thread only.
    """

    def __init__(self) -> None:
        self.rights = Rights()
        self._accesses: dict[str, Access] = {}
        self._logged: dict[str, tuple[float, int]] = {}
        """By name: when its period began, and the refusals since."""

    def take(self, *versions: bytes) -> None:
        """Go by the data of the rule set; of several versions, by what all allow. Errors: StateCorrupted."""
        self.rights = reduce(narrowest, map(rights_in, versions))
        self._accesses = {}

    def access_of(self, caller: Caller) -> Access | None:
        """What a caller may do; None: everything."""
        if not caller.is_client or not self.rights.is_on:
            return None
        access = self._accesses.get(caller.name)
        if access is None:
            if len(self._accesses) >= NAMES_MAX:
                self._accesses.clear()
            name = caller.name or ANONYMOUS
            access = self._accesses[caller.name] = Access(name, self.rights.grants.get(name, Grant()))
        return access

    def refusal_of_page(self, caller: Caller, path: str) -> str:
        """Why a caller may not read an HTTP page about the whole cluster; "" if it may."""
        access = self.access_of(caller)
        if access is None or access.readable.has(b""):
            return ""
        return str(self.note(caller, access.denied(f"see {path[:100]!r}, which needs the right to read all keys")))

    def note(self, caller: Caller, denied: Denied) -> Denied:
        """Log a refusal, unless there were many. Returns it."""
        now_s = time.monotonic()
        since_s, count = self._logged.get(denied.name, (now_s, 0))
        left_out = 0
        if now_s - since_s >= LINES_SECONDS:
            since_s, count, left_out = now_s, 0, max(count - LINES_MAX, 0)
        if denied.name not in self._logged and len(self._logged) >= NAMES_MAX:
            del self._logged[next(iter(self._logged))]
        self._logged[denied.name] = since_s, count + 1
        if count < LINES_MAX:
            more: dict[str, object] = {"count": left_out + 1} if left_out else {}
            if denied.keys:
                more |= {"range": denied.keys} if len(denied.keys) > 1 else {"key": denied.keys[0]}
            log_event(log, logging.WARNING, "a client lacks a right", address=caller.host, reason=denied.reason, **more)
        return denied
