"""Keeps track of PD's leader and members as they change (docs/design/clients.md#failures)."""

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Sequence

from flaredb.model.pd_errors import PdAbsent, PdUnavailable
from flaredb.rpc.background import Background
from flaredb.rpc.pd_search import LeaderSearch, Membership
from flaredb.rpc.shielding import shielded

SKIPPED_REFRESHES = range(5, 14)
"""How many in a row are skipped while PD is busy. It is random, or clients that began together would ask together."""

log = logging.getLogger(__name__)


class MovingEndpoints(tuple[str, ...]):
    """In place of endpoints: a single PD whose address ``locate`` finds, before each search. It holds a name for it."""

    locate: Callable[[], Awaitable[str]]

    def __new__(cls, name: str, locate: Callable[[], Awaitable[str]]) -> MovingEndpoints:
        """``locate`` raises PdError if PD is nowhere."""
        endpoints = super().__new__(cls, (name,))
        endpoints.locate = locate
        return endpoints


class AdvisedEndpoints(tuple[str, ...]):
    """Endpoints with advice, which the error gives if nothing listens at any of them."""

    advice: str

    def __new__(cls, addresses: Sequence[str], advice: str) -> AdvisedEndpoints:
        endpoints = super().__new__(cls, addresses)
        endpoints.advice = advice
        return endpoints


class PdLeader:
    """Searches when the leader is unknown, and every ``refresh_s`` once PD has answered. One search runs at a time."""

    def __init__(
        self,
        endpoints: Sequence[str],
        ask: Callable[[str], Awaitable[Membership]],
        probe: Callable[[str, str], Awaitable[object]],
        on_found: Callable[[str], None],
        refresh_s: float,
    ) -> None:
        """``ask`` and ``probe``: see LeaderSearch. ``on_found`` gets the address to use after each search."""
        self.members: tuple[str, ...] = ()
        """The addresses that the leader named last. They are asked after ``endpoints``."""

        self.hints: Callable[[], Sequence[str]] = tuple
        """Returns addresses that other processes know. They are asked last, and only until PD has answered."""

        self.on_members: Callable[[tuple[str, ...]], None] = lambda _members: None
        """Called when they have changed."""

        self.forwarders: dict[str, str] = {}
        """While the leader cannot be reached: the member that is used instead, with the leader's address."""

        self.spared_until_s = 0.0
        """Until then PD is known to be busy, and most refreshes are skipped."""

        self._probe = probe
        self._endpoints = endpoints
        self._ask = ask
        self._on_found = on_found
        self._refresh_s = refresh_s
        self._address = ""
        self._failed = ""
        """The leader that failed last. It is asked last."""

        self._background = Background(log)
        self._search: asyncio.Future[str | Exception] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    async def address(self) -> str:
        """host:port of the leader or a forwarder. Errors: PdError; ConfigError if certificates cannot be read."""
        if self._is_closed:
            raise PdUnavailable("the client was closed")
        if self._address:
            return self._address
        found = await shielded(self._refresh())
        if isinstance(found, Exception):
            raise found
        return found

    @property
    def known(self) -> str:
        """The address of the leader or the forwarder; empty from a failed call until the next search has ended."""
        return self._address

    def forget(self, address: str) -> None:
        """Note that a call to ``address`` failed."""
        if address and self._address == address:
            self._address, self._failed = "", address

    async def close(self) -> None:
        """Stop searching."""
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        await self._background.stop()
        self._end(PdUnavailable("the client was closed"))

    def _refresh(self) -> asyncio.Future[str | Exception]:
        if self._search is None:
            if self._timer is not None:
                self._timer.cancel()
            self._search = asyncio.get_running_loop().create_future()
            self._background.run("looking for PD's leader", self._find())
        return self._search

    async def _find(self) -> None:
        known = dict.fromkeys(filter(None, (self._address, *self._endpoints, *self.members, *self.hints())))
        ordered = sorted(known, key=lambda address: address == self._failed)
        try:
            if isinstance(self._endpoints, MovingEndpoints):
                ordered = [await self._endpoints.locate()]
            search = LeaderSearch(self._ask, self._probe, self.members, lambda: self._address in self.forwarders)
            self._address, membership = await search.run(ordered)
        except Exception as error:
            if isinstance(error, PdAbsent) and isinstance(self._endpoints, AdvisedEndpoints):
                error.args = (f"{error}; {self._endpoints.advice}",)
            self._end(error)
            return
        self._failed, self.hints = "", tuple
        self.forwarders = {self._address: membership.leader[0]} if membership.is_forwarded else {}
        self._end(self._address)
        self._on_found(self._address)
        if membership.addresses != self.members:
            self.members = membership.addresses
            self.on_members(self.members)

    def _end(self, outcome: str | Exception) -> None:
        search, self._search = self._search, None
        if search is not None:
            search.set_result(outcome)
        if (self.members or self._address) and not self._is_closed:
            skips = SKIPPED_REFRESHES[os.urandom(1)[0] % len(SKIPPED_REFRESHES)]
            self._timer = asyncio.get_running_loop().call_later(self._refresh_s, self._refresh_if_due, skips)

    def _refresh_if_due(self, skips: int) -> None:
        if asyncio.get_running_loop().time() < self.spared_until_s and skips:
            self._timer = asyncio.get_running_loop().call_later(self._refresh_s, self._refresh_if_due, skips - 1)
        else:
            self._refresh()
