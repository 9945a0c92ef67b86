"""The gRPC service by which a store or a member of PD answers a roll call."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace

import msgspec

from flaredb.model.commands import CLIENT_CFS
from flaredb.model.ids import StoreId
from flaredb.security.rights import Right
from flaredb.security.tls import Tls
from flaredb.server.grpc.call import Reply, Route, Status
from flaredb.server.grpc.coroutines import CallFailed, Coroutines
from flaredb.server.grpc.stream import Stream
from flaredb.server.kv.rounded_routes import has_rows
from flaredb.server.roll_call.addresses import STEP_SECONDS, Successes, paced, try_address
from flaredb.store.health.report import Lag, lags_now, lasting_lags, unheard_stores
from flaredb.store.messages import LinksDoubted
from flaredb.store.state import StoreState
from flaredb.wire.records import StateCorrupted, dump_record, load_record
from flaredb.wire.roll_call import IDENTIFY_PATH, REPORT_PATH, Failure, Report, ReportRequest, ServerId, Target

POLL_SECONDS = 0.02


class RollCallService:
    """Costs nothing until it is asked, and wakes no region. Use it on the event loop's thread only."""

    def __init__(
        self,
        own_id: Callable[[], ServerId],
        store: StoreState,
        submit: Callable[[LinksDoubted], None],
        tls: Tls,
        own_addresses: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        """``store`` is the store's core, or the one below a member of PD. ``submit`` gives it an input."""
        self._own_id = own_id
        self._store = store
        self._submit = submit
        self._tls = tls
        self._coroutines = Coroutines()
        self._own_addresses = own_addresses
        self._successes = Successes()

    def routes(self) -> dict[str, Route]:
        """The routes by path."""
        return {
            IDENTIFY_PATH: Route("unary", self._identify, needed=Right.STORE | Right.PD),
            REPORT_PATH: replace(self._coroutines.unary(self._report, None), needed=Right.PD),
        }

    async def stop(self) -> None:
        """End all calls."""
        await self._coroutines.stop()

    def _identify(self, data: bytes, reply: Reply) -> None:
        reply.answer(dump_record(msgspec.structs.asdict(self._own_id()) | {"padding": data}))

    async def _report(self, data: bytes, _stream: Stream) -> bytes:
        try:
            request = load_record(data, ReportRequest)
        except StateCorrupted as error:
            raise CallFailed(Status.INVALID_ARGUMENT, str(error)) from error
        store = self._store
        recent_tick = store.liveness.tick_before(0)
        unheard, lags, failures = await asyncio.gather(
            self._find_unheard(recent_tick, request.max_age_ms),
            self._await_catching_up([] if request.max_age_ms else lags_now(store)),
            self._try_all(self._successes.due(request.targets, request.max_age_ms)),
        )
        partners, unconfirmed = store.liveness.silent_for(0), store.liveness.unheard_since(recent_tick) | unheard
        has_moved = bool(request.own_addresses) and {*request.own_addresses} != {*self._own_addresses()}
        report = Report(
            heard=tuple(other for other in partners if other not in unconfirmed),
            unheard=tuple(other for other in partners if other in unheard),
            sound_regions=tuple(store.sound_region_ids()),
            behind_regions=tuple(peer.region.id for peer in store.readiness.behind()),
            lagging=tuple((lag.region_id, lag.voter.store_id) for lag in lags),
            is_stopping=store.is_leaving or store.is_closing or has_moved,
            has_raw=not self._own_id().is_member and has_rows(store.engine, CLIENT_CFS),
            failures=failures,
            has_proof=True,
        )
        return dump_record(report)

    async def _find_unheard(self, recent_tick: int, max_age_ms: int) -> set[StoreId]:
        """The partners that show no sign of life when asked. A quiet one is trusted for ``max_age_ms`` only."""
        store, liveness, now_s = self._store, self._store.liveness, asyncio.get_running_loop().time
        until_s, stale = now_s() + STEP_SECONDS, liveness.unheard_since(liveness.tick_before(max_age_ms))
        unheard = {
            other for other in liveness.unheard_since(recent_tick) if other in stale or not liveness.is_quiet(other)
        }
        if unheard:
            self._submit(LinksDoubted(tuple(sorted(unheard))))
        while unheard.difference(unheard_stores(store)) and now_s() < until_s:
            await asyncio.sleep(POLL_SECONDS)
            unheard &= liveness.unheard_since(recent_tick)
        return unheard.union(unheard_stores(store))

    async def _await_catching_up(self, lags: list[Lag]) -> list[Lag]:
        """The lags that last. Writes would wait for such a voter if another one stopped."""
        now_s = asyncio.get_running_loop().time
        until_s = now_s() + STEP_SECONDS
        while lags and now_s() < until_s:
            await asyncio.sleep(POLL_SECONDS)
            lags = lasting_lags(self._store, lags)
        return lags

    async def _try_all(self, targets: list[Target]) -> tuple[Failure, ...]:
        async def try_one(target: Target) -> Failure | None:
            failure = await try_address(target, self._tls)
            self._successes.note(target, failure)
            return failure

        async with asyncio.TaskGroup() as group:
            tries = [group.create_task(try_one(target)) async for target in paced(targets)]
        return tuple(failure for each in tries if (failure := each.result()))
