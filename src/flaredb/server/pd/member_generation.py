"""Renews the generation of a PD member's data directory, by which the others recognise an older copy of it.

Stores do the same with their heartbeats (store/pd_link/generation.py).
"""

import asyncio

from msgspec.structs import replace

from flaredb.engine.base import Engine
from flaredb.pd_member.membership import MEMBERS_MAX
from flaredb.pd_member.start import REGION_ID
from flaredb.server.pd.loop import PdLoop
from flaredb.store.pd_link.generation import SYNCS_TO_BE_DURABLE, Generation

RENEWAL_SECONDS = 30.0
"""A copy that is older than two of these is recognised, if PD has written anything since."""


class MemberGeneration:
    """The generation of this process, as the other members know it."""

    def __init__(self, loop: PdLoop, engine: Engine, generation: Generation) -> None:
        self._loop = loop
        self._engine = engine
        self._generation = generation
        self._syncs = 0
        self._renewed_at = 0
        """Index of PD's log."""

    async def keep_renewing(self) -> None:
        """Begin a new generation again and again."""
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            await self.renew()

    async def renew(self) -> None:
        """Begin the next generation if PD has written more than the members' generations."""
        index = self._loop.member.store.peers[REGION_ID].applied_index
        if index - self._renewed_at <= MEMBERS_MAX:
            return
        self._renewed_at = index
        await asyncio.to_thread(self._engine.sync)
        self._syncs += SYNCS_TO_BE_DURABLE
        self._generation.advance(self._syncs)
        member = self._loop.member
        member.me = replace(member.me, generation=self._generation.process.generation)
