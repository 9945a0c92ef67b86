"""The I/O of transactions in virtual time, which client/txn/performer.py does on asyncio."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from flaredb.client.core.steps import AskPd, AskStore, AskTimestamp, KeepVersions
from flaredb.client.core.txn.local_latches import LocalLatches
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.plan_driver import PlanRun
from flaredb.model.cluster import RegionRoute
from flaredb.model.keys import encode_memcomparable, plain_key_from
from flaredb.model.outcomes import Cause, NotSent
from flaredb.model.signed_timestamps import sign
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.messages import (
    Call,
    GetPrevRegion,
    GetRegion,
    KeyRange,
    ScanRegions,
    TakeTimestamps,
    Timestamps,
    UpdateServiceSafePoint,
)
from flaredb.sim.machines.client import PD_TIMEOUT_MS, Driver, Finish
from flaredb.sim.optimisations import switch_client
from flaredb.wire.raw_calls import RawCall
from flaredb.wire.raw_client import RawMethod, context_of
from flaredb.wire.txn_calls import DATA_CALLS
from flaredb.wire.txn_client import encode_txn_request

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

NEVER = 1 << 62


class _MortalRun(PlanRun):
    """A plan that stands still once its client has died."""

    __slots__ = ()
    _driver: TxnDriver

    def answered(self, outcome: Any) -> None:
        if self._driver.steps_left:
            self._driver.steps_left -= 1
            super().answered(outcome)


class TxnDriver(Driver):
    """Drives the plans of one client's transactions. The client can die between any two of their steps."""

    run_type = _MortalRun

    follows_rule = True
    """False: stores take the client for one of TiKV's."""

    signed_ts = b""

    sets_barriers = False
    """Without them, as for official clients, garbage collection meets transactions that are still open."""

    def __init__(self, cluster: SimCluster, name: str, core: TxnCore) -> None:
        super().__init__(cluster, name, core)
        core.latches = LocalLatches(core.now_ms)
        switch_client(core, cluster.options.optimisations)
        self.steps_left = NEVER
        """After so many steps the client is dead: none of its plans goes on, those in the background included."""

    def _encode(self, step: AskStore) -> tuple[RawMethod, bytes, RawCall]:
        method, data = encode_txn_request(step.command, context_of(step.route), self.follows_rule, self.signed_ts)
        return method, data, DATA_CALLS[method.name]

    def _ask_pd(self, step: AskPd, done: Finish) -> None:
        """Look up regions by the encoded key, as PD knows it."""

        def answered(found: Any) -> None:
            if isinstance(found, tuple):
                self.core.learn(list(found))
            elif isinstance(found, RegionRoute):
                start = found.region.start_key
                if start and plain_key_from(start) >= step.key:
                    self._call_pd(GetPrevRegion(start), step.due_ms, answered)  # no key of a transaction is in it
                    return
                self.core.learn([found])
            elif found is not None:
                done(_unreachable(found))
                return
            done(None)

        key = encode_memcomparable(step.key)
        call = GetRegion(key) if step.below else ScanRegions((KeyRange(key, b""),), limit=step.count)
        self._call_pd(call, step.due_ms, answered)

    def perform(self, step: Any, run: PlanRun) -> None:
        """See PlanDriver."""
        proxies = self._cluster.proxies
        newest_ts = proxies.newest_ts

        def from_proxy(stamp: Timestamps | None) -> None:
            if stamp is None:
                self._call_pd(TakeTimestamps(1), step.due_ms, answered)
            else:
                proxies.check(self._name, stamp.physical_ms << LOGICAL_BITS | stamp.logical, newest_ts)
                answered(stamp)

        def answered(found: Any) -> None:
            if isinstance(found, Timestamps):
                ts = found.physical_ms << LOGICAL_BITS | found.logical
                self.signed_ts = sign(ts + found.spare, self._cluster.pd.signing_key) if self.follows_rule else b""
                run.answered(ts)
            else:
                run.answered(found if isinstance(found, int) else _unreachable(found))

        if isinstance(step, AskTimestamp) and self.follows_rule:
            proxies.ask(self._name, from_proxy, max(step.due_ms - self.core.now_ms(), 0))
        elif isinstance(step, AskTimestamp):
            from_proxy(None)
        elif not isinstance(step, KeepVersions):
            super().perform(step, run)
        elif not self.sets_barriers:
            run.answered(0)
        else:
            call = UpdateServiceSafePoint(step.reader.encode(), step.ttl_s, step.ts)
            self._call_pd(call, step.due_ms, lambda barrier: answered(getattr(barrier, "ts", barrier)))

    def _call_pd(self, call: Call, due_ms: int, answered: Finish) -> None:
        timeout_ms = min(PD_TIMEOUT_MS, max(due_ms - self.core.now_ms(), 0))
        self._cluster.pd.call(self._name, call, answered, timeout_ms)


def _unreachable(answer: Any) -> NotSent:
    return NotSent(f"PD: {answer}", Cause.PD_UNREACHABLE)
