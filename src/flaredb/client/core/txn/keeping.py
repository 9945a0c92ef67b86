"""What must go on while a transaction or snapshot is open: heartbeats of its locks, and PD keeping old versions.

One plan in the background does it for all transactions of a client. They share one barrier, at the oldest of them; a
snapshot of the past has its own.
"""

from __future__ import annotations

from flaredb.client.core.errors import ClientError, SnapshotTooOldError
from flaredb.client.core.steps import Background, KeepVersions, Plan, Together, Wait
from flaredb.client.core.txn.regions import TxnCore, ask_region
from flaredb.client.core.txn.state import LOCK_TTL_MS, Phase, TxnState
from flaredb.txn.commands import TxnHeartBeat

TICK_MS = 500
RENEWAL_MS = 6_000
LIFE_MS_MAX = 3_600_000
"""Locks are kept alive for this long at most."""

SHORT_MS = 1_000
"""Old versions are kept for longer than this anyway, so short transactions need not ask PD for it."""

VERSIONS_TTL_S = 60
"""How long the barrier of a dead client stays."""


def keep_alive(core: TxnCore, txn: TxnState) -> Plan:
    """Look after ``txn`` in the background until it ends."""
    if txn.id not in core.kept:
        txn.kept_ms = core.now_ms()
        core.kept[txn.id] = txn
    if not core.is_keeping:
        core.is_keeping = True
        yield Background(_keep_all(core), is_finished=False)


def keep_versions(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan:
    """Have PD keep the versions that a snapshot of the past reads. Errors: SnapshotTooOldError; TimeoutError."""
    assert txn.view is not None
    yield from _claim(core, txn, deadline_ms)
    txn.keeps_versions = True
    yield from keep_alive(core, txn)


class _Barrier:
    """The barrier of all transactions and snapshots that began in the present."""

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self._name = f"flaredb-client-{core.rng.getrandbits(64):016x}"
        self.ts = 0
        """Where it was last set, or tried to; 0: it is not set."""
        self.is_asking = False
        self._renew_ms = 0
        self._kept_from = 0
        """PD's txn safe point. Transactions that began before it cannot be helped, and must not hinder the others."""

    def tend(self) -> Plan:
        """Set, move, renew or delete it if that is due. Heartbeats of locks do not wait for PD's response."""
        now_ms = self._core.now_ms()
        starts = [
            txn.start_ts
            for txn in self._core.kept.values()
            if not txn.keeps_versions and now_ms - txn.began_ms >= SHORT_MS and txn.start_ts >= self._kept_from
        ]
        # Garbage collection rolls back transactions that began at the safe point itself.
        ts = max(min(starts) - 1, self._kept_from) if starts else 0
        if not self.is_asking and (ts < self.ts or (ts and (not self.ts or now_ms >= self._renew_ms))):
            self.is_asking = True
            yield Background(self._set(ts, now_ms), is_finished=False)

    def _set(self, ts: int, now_ms: int) -> Plan:
        self.ts, self._renew_ms = ts, 0
        try:
            kept_from = yield KeepVersions(self._name, ts, VERSIONS_TTL_S if ts else 0, now_ms + RENEWAL_MS)
        finally:
            self.is_asking = False
        if type(kept_from) is int:
            self._kept_from = kept_from
            if kept_from <= ts:
                self._renew_ms = now_ms + RENEWAL_MS


def _keep_all(core: TxnCore) -> Plan:
    barrier = _Barrier(core)
    try:
        while core.kept or barrier.ts:
            yield Wait(TICK_MS)
            now_ms = core.now_ms()
            plans = []
            for txn in list(core.kept.values()):
                is_left = txn.is_abandoned or (txn.kept_until_ms is not None and now_ms >= txn.kept_until_ms)
                if txn.phase not in (Phase.OPEN, Phase.COMMITTING) or is_left:
                    del core.kept[txn.id]
                    if txn.keeps_versions and txn.view is not None:
                        plans.append(_unclaim(txn, txn.view.ts, now_ms + RENEWAL_MS))
                elif now_ms - txn.kept_ms >= RENEWAL_MS:
                    plans.append(_renew(core, txn))
            yield from barrier.tend()
            if plans:
                yield Together(plans, core.options.batches_at_once)
    finally:
        core.is_keeping = False


def _unclaim(txn: TxnState, ts: int, deadline_ms: int) -> Plan:
    yield KeepVersions(_name(txn), ts, 0, deadline_ms)


def _renew(core: TxnCore, txn: TxnState) -> Plan:
    now_ms = txn.kept_ms = core.now_ms()
    try:
        if txn.primary is not None and now_ms - txn.began_ms <= LIFE_MS_MAX:
            beat = TxnHeartBeat(txn.primary, txn.start_ts, now_ms - txn.began_ms + LOCK_TTL_MS)
            yield from ask_region(core, [(txn.primary,)], lambda: beat, now_ms + RENEWAL_MS)
        if txn.keeps_versions:
            yield from _claim(core, txn, now_ms + RENEWAL_MS)
    except SnapshotTooOldError:
        if txn.phase is Phase.OPEN:
            txn.phase = Phase.TOO_OLD
    except ClientError:
        pass  # the next round tries again, long before the lock or the claim expires


def _claim(core: TxnCore, txn: TxnState, deadline_ms: int) -> Plan:
    assert txn.view is not None
    kept_from = yield from core.ask_pd_for(
        KeepVersions(_name(txn), txn.view.ts, VERSIONS_TTL_S, deadline_ms), deadline_ms
    )
    if kept_from > txn.view.ts:
        raise SnapshotTooOldError(
            f"the snapshot at {txn.view.ts} is too old: versions before {kept_from} may have been removed"
        )


def _name(txn: TxnState) -> str:
    return f"flaredb-client-{txn.id}"
