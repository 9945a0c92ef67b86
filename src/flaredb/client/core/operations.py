"""Every call of the API as a plan. Arguments are checked at once; the rest happens while the plan runs.

The asyncio, synchronous and in-memory clients share this code and differ only in how they run the plans.
"""

from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import TYPE_CHECKING, Any

from flaredb.client.core.batches import Batch, run_batch
from flaredb.client.core.deadlines import Deadline, explained, range_too_large
from flaredb.client.core.errors import ClientError, partial_write, shown
from flaredb.client.core.limits import (
    ClientOptions,
    Duration,
    Timeout,
    cf_index,
    check_deleted_range,
    check_key,
    check_keys,
    check_number,
    check_pair,
    check_range,
    check_timeout,
    check_ttl,
)
from flaredb.client.core.modifying import Change, as_number, run_change, swap_keeping_expiry
from flaredb.client.core.read_window import BYTES_MAX
from flaredb.client.core.results import RangeChecksum, Row, SwapResult
from flaredb.client.core.retry import Core
from flaredb.client.core.scan_spec import KEYS_ONLY, ScanSpec
from flaredb.client.core.scans import Cursor, next_page
from flaredb.client.core.steps import Plan, Query
from flaredb.client.core.tikv import has_expiry, require_conditional_delete
from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    BatchGet,
    CasResult,
    Checksum,
    Get,
    GetTtl,
    Operation,
    Write,
)
from flaredb.model.modify import ANSWERING_BEFORE, Action
from flaredb.model.region import Region

if TYPE_CHECKING:
    from flaredb.client.core.watching import Watching


class Operations:
    """The calls of one client. Every method returns a plan, or raises TypeError, ValueError or LimitError."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._options = core.options
        self._default_cf = cf_index(core.options.cf)

    # ------------------------------------------------------------ one key

    def get(self, key: Any, cf: str | None, timeout: Timeout) -> Plan[bytes | None]:
        """Read a value."""
        command = Get(self._cf(cf), check_key(key, self._options))
        return self._core.call_with_retry(command.key, lambda _region: command, self._deadline(timeout))

    def put(
        self,
        key: Any,
        value: Any,
        ttl: float | Duration | None,
        idempotent: bool | None,
        cf: str | None,
        timeout: Timeout,
    ) -> Plan[None]:
        """Write a pair."""
        key, value = check_pair(key, value, self._options)
        ttl_ms, index = check_ttl(ttl), self._cf(cf)
        operation: Operation = (PUT_EXPIRING, index, key, value, ttl_ms) if ttl_ms else (PUT, index, key, value)
        command = Write([operation], len(key) + len(value))
        return self._core.call_with_retry(
            key,
            lambda _region: command,
            self._deadline(timeout),
            idempotent=self._options.idempotent if idempotent is None else idempotent,
        )

    def delete(self, key: Any, idempotent: bool | None, cf: str | None, timeout: Timeout) -> Plan[None]:
        """Remove a key."""
        key = check_key(key, self._options)
        command = Write([(DELETE, self._cf(cf), key)], len(key))
        return self._core.call_with_retry(
            key, lambda _region: command, self._deadline(timeout), idempotent=self._may_repeat(idempotent)
        )

    def compare_and_swap(
        self,
        key: Any,
        old: Any,
        new: Any,
        ttl: float | Duration | None,
        cf: str | None,
        timeout: Timeout,
        *,
        keeps_expiry: bool = False,
    ) -> Plan[SwapResult]:
        """Write ``new`` if the value is ``old``. ``keeps_expiry``: ignore ``ttl``; both values must be given then."""
        key, expected = check_pair(key, b"" if old is None else old, self._options)
        _, wanted = check_pair(key, b"" if new is None else new, self._options)
        ttl_ms = check_ttl(ttl)
        if keeps_expiry and not self._cf(cf):  # other column families have no expiry
            return swap_keeping_expiry(self._core, key, expected, wanted, self._deadline(timeout))
        operation = (
            SWAP_EXPIRING if ttl_ms else COMPARE_AND_SWAP,
            self._cf(cf),
            key,
            None if old is None else expected,
            None if new is None else wanted,
            *((ttl_ms,) if ttl_ms else ()),
        )
        command = Write([operation], len(key) + len(expected) + len(wanted))  # type: ignore[list-item]
        return self._swap(key, command, new is None, self._deadline(timeout))

    def _swap(self, key: bytes, command: Write, deletes: bool, deadline_ms: int) -> Plan[SwapResult]:
        if deletes:
            yield from require_conditional_delete(self._core, key, deadline_ms)
        result: CasResult = yield from self._core.call_with_retry(key, lambda _region: command, deadline_ms)
        return SwapResult(result.succeeded, result.previous)

    def ttl(self, key: Any, timeout: Timeout) -> Plan[float | None]:
        """Read how many seconds a value has left."""
        command = GetTtl(check_key(key, self._options))
        return self._ttl(command, self._deadline(timeout))

    def _ttl(self, command: GetTtl, deadline_ms: int) -> Plan[float | None]:
        if not (yield from has_expiry(self._core, command.key, deadline_ms)):
            get = Get(0, command.key)
            value = yield from self._core.call_with_retry(command.key, lambda _region: get, deadline_ms)
            return None if value is None else inf
        found = yield from self._core.call_with_retry(command.key, lambda _region: command, deadline_ms)
        if not found.exists:
            return None
        return found.left_ms / 1000 if found.left_ms else inf

    def set_ttl(self, key: Any, ttl: float | Duration | None, timeout: Timeout) -> Plan[bool]:
        """Let a value expire after ``ttl`` seconds; None: never. Result: False if the key has no value."""
        change = Change(Action.EXPIRE, check_key(key, self._options), ttl_ms=check_ttl(ttl))
        return self._set_ttl(change, self._deadline(timeout))

    def _set_ttl(self, change: Change, deadline_ms: int) -> Plan[bool]:
        return (yield from run_change(self._core, change, deadline_ms, self._may_repeat(None))) is not None

    def change(
        self,
        action: Action,
        key: Any,
        operand: Any,
        ttl: float | Duration | None,
        cf: str | None,
        timeout: Timeout,
        idempotent: bool | None = None,
    ) -> Plan[bytes | None]:
        """Change a value, and return the action's answer."""
        key, operand = check_pair(key, operand, self._options)
        change = Change(action, key, operand, self._cf(cf), check_ttl(ttl))
        may_repeat = action not in ANSWERING_BEFORE and self._may_repeat(idempotent)
        return run_change(self._core, change, self._deadline(timeout), may_repeat)

    def count_with(
        self,
        action: Action,
        key: Any,
        number: int,
        ttl: float | Duration | None,
        cf: str | None,
        timeout: Timeout,
        idempotent: bool | None = None,
    ) -> Plan[int]:
        """Change a counter, and return its value afterwards."""
        return as_number(self.change(action, key, check_number(number), ttl, cf, timeout, idempotent))

    def append(self, key: Any, value: Any, ttl: float | Duration | None, cf: str | None, timeout: Timeout) -> Plan[int]:
        """Append to a value, and return its new length."""
        return as_number(self.change(Action.APPEND, key, value, ttl, cf, timeout))

    # ------------------------------------------------------------ many keys

    def get_many(self, keys: Iterable[Any], cf: str | None, timeout: Timeout) -> Plan[list[bytes | None]]:
        """Read values, in the order of ``keys``."""
        return self._get_many(check_keys(keys, self._options), self._cf(cf), self._deadline(timeout))

    def _get_many(self, keys: list[bytes], cf: int, deadline_ms: int) -> Plan[list[bytes | None]]:
        found = yield from self._find(keys, cf, deadline_ms)
        return [found.get(key) for key in keys]

    def get_dict(self, keys: Iterable[Any], cf: str | None, timeout: Timeout) -> Plan[dict[bytes, bytes]]:
        """Read the pairs that exist, in the order of ``keys``."""
        return self._get_dict(check_keys(keys, self._options), self._cf(cf), self._deadline(timeout))

    def _get_dict(self, keys: list[bytes], cf: int, deadline_ms: int) -> Plan[dict[bytes, bytes]]:
        found = yield from self._find(keys, cf, deadline_ms)
        return {key: found[key] for key in keys if key in found}

    def _find(self, keys: list[bytes], cf: int, deadline_ms: int) -> Plan[dict[bytes, bytes]]:
        if not keys:
            return {}
        page_bytes = min(self._options.batch_bytes_max, BYTES_MAX)
        batch = Batch(
            lambda items: BatchGet(cf, [key for (key,) in items], page_bytes), deadline_ms, page_bytes=page_bytes
        )
        results = yield from run_batch(self._core, batch, [(key,) for key in sorted(set(keys))])
        return {key: value for rows in results for key, value in rows}

    def put_many(
        self, pairs: Any, ttl: float | Duration | None, idempotent: bool | None, cf: str | None, timeout: Timeout
    ) -> Plan[None]:
        """If a key is given twice, its last value counts."""
        given = pairs.items() if isinstance(pairs, Mapping) else pairs
        checked = dict(check_pair(key, value, self._options) for key, value in given)
        ttl_ms, index = check_ttl(ttl), self._cf(cf)

        def make(items: Any) -> Write:
            size_bytes = sum(len(key) + len(value) for key, value in items)
            if ttl_ms:
                return Write([(PUT_EXPIRING, index, key, value, ttl_ms) for key, value in items], size_bytes)
            return Write([(PUT, index, key, value) for key, value in items], size_bytes)

        return self._write_many(make, sorted(checked.items()), idempotent, self._deadline(timeout))

    def delete_many(self, keys: Iterable[Any], idempotent: bool | None, cf: str | None, timeout: Timeout) -> Plan[None]:
        """Remove many keys."""
        checked = sorted(set(check_keys(keys, self._options)))
        index = self._cf(cf)

        def make(items: Any) -> Write:
            return Write([(DELETE, index, key) for (key,) in items], sum(len(key) for (key,) in items))

        return self._write_many(make, [(key,) for key in checked], idempotent, self._deadline(timeout))

    def _write_many(self, make: Any, items: list[Any], idempotent: bool | None, deadline_ms: int) -> Plan[None]:
        if items:
            batch = Batch(make, deadline_ms, self._may_repeat(idempotent), is_write=True)
            yield from run_batch(self._core, batch, items)

    # ------------------------------------------------------------ ranges

    def delete_range(
        self,
        start: Any,
        end: Any,
        prefix: Any,
        idempotent: bool | None,
        cf: str | None,
        timeout: Timeout,
        everything: bool = False,
    ) -> Plan[None]:
        """Remove the keys of a range."""
        low, high = check_deleted_range(start, end, prefix, everything, self._options)
        index = self._cf(cf)

        def make(part_low: bytes, part_high: bytes) -> Write:
            return Write([(DELETE_RANGE, index, part_low, part_high)], len(part_low) + len(part_high))

        return self._write_range(low, high, make, self._deadline(timeout), self._may_repeat(idempotent))

    def delete_in_batches(
        self,
        start: Any,
        end: Any,
        prefix: Any,
        idempotent: bool | None,
        cf: str | None,
        timeout: Timeout,
        everything: bool,
    ) -> list[Plan[None]]:
        """The plan of delete_range, which needs no batches."""
        return [self.delete_range(start, end, prefix, idempotent, cf, timeout, everything)]

    def _write_range(
        self, low: bytes, high: bytes, make: Callable[[bytes, bytes], Write], deadline_ms: int, idempotent: bool
    ) -> Plan[None]:
        yield from self._walk(low, high, make, deadline_ms, idempotent, is_write=True)

    def checksum(self, start: Any, end: Any, prefix: Any, timeout: Timeout) -> Plan[RangeChecksum]:
        """Have the stores compute the checksum of a range."""
        low, high = check_range(start, end, prefix, self._options)
        return self._checksum(low, high, self._core.deadline(timeout))

    def _checksum(self, low: bytes, high: bytes, deadline: Deadline) -> Plan[RangeChecksum]:
        """A store answers only once it has read all that it is asked for. To see progress, ask for a page of keys."""
        cursor, parts = Cursor(ScanSpec(low, high, projection=KEYS_ONLY)), []
        while not cursor.finished:
            if deadline.is_fixed:
                cursor.finished = True
            else:
                yield from next_page(self._core, cursor, deadline)
            end = high if cursor.finished else cursor.low
            try:
                parts += yield from self._walk(low, end, lambda a, b: Checksum([(a, b)]), deadline.ms)
            except ClientError as error:
                why = "the checksum was not computed yet: the range may be too large for this timeout"
                raise explained(error, why, inf if deadline.is_fixed else 0) from error.__cause__
            low = end
            deadline.note_progress()
        checksum = rows = size_bytes = 0
        for part in parts:
            checksum ^= part.checksum
            rows += part.total_kvs
            size_bytes += part.total_bytes
        return RangeChecksum(checksum, rows, size_bytes)

    def count(self, start: Any, end: Any, prefix: Any, cf: str | None, timeout: Timeout) -> Plan[int]:
        """Count the keys of a range."""
        low, high = check_range(start, end, prefix, self._options)
        return self._count(low, high, self._cf(cf), self._core.deadline(timeout))

    def _count(self, low: bytes, high: bytes, cf: int, deadline: Deadline) -> Plan[int]:
        cursor = Cursor(ScanSpec(low, high, projection=KEYS_ONLY), cf)
        rows = 0
        while page := (yield from next_page(self._core, cursor, deadline)):
            rows += len(page)
        return rows

    def _walk[T](
        self,
        start: bytes,
        high: bytes,
        make: Callable[[bytes, bytes], Query[T]],
        deadline_ms: int,
        idempotent: bool = False,
        is_write: bool = False,
    ) -> Plan[list[T]]:
        """Send a command to each region of [start, high), in key order.

        Errors: ClientError; PartialWriteError if ``is_write`` and earlier regions had applied theirs.
        """
        results: list[T] = []
        low = start
        while not high or low < high:
            bound = b""

            def part(region: Region, low: bytes = low) -> Query[T]:
                nonlocal bound
                bound = region.end_key if region.end_key and (not high or region.end_key < high) else high
                return make(low, bound)

            try:
                result = yield from self._core.call_with_retry(
                    low, part, deadline_ms, patient=True, idempotent=idempotent
                )
            except ClientError as error:
                if is_write and results:
                    done = f"applied from {shown(start)} up to {shown(low)}, then failed"
                    raise range_too_large(partial_write(error, done))  # noqa: B904 - it has its cause
                raise
            results.append(result)
            low = bound
            if not low:
                break
        return results

    # ------------------------------------------------------------ scans

    def scan(self, spec: ScanSpec, cf: str | None, timeout: Timeout) -> tuple[Cursor, Callable[[], Plan[list[Row]]]]:
        """A cursor, and what makes the plan of its next page."""
        check_timeout(timeout, self._options)
        cursor = Cursor(spec, self._cf(cf))
        return cursor, lambda: self.page(cursor, timeout)

    def page(self, cursor: Cursor, timeout: Timeout) -> Plan[list[Row]]:
        """The cursor's next page. Result: [] at the end."""
        return next_page(self._core, cursor, self._core.deadline(timeout))

    # ------------------------------------------------------------ watches

    def watch(
        self, start: Any, end: Any, prefix: Any, after: str | None, old_values: bool, timeout: Timeout
    ) -> tuple[Watching, Plan[None]]:
        """A watch of a range, and the plan that begins it."""
        from flaredb.client.core.watching import Watching  # here, because most programs never watch

        low, high = check_range(start, end, prefix, self._options)
        if high and low >= high:
            raise ValueError("the range to watch is empty: its start must be below its end")
        watching = Watching(self._core, low, high, after, old_values)
        return watching, watching.begin(self._deadline(timeout))

    # ------------------------------------------------------------ arguments

    @property
    def options(self) -> ClientOptions:
        """The limits that arguments are checked against."""
        return self._options

    def _cf(self, name: str | None) -> int:
        return self._default_cf if name is None else cf_index(name)

    def _may_repeat(self, idempotent: bool | None) -> bool:
        return self._options.idempotent if idempotent is None else idempotent

    def _deadline(self, timeout: Timeout) -> int:
        if timeout is None:
            return self._core.now_ms() + self._options.timeout_ms
        return self._core.now_ms() + check_timeout(timeout, self._options)
