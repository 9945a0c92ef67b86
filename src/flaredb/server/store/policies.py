"""A store's copy of the policies (wire/policies.py): kept on disk, and renewed from PD."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from flaredb.engine.base import CF_META, Engine
from flaredb.model.keys import POLICIES_KEY
from flaredb.rpc.background import Background
from flaredb.rpc.errors import RpcError
from flaredb.rpc.log_event import log_event
from flaredb.rpc.pd import PdClient, PdError
from flaredb.wire.http2 import Status
from flaredb.wire.policies import EXCHANGE_POLICIES, HOLD_SECONDS, Exchange, Policies, newer_than, versions_of
from flaredb.wire.records import dump_record, load_record

PROMPT_SECONDS = HOLD_SECONDS - 1
"""PD does not delay its answer to a call with so little time."""

PATIENT_SECONDS = HOLD_SECONDS + 2
RETRY_SECONDS = 0.5

log = logging.getLogger(__name__)


class StorePolicies:
    """A store's side of the exchange of policies. It saves each new version, and tells those that follow it.

    Use it on the event loop's thread only. Errors of the constructor: EngineError, StateCorrupted.
    """

    def __init__(self, engine: Engine, pd: PdClient, store_id: int, *, has_tls: bool, lacks_cipher: bool) -> None:
        self._engine = engine
        self._pd = pd
        self._store_id = store_id
        self._has_tls = has_tls
        self._lacks_cipher = lacks_cipher
        self._background = Background(log)
        data = engine.get(CF_META, POLICIES_KEY)
        self._all: Policies = {} if data is None else load_record(data, Policies)
        self._at_pd = versions_of(self._all)
        self._refusal = ""
        self._users: dict[str, Callable[[bytes], None]] = {}

    def follow(self, name: str, take: Callable[[bytes], None]) -> None:
        """Call ``take`` with the data of a policy: now if there is one, and after each change."""
        self._users[name] = take
        if name in self._all:
            take(self._all[name].data)

    async def start(self, *, is_pd_there: bool, is_new: bool) -> None:
        """Renew the copy, and go on doing so. A new store waits for PD; others go by their disk while it is away."""
        if is_pd_there or is_new:
            while not await self._exchange(PROMPT_SECONDS) and is_new:
                await asyncio.sleep(RETRY_SECONDS)
        self._background.keep_up("asking PD for policies", self._keep_asking)

    async def stop(self) -> None:
        """Stop asking."""
        await self._background.stop()

    async def _keep_asking(self) -> None:
        while True:
            if not await self._exchange(PATIENT_SECONDS):
                await asyncio.sleep(RETRY_SECONDS)

    async def _exchange(self, timeout_s: float) -> bool:
        """False if PD did not answer. The heartbeats log why, and find its next leader."""
        pd, versions = self._pd, versions_of(self._all)
        news = newer_than(self._all, self._at_pd)
        report = Exchange(versions, news, pd.cluster_id, self._store_id, self._has_tls, self._lacks_cipher)
        try:
            call = pd.channel(await pd.leader()).unary_unary(EXCHANGE_POLICIES)
            answer = load_record(await call(dump_record(report), timeout=timeout_s), Exchange)
        except PdError:
            return False
        except RpcError as error:
            if error.code is Status.ABORTED and str(error) != self._refusal:
                self._refusal = str(error)
                log_event(log, logging.WARNING, "waiting for PD's policies", reason=self._refusal)
            return error.code is Status.UNIMPLEMENTED and timeout_s == PROMPT_SECONDS  # TiKV's PD has none
        self._at_pd = answer.versions
        newer = newer_than(answer.newer, versions)
        if not all(policy.includes(versions.get(name, 0)) for name, policy in newer.items()):
            return False
        if newer:
            self._take(newer)
        return True

    def _take(self, newer: Policies) -> None:
        for name, policy in newer.items():
            if name in self._users:
                self._users[name](policy.data)
            log_event(log, logging.INFO, "policy applied", setting=name, change=policy.change, author=policy.author)
        batch = self._engine.batch()
        batch.put(CF_META, POLICIES_KEY, dump_record(self._all | newer))
        self._engine.write(batch)
        self._engine.sync()
        self._all |= newer
