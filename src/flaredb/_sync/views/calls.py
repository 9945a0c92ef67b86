"""Generated from client/views/aio_calls.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from contextvars import copy_context
from datetime import timedelta
from functools import partial
from itertools import count, starmap, tee
from typing import Any, Literal, TypeVar, Unpack, overload

from flaredb import Page, SwapResult
from flaredb._sync.interface.calls import read_page
from flaredb.client.interface import (
    REQUIRED,
    Deadline,
    Timeout,
    check_deleted_range,
    check_exact_ttl,
    check_number,
    checked_pairs,
    client_of,
    in_seconds,
    now_ms,
    now_s,
    or_default,
    refuses_lone_bound,
    shown,
)
from flaredb.client.views.coding import STORED_NONE, Coding, RawOptions, TypedSwapResult, check_deleted_tuples, given
from flaredb.client.views.dict_syntax import TypedDictReads, TypedDictWrites
from flaredb.errors import ConflictError, DeadlockError, RequestRefusedError, TimeoutError, ValueTooLargeError
from flaredb.model.errors import TIMEOUT_SENTENCE
from flaredb.tuples import unpack

K = TypeVar("K")
V = TypeVar("V")


Ttl = float | timedelta

SWAPS_MAX = 3
"""How often a call tries compare-and-swap if it has another way. Many callers on one key would starve."""

SWAP_S_MIN = 0.5
"""A swap gets this long even if earlier attempts have used up the time, or its outcome would be unknown."""


class TypedReads(TypedDictReads[K, V]):
    """Reads of the keys below a prefix, which is no part of K. Guarantees and errors are those of ``raw``.

    Errors: also CodecError, for a key or value that the codec does not understand.
    """

    def __init__(self, calls: Any, coding: Coding[K, V]) -> None:
        self._calls = calls
        self._coding = coding

    @property
    def prefix(self) -> bytes:
        """The prefix of all of the view's stored keys."""
        return self._coding.prefix

    @overload
    def get(self, key: K, *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> V | None: ...
    @overload
    def get[T](self, key: K, default: T, *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> V | T: ...
    def get(self, key: K, default: Any = None, *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> Any:
        """The value of a key; ``default`` if it has none."""
        name = self._coding.name(key)
        data = self._calls.get(name, **given(raw, timeout))
        return default if data is None else self._coding.value(name, data)

    def get_many(self, keys: Iterable[K], *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> list[V | None]:
        """The values of many keys, in the order of ``keys``; None for a key without a value."""
        asked, names = tee(self._coding.names(keys))
        found = self._calls.get_many(asked, **given(raw, timeout))
        return [self._coding.value(name, data) for name, data in zip(names, found, strict=True)]

    def get_dict(self, keys: Iterable[K], *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> dict[K, V]:
        """The pairs of those keys that have a value."""
        found = self._calls.get_dict(self._coding.names(keys), **given(raw, timeout))
        return dict(map(self._coding.pair, found.items()))

    def ttl(self, key: K, *, timeout: Timeout = None) -> float | None:
        """Seconds until a key expires; math.inf if it never does, None if it has no value."""
        left: float | None = self._calls.ttl(self._coding.name(key), timeout=timeout)
        return left

    @refuses_lone_bound
    def count(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> int:
        """The number of keys in [start, end) or with a prefix, by default of all in the view."""
        rows: int = self._calls.count(*self._coding.range(start, end, prefix), **given(raw, timeout))
        return rows

    @overload
    def scan(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        start_at: K | None = None,
        start_after: K | None = None,
        reverse: bool = False,
        keys_only: Literal[False] = False,
        limit: int | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> Iterator[tuple[K, V]]: ...

    @overload
    def scan(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        start_at: K | None = None,
        start_after: K | None = None,
        reverse: bool = False,
        keys_only: Literal[True],
        limit: int | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> Iterator[K]: ...

    @refuses_lone_bound
    def scan(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        start_at: K | None = None,
        start_after: K | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        limit: int | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> Iterator[Any]:
        """Iterate over (key, value) in [start, end) and with a prefix, in the order of the keys' bytes; with
        ``keys_only``, over the keys. ``start_at`` and ``start_after``: where to begin, in the scan's direction."""
        low, high = self._coding.range(start, end, prefix)
        at, after = (None if key is None else self._coding.name(key) for key in (start_at, start_after))
        options = given(raw, timeout, start_at=at, start_after=after)
        rows = self._calls.scan(low, high, reverse=reverse, keys_only=keys_only, limit=limit, **options)
        return _decoded(rows, self._coding.key if keys_only else self._coding.pair)

    def page(
        self,
        prefix: K | None = None,
        *,
        start: K | None = None,
        end: K | None = None,
        limit: int = 100,
        reverse: bool = False,
        after: str | None = None,
        timeout: Timeout = None,
    ) -> Page[tuple[K, V]]:
        """Return up to ``limit`` pairs with a prefix and in [start, end), and a cursor if more follow.

        ``after``: the cursor of the previous page. Errors: ValueError if it is damaged, or belongs to another range or
        direction.
        """
        low, high = self._coding.range(start, end, prefix)
        page = read_page(self._calls, low, high, None, limit, reverse, after, timeout)
        return Page([self._coding.pair(row) for row in page.records], page.cursor)


def _decoded(rows: Iterator[Any], decode: Callable[[Any], Any]) -> Iterator[Any]:
    for row in rows:
        yield decode(row)


class _FunctionError(Exception):
    """Carries an exception of the program's function through the retry loops."""


class _Attempts:
    """The attempts of a call that repeats compare-and-swap. Only a ``timeout`` of the call itself limits them."""

    def __init__(self, calls: Any, name: bytes, timeout: Timeout) -> None:
        self.is_database = hasattr(calls, "_repeated")
        self._name = name
        self._timeout = None if timeout is None else in_seconds(timeout)
        self._began_s = now_s()
        self._lost = 0
        self._function_s = 0.0
        """How long the program's function took last time. That is not taken from the write of its result."""

    @property
    def timeout(self) -> float | None:
        """For the next call. A raw swap keeps the whole timeout, because nothing can settle one that is cut short."""
        if self._timeout is None or not self.is_database:
            return self._timeout
        return max(min(SWAP_S_MIN, self._timeout), self._began_s + self._timeout + self._function_s - now_s())

    @property
    def needs_transaction(self) -> bool:
        """True if the call is to go on by ``in_transaction``."""
        return self.is_database and self._lost >= SWAPS_MAX

    def call[T](self, change: Callable[[T], T], old: T) -> T:
        """Call the program's function."""
        began_s = now_s()
        new = change(old)
        self._function_s = now_s() - began_s
        return new

    def update_in_transaction(self, view: Any, key: Any, change: Callable[[Any], Any], ttl: Ttl | None) -> Any:
        """The program knows of no transaction, so that must not retry its errors, or limit its time or writes."""
        outside, calls = copy_context(), count()

        def guarded(deadline: Deadline, old: Any) -> Any:
            if next(calls):
                self.note_lost()
            left_ms = deadline.ms - now_ms()
            try:
                new = outside.run(self.call, change, old)
            except Exception as error:
                raise _FunctionError(error) from None
            deadline.extend(max(left_ms, int(SWAP_S_MIN * 1000)))
            return new

        try:
            return self.in_transaction(
                view, lambda txn: txn.update(key, partial(guarded, txn._calls._operations.txn.limit), ttl=ttl)
            )
        except _FunctionError as carrier:
            error = carrier.args[0]
        raise error

    def in_transaction[T](self, view: Any, call: Callable[[TypedWrites[Any, Any]], T]) -> T:
        """Make the call by run_transaction, which cannot lose for ever to quicker writers as a swap can."""
        while True:
            with suppress(ConflictError, DeadlockError):
                result: T = view.run_transaction(call, timeout=self.timeout)
                return result
            self.note_lost()

    def note_lost(self) -> None:
        """Errors: TimeoutError if no time is left for another one."""
        self._lost += 1
        if self._timeout is not None and now_s() - self._began_s >= self._timeout:
            raise TimeoutError(
                f"the deadline passed because of conflicts with other writers of key {shown(self._name)} "
                f"(attempts lost: {self._lost:,}); nothing was applied{TIMEOUT_SENTENCE}",
                key=self._name,
            )


class TypedWrites(TypedReads[K, V], TypedDictWrites[K, V]):
    """Reads and writes of the keys below a prefix. ``ttl``: seconds or a timedelta until a value expires.

    Errors: also CodecError, for a key or value that could not be read back.
    """

    def put(
        self, key: K, value: V, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> None:
        """Write a pair."""
        self._calls.put(*self._coding.row(key, value), ttl=ttl, timeout=timeout, **raw)

    def put_many(
        self,
        pairs: Mapping[K, V] | Iterable[tuple[K, V]],
        *,
        ttl: Ttl | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> None:
        """Write many pairs. On a raw client that is not atomic."""
        items: Iterable[Any] = pairs.items() if isinstance(pairs, Mapping) else checked_pairs(pairs)
        self._calls.put_many(starmap(self._coding.row, items), ttl=ttl, timeout=timeout, **raw)

    def delete(self, key: K, *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> None:
        """Remove a key."""
        self._calls.delete(self._coding.name(key), timeout=timeout, **raw)

    def delete_many(self, keys: Iterable[K], *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> None:
        """Remove many keys. On a raw client that is not atomic."""
        self._calls.delete_many(self._coding.names(keys), timeout=timeout, **raw)

    @refuses_lone_bound
    def delete_range(
        self,
        start: K | None = None,
        end: K | None = None,
        *,
        prefix: K | None = None,
        everything: bool = False,
        in_batches: bool = False,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> None:
        """Remove the keys of [start, end), or those with a prefix; never any outside the view.

        An empty prefix or bound and a range without bounds raise a ValueError. ``everything=True`` empties the view.
        ``in_batches``: in many transactions, as the database does it. A lone positional bound raises TypeError.
        """
        low, high, key_prefix = self._coding.bounds(start, end, prefix)
        check_deleted_range(low, high, key_prefix, everything, client_of(self._calls).options)
        if self._coding.has_tuple_keys:
            whole, first, last = (None if key is None else unpack(key) for key in (key_prefix, low, high))
            check_deleted_tuples(whole or (), first, last)
        options = dict(raw, everything=everything and not self.prefix, in_batches=in_batches, timeout=timeout)
        low, high = self._coding.range(start, end, prefix)
        self._calls.delete_range(low or None, high, **options)

    def expire(self, key: K, ttl: Ttl | None, *, timeout: Timeout = None) -> bool:
        """Make a key expire after ``ttl``, or never if that is None. Returns False if the key is missing."""
        found: bool = self._calls.expire(self._coding.name(key), ttl, timeout=timeout)
        return found

    def persist(self, key: K, *, timeout: Timeout = None) -> bool:
        """Remove a key's expiry. Returns False if the key is missing."""
        found: bool = self._calls.persist(self._coding.name(key), timeout=timeout)
        return found

    # ------------------------------------------------------------ changes of one value, each atomic

    def put_if_absent(
        self, key: K, value: V, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> bool:
        """Write a pair unless the key has a value. True if it was written."""
        row = self._coding.row(key, value)
        written: bool = self._calls.put_if_absent(*row, ttl=ttl, **given(raw, timeout))
        return written

    def get_and_set(
        self, key: K, value: V, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> V | None:
        """Write a pair and return the previous value. If that cannot be decoded, it is kept: CodecError."""
        return self._exchange(*self._coding.row(key, value), ttl, given(raw, timeout))

    def get_and_delete(self, key: K, *, timeout: Timeout = None, **raw: Unpack[RawOptions]) -> V | None:
        """Remove a key and return the value that it had. If that cannot be decoded, it is kept: CodecError."""
        return self._exchange(self._coding.name(key), None, None, given(raw, timeout))

    @overload
    def pop(self, key: K, *, timeout: Timeout = None) -> V: ...
    @overload
    def pop[T](self, key: K, default: T, *, timeout: Timeout = None) -> V | T: ...
    def pop(self, key: K, default: Any = REQUIRED, *, timeout: Timeout = None) -> Any:
        """Like get_and_delete, but returns ``default`` for a missing key. Errors: KeyError if there is no default."""
        coding = self._coding.marking_none
        value = self._exchange(coding.name(key), None, None, {"timeout": timeout}, coding)
        if value is None:
            return or_default(key, default)
        return None if value is STORED_NONE else value

    def setdefault(self, key: K, default: V, *, ttl: Ttl | None = None, timeout: Timeout = None) -> V:
        """Write ``default`` if the key is missing, and return the key's value. ``ttl`` applies only if it writes."""
        name, data = self._coding.row(key, default)
        before = (self._calls.compare_and_swap(name, None, data, ttl=ttl, timeout=timeout)).previous
        return default if before is None else self._coding.pair((name, before))[1]

    def compare_and_swap(
        self,
        key: K,
        old: V | None,
        new: V | None,
        *,
        ttl: Ttl | None = None,
        timeout: Timeout = None,
        **raw: Unpack[RawOptions],
    ) -> TypedSwapResult[V]:
        """Write ``new`` if the value is ``old``; None stands for a missing key. The result is true if it swapped.

        A stored value that decodes to ``old`` matches, even if another program has encoded it differently.
        """
        coding, options = self._coding, given(raw, timeout, ttl=ttl)
        name = coding.name(key) if new is None else coding.new_name(key)
        wanted, data = coding.data(name, old), coding.data(name, new)
        expected = wanted
        with self._as_one_call():
            while True:
                result = self._calls.compare_and_swap(name, expected, data, **options)
                previous = coding.value(name, result.previous)
                if result or type(previous) is not type(meant := coding.value(name, wanted)) or previous != meant:
                    return TypedSwapResult(result.swapped, previous)
                expected = result.previous

    def update(
        self, key: K, change: Callable[[V | None], V | None], *, ttl: Ttl | None = None, timeout: Timeout = None
    ) -> V | None:
        """Write ``change(value)`` in place of the value, and return it. None stands for no value.

        The value keeps its expiry unless ``ttl`` is given. In JSON and MessagePack, it also keeps the stored fields
        that the codec's class does not know. A change of a list whose items have such fields raises CodecError, unless
        it only appends.

        ``change`` is called again whenever another client has written the key meanwhile, so it must have no side
        effects. Errors: TypeError if it modifies the value in place and returns None, which is usually a missing
        ``return``. That is allowed if it has emptied the value.
        """
        coding, name = self._coding, self._coding.new_name(key)
        attempts = _Attempts(self._calls, name, timeout)
        with self._as_one_call():
            if attempts.is_database:
                before, expires_ms = self._calls._get_with_expiry(name, timeout)
            else:
                before, expires_ms = self._read_to_change(name, {"timeout": timeout}), None
            while not attempts.needs_transaction:
                old = coding.value(name, before)
                as_read = coding.as_read(old)
                value = attempts.call(change, old)
                if value is None and old and coding.data(name, old) != coding.data(name, coding.value(name, before)):
                    raise TypeError(
                        "the function has changed the value, but returned None, which removes it: return the value"
                    )
                is_same_kind = type(value) is type(old)
                data = None if value is None else coding.changed(name, before, as_read if is_same_kind else None, value)
                if ttl is None and before is not None and data is not None:
                    if expires_ms is not None and self._calls._swap_as_read(
                        name, before, data, expires_ms, attempts.timeout
                    ):
                        return value
                    swapped = self._swap_keeping_expiry(name, before, data, None, {"timeout": attempts.timeout})
                else:
                    swapped = self._calls.compare_and_swap(name, before, data, ttl=ttl, timeout=attempts.timeout)
                if swapped:
                    return value
                attempts.note_lost()
                before, expires_ms = swapped.previous, None
        updated: V | None = attempts.update_in_transaction(self, key, change, ttl)
        return updated

    def increment(
        self, key: K, by: int = 1, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> int:
        """Add ``by`` to a counter and return the sum. A missing key counts as 0.

        ``ttl`` applies if this creates the value.

        Errors: TypeError if the codec holds neither integers nor text; RequestRefusedError for another value.
        """
        return self._count("increment", int.__add__, key, by, given(raw, timeout, ttl=ttl))

    def add(self, key: K, amount: int = 1, *, ttl: Ttl | None = None, timeout: Timeout = None) -> None:
        """Add to a counter without reading it, so that transactions that add to it do not conflict. Not on raw data."""
        calls, coding = self._database_calls("add"), self._coding
        plan = calls._operations.add(coding.new_name(key), amount, ttl, timeout, coding.summing(amount))
        calls._change(plan, timeout)

    def new_id(self, *, timeout: Timeout = None) -> int:
        """A unique, increasing number, as the database gives them. Not on raw data."""
        return int(self._database_calls("new_id").new_id(timeout=timeout))

    def _database_calls(self, call: str) -> Any:
        if not hasattr(self._calls, call):
            raise TypeError(f"{call} needs a database from flaredb.open: on raw data use increment")
        return self._calls

    def minimum(
        self, key: K, number: int, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> int:
        """Set a counter to the smaller of its value and ``number``, and return the result. See increment."""
        return self._count("minimum", min, key, number, given(raw, timeout, ttl=ttl))

    def maximum(
        self, key: K, number: int, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> int:
        """Set a counter to the larger of its value and ``number``, and return the result. See increment."""
        return self._count("maximum", max, key, number, given(raw, timeout, ttl=ttl))

    def append(
        self, key: K, value: V, *, ttl: Ttl | None = None, timeout: Timeout = None, **raw: Unpack[RawOptions]
    ) -> int:
        """Add text, bytes or a list at the end of a value of that kind. Returns the stored length in bytes.

        Errors: TypeError if ``value`` has any other type; RequestRefusedError if the key's value is of another kind.
        """
        name, options = self._coding.new_name(key), given(raw, timeout, ttl=ttl)
        if self._coding.joins_bytes(value):
            length: int = self._calls.append(*self._coding.row(key, value), **options)
            return length
        if not isinstance(value, str | bytes | list):
            raise TypeError(f"only text, bytes and lists can be appended, not {type(value).__name__}")
        return len(self._combine(name, lambda old, more: old + more, value, options))

    def _exchange(
        self,
        name: bytes,
        data: bytes | None,
        ttl: Ttl | None,
        options: dict[str, Any],
        other: Coding[K, V] | None = None,
    ) -> V | None:
        """Replace or, for None, remove a value, but only one that decodes (by ``other``, if given). Returns it."""
        coding, calls, write = other or self._coding, self._calls, dict(options, ttl=ttl)
        check_exact_ttl(ttl)
        is_database = hasattr(calls, "_repeated") and options.keys() <= {"timeout", "cf"}
        if is_database and not coding.reads_everything:  # the leader cannot tell whether the value decodes
            old: V | None = calls._repeated(
                lambda txn: coding.exchange(txn, name, data, ttl), options["timeout"], options.get("cf")
            )
            return old
        with self._as_one_call():
            if not coding.reads_everything:
                before = self._read_to_change(name, options)
                old = coding.value(name, before)
                with suppress(ValueTooLargeError):  # a swap carries both values
                    for _ in range(SWAPS_MAX):
                        if before is data is None or (swap := calls.compare_and_swap(name, before, data, **write)):
                            return old
                        before, old = swap.previous, coding.value(name, swap.previous)
            if data is None:
                return coding.replaced(name, calls.get_and_delete(name, **options))
            return coding.replaced(name, calls.get_and_set(name, data, **write))

    def _count(
        self, call: str, combine: Callable[[int, int], int], key: K, number: int, options: dict[str, Any]
    ) -> int:
        name = self._coding.new_name(key)
        if self._coding.reads_counters:
            return int(getattr(self._calls, call)(name, number, **options))
        self._coding.check_holds_integers(number)
        check_number(number)
        data = self._combine(name, combine, number, options)
        counted: Any = self._coding.value(name, data)
        return int(counted)

    def _combine(self, name: bytes, combine: Callable[[Any, Any], Any], operand: Any, options: dict[str, Any]) -> bytes:
        """What the stores cannot compute for this codec, by compare-and-swap. A value keeps its expiry."""
        options.pop("idempotent", None)
        ttl, attempts = options.pop("ttl", None), _Attempts(self._calls, name, options.get("timeout"))
        with self._as_one_call():
            while not attempts.needs_transaction:
                before = self._read_to_change(name, options)
                value, as_read = operand, None
                if before is not None:
                    old = self._coding.value(name, before)
                    if type(old) is not type(operand):
                        kinds = f"{type(old).__name__}, not {type(operand).__name__}"
                        raise RequestRefusedError(f"the value of key {shown(name)} is {kinds}", key=name)
                    value, as_read = combine(old, operand), self._coding.as_read(old)
                data = self._coding.changed(name, before, as_read, value)
                if self._swap_keeping_expiry(name, before, data, ttl, dict(options, timeout=attempts.timeout)):
                    return data
                attempts.note_lost()
                options["timeout"] = attempts.timeout
        return attempts.in_transaction(self, lambda txn: txn._combine(name, combine, operand, dict(options, ttl=ttl)))

    def _swap_keeping_expiry(
        self, name: bytes, before: bytes | None, data: bytes, ttl: Ttl | None, options: dict[str, Any]
    ) -> SwapResult:
        """Compare and swap, where ``ttl`` applies only if there was no value."""
        calls, cf, timeout = self._calls, options.get("cf"), options["timeout"]
        swap = calls._operations.compare_and_swap(name, before, data, ttl, cf, timeout, keeps_expiry=before is not None)
        result: SwapResult = calls._change(swap, timeout)
        return result

    def _as_one_call(self) -> Any:
        """A block of several calls, between which a transaction takes no others."""
        return nullcontext()

    def _read_to_change(self, name: bytes, options: dict[str, Any]) -> bytes | None:
        data: bytes | None = self._calls.get(name, **options)
        return data
