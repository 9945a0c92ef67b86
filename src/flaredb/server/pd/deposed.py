"""Ends a follower's wait for a leader that has been replaced. A frozen leader neither answers nor disconnects."""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from flaredb.server.pd.loop import PdLoop
    from flaredb.wire.pd_members import MemberRecord


POLL_SECONDS = 0.1


class Deposed(Exception):
    """Another member leads, and the one that was asked has not answered."""


async def unless_deposed[T](loop: PdLoop, leader: MemberRecord, answer: Awaitable[T], grace_s: float = 0.0) -> T:
    """Await ``answer`` from ``leader``. Errors: Deposed once another member has been leading for ``grace_s``."""
    waiting = asyncio.ensure_future(answer)
    try:
        while not waiting.done() and (loop.leader() or leader).id == leader.id:
            await asyncio.wait((waiting,), timeout=POLL_SECONDS)
        if not waiting.done():
            await asyncio.wait((waiting,), timeout=grace_s)
        if not waiting.done():
            raise Deposed
        return waiting.result()
    finally:
        waiting.cancel()
