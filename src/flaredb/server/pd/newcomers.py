"""Gives stores and clients time to learn of new members, before one that they know is removed."""

import asyncio
import time
from collections.abc import Collection

from flaredb.wire.pd_members import MemberRecord

LEARN_SECONDS = 4.0
"""Longer than the interval at which stores and clients ask for the members."""


class Newcomers:
    """Knows when this member first named the newest address of a member."""

    def __init__(self, learn_seconds: float = LEARN_SECONDS) -> None:
        self._learn_seconds = learn_seconds
        self._urls: set[str] = set()
        self._known_at_s = 0.0

    def note(self, members: Collection[MemberRecord]) -> None:
        """Note the members that callers are told now."""
        urls = {url for member in members for url in member.client_urls}
        if urls - self._urls:
            self._known_at_s = time.monotonic() + self._learn_seconds
        self._urls = urls

    @property
    def are_unknown(self) -> bool:
        """True while some callers may not know the newest member."""
        return time.monotonic() < self._known_at_s

    async def wait_until_known(self, members: Collection[MemberRecord]) -> None:
        """Return once running callers have had time to ask for these members."""
        self.note(members)
        await asyncio.sleep(self._known_at_s - time.monotonic())
