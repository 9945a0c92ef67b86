"""Clients that use values which expire, on keys of their own. expiry_check.py judges what they saw.

Their keys lie between those of all other clients, so they are in the same regions, scans and deleted ranges.
"""

from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.operations import Operations
from flaredb.client.core.results import SwapResult
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.model.commands import Get
from flaredb.model.modify import Action
from flaredb.sim.checks.expiry_check import UNKNOWN, Ask, SearchTooLarge, TimedOperation, check_expiring
from flaredb.sim.machines.client import Driver, PlainClient, Refused, Unknown
from flaredb.sim.world import MS, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

KEYS = 24
TTL_S_MAX = 4
ACTS = {
    "get": 30,
    "get from one store": 10,
    "ttl": 8,
    "put": 15,
    "put many": 3,
    "delete": 3,
    "expire": 10,
    "add": 8,
    "swap": 8,
    "create": 5,
    "exchange": 3,
}
"""What clients do, and how often."""

COUNTER_SPACING = 1_000
"""Distance between the numbers that counters are set to."""


def expiring_key(number: int) -> bytes:
    """Key ``number`` of KEYS, spread evenly over the key space of split_keys. Every fourth is a counter."""
    return b"k%03d~%d" % (1_000 * number // KEYS, number)


class ExpiryHistory:
    """What clients did to the keys whose values expire."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        count = KEYS if cluster.options.workload.expiring else 0
        self.of_key: dict[bytes, list[TimedOperation]] = {expiring_key(number): [] for number in range(count)}

    def begin(self, client: str, key: bytes, what: Ask | Action, **fields: Any) -> TimedOperation:
        """Record an operation that is about to be sent."""
        operation = TimedOperation(client, what, self._world.now_us, **fields)
        self.of_key[key].append(operation)
        return operation

    def end(self, key: bytes, operation: TimedOperation, answer: Any) -> None:
        """Record an answer: a result, or the error that ended the operation."""
        is_read = isinstance(operation.what, Ask) and operation.what is not Ask.SWAP
        shown = answer
        if isinstance(answer, ClientError | Refused | Unknown):
            shown = type(answer).__name__
            is_refused = isinstance(answer, Refused) or (isinstance(answer, ClientError) and not answer.undetermined)
            if is_read or is_refused:
                self.of_key[key].remove(operation)
        elif is_read and self._cluster.drift.taints(operation.invoked):
            self.of_key[key].remove(operation)
        else:
            operation.returned, operation.answer = self._world.now_us, answer
        self._world.trace(
            operation.client,
            operation.what.name.lower(),
            f"{key!r} {operation.operand!r} ttl {operation.ttl_s}: {'done' if shown is UNKNOWN else shown!r}",
        )

    def begin_removal(self, client: str, start: bytes, end: bytes) -> Callable[[Any], None]:
        """Record that a range is about to be deleted. Returns a function that takes the result."""
        removed = [(key, self.begin(client, key, Action.REMOVE)) for key in self.of_key if start <= key < end]

        def finish(result: Any) -> None:
            for key, operation in removed:
                if not isinstance(result, ClientError):
                    self.end(key, operation, UNKNOWN)

        return finish

    def add_scan(
        self, client: str, start: bytes, end: bytes, rows: Iterable[tuple[bytes, bytes]], invoked_us: int
    ) -> None:
        """Record what a scan of [start, end) has found."""
        if self.of_key:
            found = dict(rows)
            now_us = self._world.now_us
            for key, operations in self.of_key.items():
                if start <= key < end:
                    operations.append(TimedOperation(client, Ask.READ, invoked_us, now_us, found.get(key)))

    def check(self) -> None:
        """Raise Violation for the first key whose history nothing explains."""
        for key, operations in self.of_key.items():
            try:
                wrong = check_expiring(operations, self._cluster.wall_clocks.used_error_ms * MS)
            except SearchTooLarge as error:
                raise Violation(f"expiring key {key!r}: not checked, {error}") from error
            if wrong is not None:
                raise Violation(f"expiring key {key!r}: {wrong}")


class ExpiringClient:
    """A client that repeats: pause, run a random operation on a key whose values expire."""

    def __init__(self, cluster: SimCluster, name: str) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.name = name
        self._rng: Random = self._world.rng(name)
        self._count = 0
        self._seen: dict[bytes, bytes | None] = {}
        self._is_stopped = False
        workload = cluster.options.workload
        options = ClientOptions(timeout_ms=workload.operation_ms, read_try_ms=workload.read_try_ms)
        core = Core(options, lambda: self._world.now_us // MS, self._world.rng(f"{name}/waits"))
        self._operations = Operations(core)
        self._driver = Driver(cluster, name, core)

    def start(self) -> None:
        """Start with the first operation after a short delay."""
        self._think()

    def stop(self) -> None:
        """Start no more operations; the current one continues."""
        self._is_stopped = True

    def read(self, key: bytes, then: Callable[[], None]) -> None:
        """Get one key."""
        operation = self._cluster.expiry.begin(self.name, key, Ask.READ)

        def finish(result: Any) -> None:
            self._end(key, operation, result)
            then()

        self._driver.start(self._operations.get(key, None, None), finish)

    def _think(self) -> None:
        self._world.after(int(self._rng.expovariate(1 / (200 * MS))), self._next)

    def _next(self) -> None:
        if self._is_stopped:
            return
        (act,) = self._rng.choices(tuple(ACTS), tuple(ACTS.values()))
        number = self._rng.randrange(KEYS)
        key, is_counter = expiring_key(number), number % 4 == 0
        ttl_s = self._rng.randrange(1, TTL_S_MAX + 1) if self._rng.random() < 0.8 else 0
        if act == "get":
            self.read(key, self._think)
        elif act == "get from one store":
            self._read_from_one_store(key)
        elif act == "put many":
            self._put_many(ttl_s)
        elif act == "ttl":
            self._run(key, Ask.TTL, self._operations.ttl(key, None))
        elif act == "delete":
            self._run(key, Action.REMOVE, self._operations.delete(key, None, None, None), tells=False)
        elif act == "expire":
            self._run(key, Action.EXPIRE, self._operations.set_ttl(key, ttl_s or None, None), ttl_s=ttl_s)
        elif act == "add":
            self._add(key, is_counter, ttl_s)
        else:
            self._write(act, key, self._value(is_counter), ttl_s)

    def _write(self, act: str, key: bytes, value: bytes, ttl_s: int) -> None:
        """Set a key to ``value``, whatever it has, or only if it has a certain value."""
        operations, ttl = self._operations, ttl_s or None
        fields: dict[str, Any] = {"operand": value, "ttl_s": ttl_s}
        if act == "put":
            plan: Plan[object] = operations.put(key, value, ttl, None, None, None)
            self._run(key, Action.REPLACE, plan, tells=False, **fields)
        elif act == "swap":
            expected = self._seen.get(key) if self._rng.random() < 0.7 else None
            plan = operations.compare_and_swap(key, expected, value, ttl, None, None)
            self._run(key, Ask.SWAP, plan, expected=expected, **fields)
        else:
            what = Action.CREATE if act == "create" else Action.REPLACE
            self._run(key, what, operations.change(what, key, value, ttl, None, None), **fields)

    def _add(self, key: bytes, is_counter: bool, ttl_s: int) -> None:
        """Append, or count on. The ttl applies only if the key has no value."""
        what, operand = (Action.INCREMENT, b"1") if is_counter else (Action.APPEND, self._value(is_counter))
        plan = self._operations.change(what, key, operand, ttl_s or None, None, None)
        self._run(key, what, plan, operand=operand, ttl_s=ttl_s)

    def _value(self, is_counter: bool) -> bytes:
        self._count += 1
        if is_counter:
            return b"%d" % (COUNTER_SPACING * (100 * self._count + int(self.name[1:])))
        return b"%b.%d;" % (self.name.encode(), self._count)

    def _run(self, key: bytes, what: Ask | Action, plan: Plan[object], tells: bool = True, **fields: Any) -> None:
        """Run an operation, then think. ``tells``: its result says something about the value."""
        operation = self._cluster.expiry.begin(self.name, key, what, **fields)

        def finish(result: Any) -> None:
            self._end(key, operation, result if tells or isinstance(result, ClientError) else UNKNOWN)
            self._think()

        self._driver.start(plan, finish)

    def _end(self, key: bytes, operation: TimedOperation, result: Any) -> None:
        if isinstance(result, SwapResult):
            if result.swapped != (result.previous == operation.expected):
                raise Violation(f"{operation}, and {result}")
            result = result.previous
        elif isinstance(result, bool):  # of EXPIRE
            result = b"" if result else None
        if operation.what in (Ask.READ, Ask.SWAP) and isinstance(result, bytes):
            self._seen[key] = result
        self._cluster.expiry.end(key, operation, result)

    def _put_many(self, ttl_s: int) -> None:
        """Put several keys in one call, which may span regions."""
        numbers = sorted(self._rng.sample(range(KEYS), 3))
        values = {expiring_key(number): self._value(is_counter=number % 4 == 0) for number in numbers}
        begun = [
            (key, self._cluster.expiry.begin(self.name, key, Action.REPLACE, operand=value, ttl_s=ttl_s))
            for key, value in values.items()
        ]

        def finish(result: Any) -> None:
            for key, operation in begun:
                if not isinstance(result, ClientError):  # or else some may have been written
                    self._cluster.expiry.end(key, operation, UNKNOWN)
            self._think()

        self._driver.start(self._operations.put_many(values, ttl_s or None, None, None, None), finish)

    def _read_from_one_store(self, key: bytes) -> None:
        store = self._rng.choice(self._cluster.stores)
        reader = PlainClient(self._cluster, self.name, store.store_id, replica_read=True)
        operation = self._cluster.expiry.begin(self.name, key, Ask.READ)

        def finish(result: Any) -> None:
            self._end(key, operation, result)
            self._think()

        deadline_ms = self._world.now_us // MS + self._cluster.options.workload.operation_ms
        reader.start(key, Get(0, key), deadline_ms, finish)
