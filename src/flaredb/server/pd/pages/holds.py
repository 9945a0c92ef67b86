"""Pages about what keeps garbage collection or the continuous backup behind. They are not in TiKV's PD."""

import asyncio
from collections.abc import Iterator

from aiohttp import web

from flaredb.model.errors import FlareDBError
from flaredb.model.holds import Hold, txn_named
from flaredb.pd.cluster.gc import GC_WORKER
from flaredb.pd.cluster.messages import EndGcBarrier
from flaredb.rpc.channels import address_of_url
from flaredb.security.tls import Tls
from flaredb.server.pd.gc_worker import end_txn
from flaredb.server.pd.pages.answers import API, Ask, json_answer, not_found, refusal
from flaredb.server.pd.pages.api import PdApi
from flaredb.status.contention import ask_all_stores, lock_holds
from flaredb.status.pd_http import Pd

FIRST_SEGMENT_POLLS, POLL_S = 100, 0.05


async def current_holds(api: PdApi) -> list[Hold]:
    """A log is not late because a directory was closed, so its follower gets a moment to begin."""
    for _ in range(FIRST_SEGMENT_POLLS):
        backups = api.core.backups
        if not (backups.timeline and backups.window_ms) or backups.running_log or backups.log.error:
            break
        await asyncio.sleep(POLL_S)
    return api.holds()


class HoldPages:
    """One method per page."""

    def __init__(self, ask: Ask, api: PdApi, tls: Tls) -> None:
        self._ask = ask
        self._api = api
        self._tls = tls

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/holds", self.show)
        yield web.delete(f"{API}/holds/{{name:.+}}", self.end)

    async def show(self, request: web.Request) -> web.Response:
        """All holds; with ?locks also those on other transactions, for which the stores are asked."""
        holds = await current_holds(self._api)
        if "locks" in request.query:
            pd = Pd(address_of_url(self._api.client_url), tls=self._tls)
            holds += lock_holds(await asyncio.to_thread(ask_all_stores, pd, "/lock-holders"))
        return json_answer([hold._asdict() for hold in holds])

    async def end(self, request: web.Request) -> web.Response:
        """End a barrier, a client's takeover of garbage collection, or a transaction."""
        name = request.match_info["name"]
        if ended := await self._ask(EndGcBarrier(name.encode())):
            return json_answer("PD collects garbage again." if ended.name == GC_WORKER else "The barrier is ended.")
        start_ts = txn_named(name)
        try:
            commit_ts = await end_txn(address_of_url(self._api.client_url), self._tls, start_ts) if start_ts else None
        except FlareDBError as error:
            return refusal(503, f"transaction {start_ts} may still hold locks, so try again: {error}")
        if commit_ts is None:
            return not_found(f"there is no hold {name!r}: flaredb ctl hold show lists them")
        outcome = f"committed, because it was committed at {commit_ts}" if commit_ts else "rolled back"
        return json_answer(f"The locks of transaction {start_ts} are {outcome}.")
