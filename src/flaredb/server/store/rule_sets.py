"""A store's copy of the rule sets (wire/rule_sets.py): kept on disk, and renewed from PD."""

import asyncio
import logging
from collections.abc import Callable

from flaredb.engine.base import CF_META, Engine
from flaredb.model.keys import RULE_SETS_KEY
from flaredb.rpc.background import Background
from flaredb.rpc.errors import RpcError
from flaredb.rpc.log_event import log_event
from flaredb.rpc.pd import PdClient, PdError
from flaredb.wire.http2 import Status
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.rule_sets import EXCHANGE_RULE_SETS, LONG_POLL_SECONDS, Exchange, RuleSets, newer_than, versions_of

PROMPT_SECONDS = LONG_POLL_SECONDS - 1
"""PD does not delay its answer to a call with so little time."""

PATIENT_SECONDS = LONG_POLL_SECONDS + 2
RETRY_SECONDS = 0.5

log = logging.getLogger(__name__)


class StoreRuleSets:
    """A store's side of the exchange of rule sets. It saves each new version, and tells those that follow it.

    Use it on the event loop's thread only. Errors of the constructor: EngineError, StateCorrupted.
    """

    def __init__(self, engine: Engine, pd: PdClient, store_id: int, *, has_tls: bool, lacks_cipher: bool) -> None:
        self._engine = engine
        self._pd = pd
        self._store_id = store_id
        self._has_tls = has_tls
        self._lacks_cipher = lacks_cipher
        self._background = Background(log)
        data = engine.get(CF_META, RULE_SETS_KEY)
        self._all: RuleSets = {} if data is None else load_record(data, RuleSets)
        self._at_pd = versions_of(self._all)
        self._refusal = ""
        self._users: dict[str, Callable[[bytes], None]] = {}

    def follow(self, name: str, take: Callable[[bytes], None]) -> None:
        """Call ``take`` with the data of a rule set: now if there is one, and after each change."""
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
            call = pd.channel(await pd.leader()).unary_unary(EXCHANGE_RULE_SETS)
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
        if not all(rule_set.includes(versions.get(name, 0)) for name, rule_set in newer.items()):
            return False
        if newer:
            self._take(newer)
        return True

    def _take(self, newer: RuleSets) -> None:
        for name, rule_set in newer.items():
            if name in self._users:
                self._users[name](rule_set.data)
            log_event(log, logging.INFO, "policy applied", setting=name, change=rule_set.change, author=rule_set.author)
        batch = self._engine.batch()
        batch.put(CF_META, RULE_SETS_KEY, dump_record(self._all | newer))
        self._engine.write(batch)
        self._engine.sync()
        self._all |= newer
