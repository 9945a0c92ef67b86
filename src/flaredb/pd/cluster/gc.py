"""Safe points of garbage collection, and the barriers that hold them back.

No transaction may read below the txn safe point. Stores remove versions that only reads below the GC safe point would
need; it follows once no lock of an older transaction is left. A service such as a backup sets a barrier to protect the
versions that it still reads. TiKV's older clients call barriers service safe points.

Only a round of PD's own worker raises the GC safe point, because a client that collects garbage can miss locks. Such a
client decides when a round runs and how far it goes. ``wall_ms`` is the cluster time (timekeeping.py).
See docs/design/mvcc.md#gc.
"""

from operator import itemgetter

from flaredb.model.keys import format_key
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET
from flaredb.pd.cluster.messages import AdvancedSafePoint, GcBarrier, GcState, PdError, PdErrorKind
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.pd.cluster.state import GC_KEY, PdState
from flaredb.pd.cluster.tso import TimestampOracle
from flaredb.wire.pd_states import GcRecord, ServiceClaim

GC_WORKER = b"gc_worker"
"""The name under which TiKV's older clients move the txn safe point. It is no barrier's."""

FOREVER_S = 2**63 - 1
BARRIERS_MAX = 1_024
NAME_BYTES_MAX = 1_024

INTERVAL_MS_MAX = 10 * 60_000
"""Longest time between two rounds of garbage collection."""

RENEWAL_S = 60
"""Time for the owners of barriers to renew them after PD was away or the time has leapt."""

CLIENT_TAKEOVER_MS = 25 * 3_600_000
"""After a client has moved a safe point, PD begins no round for this long. It covers a daily job."""

GO_CLIENT_LIFE_MS = 3 * 3_600_000
"""Default life of versions while client-go is in use. JuiceFS relies on three hours, and first says so after one."""

LIFE_MS_MIN = 3_000
"""Clients need this long to set a barrier for an open transaction (client/core/txn/locking/keepalive.py)."""

_NEVER = 0
_DEFAULT_LIFE_MS = ScheduleConfig().gc_life_time_ms


class GcSafePoints:
    """Both safe points and the barriers. Invariant: neither goes back, and GC never passes txn."""

    def __init__(self, state: PdState, tso: TimestampOracle) -> None:
        self._tso = tso
        self._state = state
        record = state.read(GC_KEY, GcRecord) or GcRecord()
        self._gc = record.safe_point
        self._requested = record.safe_point
        """The GC safe point that clients were told. A new leader forgets it, which only leaves garbage for longer."""
        self._txn = max(record.txn_safe_point, record.safe_point)
        self._barriers = {name: claim for name, claim in record.services.items() if name != GC_WORKER}
        self._ended = record.ended
        self._client_until_ms = record.client_until_ms
        self.holders: dict[bytes, str] = {}
        """Who has set each barrier under this leader, and for GC_WORKER who has moved a safe point."""
        self.error = ""
        """Why the last round has failed; "": it has not."""
        self.failing_since_ms = 0
        self._polled_ms: int | None = None
        self._paused_ms: int | None = None
        self._leapt_ms: int | None = None
        self.offset = NO_OFFSET
        """That of the timestamps from ``wall_ms``."""

    @property
    def safe_point(self) -> int:
        """The GC safe point: versions that only reads below it would need may be removed. 0 if it was never set."""
        return self._gc

    @property
    def readable_from_ms(self) -> int:
        """The first millisecond whose timestamps are all above the txn safe point."""
        return (self._txn >> LOGICAL_BITS) + 1

    @property
    def is_left_to_client(self) -> bool:
        """True while a client collects garbage, and PD does not."""
        return bool(self._client_until_ms)

    def view(self, wall_ms: int) -> GcState:
        """The safe points and the barriers in force, by name."""
        now_s = wall_ms // 1_000
        shown = (_shown(name, claim, now_s) for name, claim in sorted(self._in_force(now_s).items()))
        return GcState(self._txn, self._gc, tuple(shown), self._client_until_ms * (self._client_until_ms > wall_ms))

    def advance_txn(self, target: int, wall_ms: int) -> AdvancedSafePoint:
        """Raise the txn safe point to ``target``, or as far as the barriers allow. Removes expired barriers.

        Errors: PdError INVALID_VALUE if it would go back.
        """
        if target < self._txn:
            raise _invalid(f"the txn safe point cannot go back from {self._txn} to {target}")
        old = self._txn
        barriers = self._in_force(wall_ms // 1_000)
        lowest = min(barriers, key=lambda name: (barriers[name].safe_point, name), default=b"")
        is_blocked = bool(lowest) and barriers[lowest].safe_point < target
        self._save(max(old, barriers[lowest].safe_point) if is_blocked else target, self._gc, barriers)
        if not is_blocked:
            return AdvancedSafePoint(old, self._txn)
        barrier = f"barrier {format_key(lowest)} at {barriers[lowest].safe_point}"
        return AdvancedSafePoint(old, self._txn, lowest, f"{barrier} holds the txn safe point back")

    def advance_for_client(self, target: int, wall_ms: int, holder: str = "") -> AdvancedSafePoint:
        """``advance_txn`` for a client that collects garbage itself."""
        self._leave_to_client(target, wall_ms, holder)
        return self.advance_txn(target, wall_ms)

    def note_poll(self, now_ms: int) -> None:
        """Note that a client has asked for the txn safe point, as client-go does every ten seconds."""
        self._polled_ms = now_ms

    def pause(self, now_ms: int, before_ms: int, wall_ms: int, *, is_leap: bool) -> None:
        """Give clients time to show that they are still there: PD was away from ``before_ms`` to ``wall_ms``.

        ``is_leap``: PD was not away, but the time has leapt, so versions look older than they are.
        """
        self._paused_ms = now_ms
        if is_leap:
            self._leapt_ms = now_ms
        until_s = wall_ms // 1_000 + RENEWAL_S
        for name, claim in self._in_force(before_ms // 1_000).items():
            if _NEVER < claim.expires_at_s < until_s:
                self._barriers[name] = ServiceClaim(claim.safe_point, until_s)
        if self._client_until_ms > before_ms:
            self._client_until_ms = max(self._client_until_ms, wall_ms + GO_CLIENT_LIFE_MS)

    def life_ms(self, configured_ms: int, now_ms: int) -> int:
        """How long versions are kept, given gc-life-time."""
        is_go = configured_ms == _DEFAULT_LIFE_MS and _is_within(self._polled_ms, GO_CLIENT_LIFE_MS, now_ms)
        return GO_CLIENT_LIFE_MS if is_go else configured_ms

    def begin(
        self, life_ms: int, newest_ms: int, now_ms: int, wall_ms: int, apart_ms: int | None = None
    ) -> AdvancedSafePoint | None:
        """Raise the txn safe point to ``life_ms`` ago if a round of garbage collection is due.

        Rounds are as far apart as versions live, or ``apart_ms``. None is due if PD has given no timestamp since the
        last one; ``newest_ms`` is the time of the newest. A ``life_ms`` of 0 switches them off.
        ``now_ms`` is monotonic.
        """
        life_ms = self.life_ms(life_ms, now_ms)
        interval_ms = min(life_ms, INTERVAL_MS_MAX)
        if 0 < self._client_until_ms <= wall_ms:
            self._end_client_takeover()
        is_paused = _is_within(self._paused_ms, interval_ms, now_ms) or _is_within(self._leapt_ms, life_ms, now_ms)
        if life_ms == 0 or is_paused or self._client_until_ms or newest_ms << LOGICAL_BITS <= self._gc:
            return None
        target = self.offset.physical_ms(wall_ms - life_ms) << LOGICAL_BITS
        if target < max(self._gc + (min(interval_ms, apart_ms or interval_ms) << LOGICAL_BITS), self._txn):
            return None
        return self.advance_txn(target, wall_ms)

    def _leave_to_client(self, target: int, wall_ms: int, holder: str) -> None:
        """Also for a target that the safe point has passed: that client wants to keep more. 0 only asks."""
        if self._is_future(target, wall_ms):
            # Timestamps stay above the safe point, so they would leap, and values would expire early.
            raise _invalid(f"safe point {target} lies in the future; take it from PD's timestamps")
        if target:
            self.holders[GC_WORKER] = holder
        if target and self._client_until_ms != wall_ms + CLIENT_TAKEOVER_MS:
            self._client_until_ms = wall_ms + CLIENT_TAKEOVER_MS
            self._write()

    def _is_future(self, ts: int, wall_ms: int) -> bool:
        return ts >> LOGICAL_BITS > max(self._tso.physical_ms, self.offset.physical_ms(wall_ms))

    def _end_client_takeover(self) -> None:
        self._client_until_ms = 0
        self._write()

    def requested_round(self) -> AdvancedSafePoint | None:
        """The round that a client has requested; None if the GC safe point has followed."""
        return AdvancedSafePoint(self._gc, self._requested) if self._requested > self._gc else None

    def finish(self, target: int) -> None:
        """Raise the GC safe point. Pre: PD's worker has finished all transactions that began up to ``target``."""
        self._save(self._txn, max(self._gc, min(target, self._txn)), self._barriers)
        self._requested = max(self._requested, self._gc)
        self.error = ""

    def catch_up(self, safe_point: int, wall_ms: int) -> None:
        """Take a store's safe point. It is higher only if PD was rebuilt, and has forgotten its own earlier rounds."""
        if safe_point > self._gc and not self._is_future(safe_point, wall_ms):
            self._save(max(self._txn, safe_point), safe_point, self._barriers)
            self._requested = max(self._requested, safe_point)

    def fail(self, error: str, wall_ms: int) -> None:
        """Note why a round has failed."""
        if not self.error:
            self.failing_since_ms = wall_ms
        self.error = error

    def request_round(self, target: int) -> AdvancedSafePoint:
        """Have the next round raise the GC safe point.

        Errors: PdError INVALID_VALUE if it would go back, or pass the txn safe point.
        """
        if target < self._requested:
            raise _invalid(f"the GC safe point cannot go back from {self._requested} to {target}")
        if target > self._txn:
            raise _invalid(f"the GC safe point cannot pass the txn safe point {self._txn}; advance that first")
        old, self._requested = self._requested, target
        return AdvancedSafePoint(old, target)

    def update(self, target: int, wall_ms: int, holder: str = "") -> int:
        """Raise both safe points as far as the barriers allow, for clients that know of one only.

        Returns the requested GC safe point. Errors: PdError INVALID_VALUE for a target in the future.
        """
        self._leave_to_client(target, wall_ms, holder)
        if target > self._txn:
            self.advance_txn(target, wall_ms)
        self._requested = max(self._requested, min(target, self._txn))
        return self._requested

    def set_barrier(self, name: bytes, ts: int, ttl_s: int, wall_ms: int, holder: str = "") -> GcBarrier:
        """Create or renew a barrier.

        Errors: PdError INVALID_VALUE for a missing or reserved name, a time to live of 0 or less, a timestamp that the
        txn safe point has passed or that an operator has ended, and too many barriers.
        """
        now_s = wall_ms // 1_000
        barriers = self._in_force(now_s)
        if not 0 < len(name) <= NAME_BYTES_MAX or name == GC_WORKER:
            raise _invalid(f"a barrier needs a name of up to {NAME_BYTES_MAX} bytes other than gc_worker")
        if ttl_s <= 0:
            raise _invalid(f"a barrier needs a time to live of at least one second, not {ttl_s}")
        if ts < self._txn:
            raise _invalid(f"too late for a barrier at {ts}: the txn safe point is at {self._txn}")
        if ts < self._kept_from(name):
            raise _invalid(f"an operator has ended this barrier: it cannot be set below {self._kept_from(name)}")
        if name not in barriers and len(barriers) >= BARRIERS_MAX:
            raise _invalid(
                f"{BARRIERS_MAX} barriers are set, which is PD's limit. Each backup uses one, as does each client with "
                "a long transaction, a snapshot or a watch: close some, or delete their barriers"
            )
        expires_at_s = _NEVER if ttl_s >= FOREVER_S - now_s else now_s + ttl_s
        barriers[name] = ServiceClaim(ts, expires_at_s)
        self.holders[name] = holder
        self._save(self._txn, self._gc, barriers)
        return _shown(name, barriers[name], now_s)

    def delete_barrier(self, name: bytes, wall_ms: int) -> GcBarrier | None:
        """Remove a barrier. Returns it; None if there was none. The name gc_worker ends a client's takeover."""
        if name == GC_WORKER and self._client_until_ms:
            self._end_client_takeover()
            return GcBarrier(GC_WORKER, self._txn, FOREVER_S)
        now_s = wall_ms // 1_000
        barriers = self._in_force(now_s)
        removed = barriers.pop(name, None)
        self._save(self._txn, self._gc, barriers)
        return None if removed is None else _shown(name, removed, now_s)

    def end_barrier(self, name: bytes, life_ms: int, wall_ms: int) -> GcBarrier | None:
        """``delete_barrier`` for an operator. The owner can set it again only for what is younger than ``life_ms``."""
        claim = self._in_force(wall_ms // 1_000).get(name)
        if claim is not None:
            due_ts = self.offset.physical_ms(wall_ms - life_ms) << LOGICAL_BITS if life_ms else 0
            present_ts = max(self._tso.physical_ms, self.offset.physical_ms(wall_ms)) + 1 << LOGICAL_BITS
            # A barrier is just below the transaction that it protects, so one more would still protect that.
            ended = {**self._ended, name: min(max(claim.safe_point + 2, due_ts), present_ts)}
            self._ended = dict(sorted(ended.items(), key=itemgetter(1))[-BARRIERS_MAX:])
        return self.delete_barrier(name, wall_ms)

    def claim(self, name: bytes, ttl_s: int, ts: int, wall_ms: int, holder: str = "") -> GcBarrier:
        """Set or delete (``ttl_s`` <= 0) a barrier in the older protocol, where gc_worker moves the txn safe point.

        Returns what holds the safe point back. Its timestamp is above ``ts`` if the call came too late, or if an
        operator has ended the barrier: clients of all versions then give up what is older.
        Errors: PdError INVALID_VALUE as above.
        """
        if not name:
            raise _invalid("a service safe point needs a service id")
        worker = GcBarrier(GC_WORKER, self._kept_from(name), FOREVER_S)
        if name == GC_WORKER:
            if ttl_s <= 0:
                raise _invalid("the safe point of gc_worker cannot be removed")
            self._leave_to_client(ts, wall_ms, holder)
            if ts < self._txn:
                return worker
            advanced = self.advance_txn(ts, wall_ms)
            if advanced.blocked_by:
                return _shown(advanced.blocked_by, self._barriers[advanced.blocked_by], wall_ms // 1_000)
            return GcBarrier(GC_WORKER, self._txn, FOREVER_S)
        if ttl_s <= 0:
            self.delete_barrier(name, wall_ms)
        elif ts >= worker.ts:
            self.set_barrier(name, ts, ttl_s, wall_ms, holder)
        return worker

    def _kept_from(self, name: bytes) -> int:
        return max(self._txn, self._ended.get(name, 0))

    def _in_force(self, now_s: int) -> dict[bytes, ServiceClaim]:
        return {name: claim for name, claim in self._barriers.items() if claim.expires_at_s not in range(1, now_s + 1)}

    def _save(self, txn: int, gc: int, barriers: dict[bytes, ServiceClaim]) -> None:
        if (txn, gc, barriers) != (self._txn, self._gc, self._barriers):
            self._txn, self._gc, self._barriers = txn, gc, barriers
            self._ended = {name: ts for name, ts in self._ended.items() if ts > txn}
            self.holders = {name: text for name, text in self.holders.items() if name in barriers or name == GC_WORKER}
            self._write()

    def _write(self) -> None:
        self._state.put(GC_KEY, GcRecord(self._gc, dict(self._barriers), self._txn, self._client_until_ms, self._ended))


def _is_within(since_ms: int | None, duration_ms: int, now_ms: int) -> bool:
    return since_ms is not None and now_ms - since_ms < duration_ms


def _invalid(text: str) -> PdError:
    return PdError(PdErrorKind.INVALID_VALUE, text)


def _shown(name: bytes, claim: ServiceClaim, now_s: int) -> GcBarrier:
    ttl_s = FOREVER_S if claim.expires_at_s == _NEVER else claim.expires_at_s - now_s
    return GcBarrier(name, claim.safe_point, ttl_s)
