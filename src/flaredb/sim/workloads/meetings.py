"""Commits that stop after any number of requests, and somebody else who then meets their locks.

Each round has keys of its own in the first and the last region, which no other client resolves first. It ends with a
read: the transaction is there whole or not at all, and as its client was told. Some transactions delete ranges.
Some clients resume after the meeting, so that their requests arrive when others have already decided the outcome.
"""

from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, Any

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskStore, Plan, Wait
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.resolving import old_locks
from flaredb.client.core.txn.resolving.store_resolver import LockResolver
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.cluster import RegionRoute
from flaredb.model.outcomes import NotSent, ResponseLost
from flaredb.sim.checks.history import Outcome
from flaredb.sim.machines.client import Finish, Relay
from flaredb.sim.machines.txn_driver import NEVER, TxnDriver
from flaredb.sim.workloads.official_clients import ask, by_cleanup, by_rollback, by_status
from flaredb.sim.world import MS, Violation
from flaredb.txn.commands import Commit, LockRange, Mutation, Op, PessimisticLock, Prewrite, RangeMode, ScanLock

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PAUSE_MS_MAX = 1_500
TTL_MS = 100
COMMIT_MS = 600
CALL_MS = 4_000
REQUESTS_MAX = 4
"""Of a commit in two regions that needs no retry."""

WHO = ("cleanup", "status", "rollback", "gc", "destroy", "destroy", "reader")


class Meetings:
    """Runs one round after another until the faults end."""

    def __init__(self, cluster: SimCluster, name: str) -> None:
        self._cluster = cluster
        self._name = name
        self._rng = cluster.world.rng(name)
        self._rounds = 0

    def start(self, _result: Any = None) -> None:
        """Begin the next round after a pause."""
        self._cluster.world.after(self._rng.randrange(1, PAUSE_MS_MAX) * MS, self._next)

    def _next(self) -> None:
        if not self._cluster.is_healing:
            self._rounds += 1
            _Round(self._cluster, self._name, self._rounds, self._rng).start(self.start)


class _FailingDriver(TxnDriver):
    """Sends a number of a commit's requests. Then the client stops, or is cut off from the stores."""

    requests_left = 0
    is_cut_off = False
    """It lives on, but the response to its last request is lost, and it hears of a split at ``split_key``."""
    split_key = b""
    _held: tuple[tuple[AskStore, Any], ...] = ()

    def resume(self) -> None:
        """Send the requests at which the client has stopped, and all later ones."""
        self.requests_left = NEVER
        with self.process.loop.entered():
            for step, run in self._held:
                self._ask_store(step, run)

    def _ask_store(self, step: AskStore, run: Any) -> None:
        command: Any = step.command
        if isinstance(command, Prewrite | PessimisticLock):
            command.lock_ttl = TTL_MS
        if not self.requests_left:
            if self.is_cut_off:
                self.loop.call_later(0.001, run.answered, NotSent("cut off"))
            else:
                self._held += ((step, run),)
            return
        is_range_delete = isinstance(command, LockRange) and command.mode is RangeMode.DELETE
        self.requests_left -= is_range_delete or isinstance(command, Prewrite | Commit)

        def lose(_outcome: Any) -> None:
            region, key = step.route.region, self.split_key
            if region.contains(key):
                epoch = replace(region.epoch, version=region.epoch.version + 1)
                self.core.cache.learn(RegionRoute(replace(region, end_key=key, epoch=epoch), None), self.core.now_ms())
            run.answered(ResponseLost("cut off"))

        super()._ask_store(step, Relay(run, lose) if self.is_cut_off and not self.requests_left else run)


class _Round:
    """One transaction, one meeting, one check."""

    def __init__(self, cluster: SimCluster, name: str, number: int, rng: Random) -> None:
        self._cluster, self._name, self._rng = cluster, name, rng
        self._who = rng.choice(WHO)
        self._prefixes = [b"%b/%b/%d/" % (first, name.encode(), number) for first in (b"d", b"x")]
        near, far = self._prefixes
        self._cleared = [prefix + b"r/" for prefix in self._prefixes] if rng.random() < 0.4 else []
        """The prefixes that the transaction deletes."""
        is_far = rng.random() < (0.4 if self._cleared else 0.8)
        self._keys = [near + b"b", near + b"c", *([far + b"b", far + b"c"] if is_far else [])]
        self._old_keys = [prefix + name for prefix in self._cleared for name in (b"1", b"2")]
        self._told = Outcome.OPEN
        self._doomed: list[bytes] = []
        self._is_gone = False
        """The doomed key was destroyed after the commit, and both reported success."""
        self._resumes = self._who in ("cleanup", "status", "gc") and number % 2 == 1
        core = self._writer_core = self._new_core(
            CALL_MS if self._resumes else COMMIT_MS,
            async_commit=rng.random() < 0.6,
            one_phase_commit=rng.random() < 0.7,
        )
        core.small_range_keys = 0
        self._writing = TxnOperations(core, rng.random() < 0.5, None)
        self._writer = writer = _FailingDriver(cluster, name, core)
        writer.requests_left, writer.split_key = rng.randint(1, REQUESTS_MAX + len(self._cleared)), self._keys[1]
        writer.is_cut_off = self._who == "reader" or rng.random() < 0.2
        if self._resumes:  # it stops early, while others can still roll it back
            writer.requests_left, writer.is_cut_off = (writer.requests_left + 2) // 3, False
        self._core = self._new_core(CALL_MS)
        self._driver = TxnDriver(cluster, name, self._core)

    def _new_core(self, timeout_ms: int, **more: Any) -> TxnCore:
        options = ClientOptions(timeout_ms=timeout_ms, **more)
        return TxnCore(Core(options, lambda: self._cluster.world.now_us // MS, self._rng))

    def start(self, then: Finish) -> None:
        """Run the round. If a step of the meeting fails under the faults, the check follows all the same."""

        def end(result: Any) -> None:
            self._writer.steps_left = self._driver.steps_left = 0
            then(result)

        def told(error: Any) -> None:
            self._told = Outcome.DONE if error is None else Outcome.UNKNOWN if error.undetermined else Outcome.REFUSED

        def met(_error: Any) -> None:
            if self._resumes:
                self._writer.resume()
                self._cluster.world.after(COMMIT_MS * MS, check)
            else:
                check()

        def check() -> None:
            self._writer.steps_left = 0
            self._driver.follows_rule = True
            self._driver.start(self._check(), end)

        def begin(error: Any) -> None:
            if error is not None:
                end(error)
                return
            self._writer.start(self._write(), told)
            self._driver.start(self._meet(), met)

        if self._old_keys:
            self._driver.start(self._fill(), begin)
        else:
            begin(None)

    def _fill(self) -> Plan[None]:
        yield from single_calls.once(self._core, lambda txn: txn.put_many(dict.fromkeys(self._old_keys, b"old")), None)

    def _write(self) -> Plan[None]:
        for prefix in self._cleared:
            yield from self._writing.delete_range(None, None, prefix)
        yield from self._writing.put_many(dict.fromkeys(self._keys, b"v"))
        txn = self._writing.txn
        if txn.is_pessimistic:
            # A lock request that the client had given up arrives late. It names a primary that is none any more.
            key = self._prefixes[0] + b"a"
            primary = self._rng.choice([key, self._keys[-1]])
            stale = PessimisticLock([Mutation(Op.PESSIMISTIC_LOCK, key)], primary, txn.start_ts, TTL_MS, txn.start_ts)
            yield from ask(self._writer_core, key, stale, self._core.now_ms() + CALL_MS)
        yield from self._writing.commit()

    def _meet(self) -> Plan[None]:
        core, who = self._core, self._who
        yield Wait(2 * COMMIT_MS if who == "reader" else self._rng.choice((self._rng.randint(1, 50), 200, 200)))
        deadline_ms = core.now_ms() + CALL_MS
        if who == "destroy":
            key, was_committed = self._rng.choice(self._keys + self._old_keys), self._told is Outcome.DONE
            self._doomed = [key]
            yield from LockResolver(core).destroy(key, key + b"\x00")
            self._is_gone = was_committed
            return
        if who == "rollback":
            self._writer.steps_left = 0
        start_ts, locks = self._writing.txn.start_ts, []
        if who == "reader" or not start_ts or (who == "rollback" and self._told is Outcome.DONE):
            return
        for prefix in self._prefixes:
            locks += (yield from ask(core, prefix, ScanLock(start_ts, prefix, prefix + b"z"), deadline_ms)).locks
        locks = [lock for lock in locks if lock.start_ts == start_ts]
        if locks:
            self._driver.follows_rule = who == "gc"
            ways = {"cleanup": by_cleanup, "status": by_status, "rollback": by_rollback, "gc": old_locks.finish_all}
            yield from ways[who](core, locks, deadline_ms)

    def _check(self) -> Plan[None]:
        reading = TxnOperations(self._core, False, None)
        try:
            found = yield from reading.get_dict(self._keys + self._old_keys)
        finally:
            reading.abandon()
        keys = self._keys + self._old_keys
        kept = [(key in found) == (key in self._keys) for key in keys if key not in self._doomed]
        about = f"transaction {self._writing.txn.start_ts}, met by {self._who},"
        self._cluster.world.trace(self._name, "meeting", f"{about} {self._told.value} {sorted(found)}")
        if self._cluster.drift.missed_us:
            return
        for is_wrong, what in (
            (any(kept) and not all(kept), "is torn"),
            (self._told is Outcome.DONE and not all(kept), "was reported as committed"),
            (self._told is Outcome.REFUSED and (any(kept) or found.keys() & self._keys), "was reported as failed"),
            (self._is_gone and self._doomed[0] in found, f"was reported as destroyed at {self._doomed}"),
        ):
            if is_wrong:
                raise Violation(f"{self._name}: {about} {what}: of {keys} there are {sorted(found)}")
