"""Hands the rule sets to the stores, and changes them (wire/rule_sets.py)."""

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.grants import RIGHTS
from flaredb.pd.cluster.messages import ChangeRuleSet, ExchangeRuleSets
from flaredb.pd.cluster.rule_sets import UNSETTLED
from flaredb.rpc.background import Background
from flaredb.rpc.log_event import log_event
from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import CallFailed, UnaryHandler
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.wire.records import StateCorrupted, dump_record, load_record
from flaredb.wire.rule_sets import EXCHANGE_RULE_SETS, LONG_POLL_SECONDS, NO_RULE_SET, Exchange

HEARD_SECONDS = 2 * LONG_POLL_SECONDS
"""A store that can reach PD asks within this time."""

POLL_SECONDS = 0.02
DESCRIPTION_CHARACTERS_MAX = 1_000

log = logging.getLogger(__name__)


class RuleSetService:
    """PD's side of the exchange of rule sets. It knows which version each store has confirmed.

    Use it on the event loop's thread only. The methods about stores raise LeadershipLost.
    """

    def __init__(self, loop: PdLoop) -> None:
        self._loop = loop
        self._background = Background(log)
        self._changed = asyncio.Event()
        self._heard: dict[int, tuple[float, Exchange]] = {}

    def routes(self) -> dict[str, Route]:
        """The route by its path."""
        return {EXCHANGE_RULE_SETS: Route("unary", self._serve, needed=Right.STORE | Right.PD)}

    async def stop(self) -> None:
        """End all calls."""
        await self._background.stop()

    async def change(
        self, name: str, change: Callable[[bytes], bytes], author: str, description: str, *, settles: bool = False
    ) -> list[int]:
        """Change a rule set, and wait for the stores. Returns the ids of those that have not confirmed it.

        ``change`` makes the new data of the old, which is b"" at first. Errors: PdError, also those of ``change``.
        """
        call = ChangeRuleSet(name, change, author, description[:DESCRIPTION_CHARACTERS_MAX], settles)
        version = (await self._loop.call(call)).version
        log_event(log, logging.WARNING, "policy changed", setting=name, change=description, author=author)
        self._wake()

        def has_it(report: Exchange) -> bool:
            held = report.versions.get(name, 0)
            return held >= version and self._loop.core.rule_sets.get(name, NO_RULE_SET).includes(held)

        return await self.stores_that_fail(has_it)

    def unconfirmed(self, name: str) -> list[int]:
        """The ids of the stores that are not known to have PD's version of a rule set."""
        version = self._loop.core.rule_sets.get(name, NO_RULE_SET).version
        good = {each for each, (_, report) in self._heard.items() if report.versions.get(name, 0) == version}
        return [store.id for store in self.stores() if store.id not in good]

    async def stores_that_fail(self, holds: Callable[[Exchange], bool]) -> list[int]:
        """Wait until the last request of each store is recent and ``holds``. Returns the ids of the other stores."""
        until_s = time.monotonic() + HEARD_SECONDS
        while True:
            now_s = time.monotonic()
            good = {
                each for each, (at_s, report) in self._heard.items() if now_s - at_s < HEARD_SECONDS and holds(report)
            }
            failing: list[int] = [store.id for store in self.stores() if store.id not in good]
            if not failing or now_s >= until_s:
                return failing
            await asyncio.sleep(POLL_SECONDS)

    def stores(self) -> list[StoreMeta]:
        """The stores that can still serve."""
        stores = (record.meta for record in self._loop.core.stores)
        return [store for store in stores if store.state != StoreState.TOMBSTONE and not store.replaced_by]

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def _serve(self, data: bytes, stream: Stream) -> None:
        stream.handler = UnaryHandler(self._background.run("exchanging policies", self._answer(data, stream)))

    async def _answer(self, data: bytes, stream: Stream) -> None:
        try:
            stream.answer(dump_record(await self._exchange(load_record(data, Exchange), stream)))
        except StateCorrupted as error:
            stream.fail(Status.INVALID_ARGUMENT, str(error))
        except CallFailed as error:
            stream.fail(error.status, str(error))

    async def _exchange(self, report: Exchange, stream: Stream) -> Exchange:
        if report.cluster_id != self._loop.cluster_id:
            raise CallFailed(Status.FAILED_PRECONDITION, "the store belongs to another cluster")
        changed = self._changed
        answer: Exchange = await self._loop.call(ExchangeRuleSets(report))
        self._heard[report.store_id] = time.monotonic(), report
        if report.newer:
            self._wake()
        elif answer.versions == report.versions and (stream.remaining_s or 0) > LONG_POLL_SECONDS:
            with suppress(TimeoutError):
                async with asyncio.timeout(LONG_POLL_SECONDS):
                    await changed.wait()
            answer = await self._loop.call(ExchangeRuleSets(report))
        if (
            RIGHTS not in report.versions
            and self._loop.serves
            and any(r.name == RIGHTS for r in self._loop.core.conflicting_rule_sets)
        ):
            raise CallFailed(Status.ABORTED, UNSETTLED)  # a new store must not serve by rights that may be too wide
        return answer
