"""Generated from recipes/aio/cache.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import contextlib
import functools
import logging
import sys
import typing
from collections.abc import Callable, Collection
from datetime import timedelta
from typing import Any, Generic, ParamSpec, TypeVar

import msgspec

from flaredb import Database
from flaredb._sync.recipes.calls import DbOrView, Key, locate
from flaredb._sync.views.view import View
from flaredb.client.interface import now_s
from flaredb.client.interface.plans import Guess, repeatable
from flaredb.errors import ClientError
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.cache_keys import CacheKeys, CallKeys, marker_value, version_of
from flaredb.recipes.cache_results import encode_result
from flaredb.recipes.closures import Captured
from flaredb.recipes.threads import Db
from flaredb.values.formats import decoder

P = ParamSpec("P")
R = TypeVar("R")


log = logging.getLogger("flaredb.recipes.cache")

COMPUTING_S = 600
"""Markers outlive ``ttl`` by this, so that they last through the computation. A slower function extends it."""


class Cache:
    """A decorator: a result is computed once in ``ttl`` seconds for each combination of arguments.

        @Cache(db, b"cache/", ttl=60)
        def report(day: str) -> Report: ...

        report.forget("2024-05-01")

    Arguments and results are whatever MessagePack can hold, dataclasses and Pydantic models too. The function's return
    annotation says how to decode the result. One that would come back as something else raises TypeError, such as a
    Decimal or a dataclass without an annotation; only a tuple may become a list. If the cluster does not answer within
    ``timeout`` seconds, the function is called.

    A result belongs to the function's module and name, its arguments, and what it has captured from an enclosing
    function. ``ignore`` names captured variables on which the result does not depend.
    """

    def __init__(
        self,
        db: DbOrView,
        prefix: Key,
        *,
        ttl: float | timedelta,
        timeout: float | timedelta = 0.5,
        ignore: Collection[str] = (),
    ) -> None:
        ttl = seconds_of(ttl)
        check_at_least(1, ttl=ttl)
        self._db, self._prefix = locate(db, prefix, "the prefix")
        self._ttl = ttl
        self._timeout = timeout
        self._ignore = frozenset([ignore] if isinstance(ignore, str) else ignore)

    def __call__[**P, R](self, function: Callable[P, R]) -> Cached[P, R]:
        return Cached(function, self._db, self._prefix, self._ttl, self._timeout, self._ignore)


class Cached(Generic[P, R]):
    """A function whose results are kept."""

    def __init__(
        self,
        function: Callable[P, R],
        db: Db,
        prefix: bytes,
        ttl: float,
        timeout: float | timedelta,
        ignore: Collection[str] = (),
    ) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self._db = db
        self._name = f"{function.__module__}.{function.__qualname__}"
        self._keys = CacheKeys(function, prefix)
        self._captured = Captured(function, ignore, functools.partial(_stand_in, db))
        self._computing_s: float = COMPUTING_S
        self._ttl = ttl
        self._timeout = timeout
        self._failure: type[ClientError] | None = None
        kind = typing.get_type_hints(function).get("return", object)
        self._decode: Callable[[bytes], R] = decoder(msgspec.msgpack, kind)

    def __call__(self, *args: P.args, **named: P.kwargs) -> R:
        call, closure = self._keys.of(args, named), self._captured.last()
        key, found = call.results + closure.digest, {}
        with contextlib.suppress(ClientError, ValueError):  # away, or written by another version of the function
            found = self._read(key, call.markers)
            if (data := call.valid_result(found, closure, self._captured)) is not None:
                return self._decode(data)
        version = self._mark(call, found)
        self._captured.read()
        began_s, computation = now_s(), object()
        self._captured.computing.add(computation)
        try:
            made = self._function(*args, **named)
        finally:
            closure = self._captured.read()
            is_current = computation in self._captured.computing
            self._captured.computing.discard(computation)
        self._computing_s = max(self._computing_s, 2 * (now_s() - began_s))
        try:
            data, result = encode_result(made, self._decode)  # the first caller gets what the others get
        except (TypeError, ValueError, OverflowError, msgspec.ValidationError) as error:
            with contextlib.suppress(ClientError), repeatable():
                self._db.delete_many(set(call.markers) - found.keys(), timeout=self._timeout, idempotent=True)
            raise TypeError(f"the result of {self._name} cannot be cached: {error}") from error
        if version is not None and is_current:
            key, data = call.results + closure.digest, b"%b %d %b" % (version, closure.read_at_ns, data)
            try:
                with repeatable():
                    self._db.put(key, data, ttl=self._ttl, timeout=self._timeout, idempotent=True)
                self._failure = None
            except ClientError as error:
                self._report(error)
        return result

    def _read(self, key: bytes, markers: list[bytes]) -> dict[bytes, bytes]:
        """The rows of a result and its markers. Only the database reads several keys at one moment."""
        if isinstance(self._db, Database):
            return self._db.get_dict([key, *markers], timeout=self._timeout)
        began_s, rows, left_s = now_s(), {}, self._timeout
        for each in (key, *markers):  # the markers last, to see a forget in between
            if (value := self._db.get(each, timeout=left_s)) is not None:
                rows[each] = value
            left_s = self._timeout and max(0.001, began_s + seconds_of(self._timeout) - now_s())
        return rows

    def _mark(self, call: CallKeys, found: dict[bytes, bytes]) -> bytes | None:
        """Create or renew the markers before a computation. Returns their values, or None if the cluster is away."""
        version, ttl = b"", self._ttl + self._computing_s
        values = {key: marker_value(found.get(key)) for key in call.markers}
        try:
            with repeatable():
                if len(values) > 1 and isinstance(self._db, Database):
                    guess = Guess({**values}, {key: found.get(key) for key in values}, ttl=ttl)
                    if self._db._write_if(guess, None, self._timeout):
                        return b"".join(map(version_of, values, values.values(), strict=True))
                for key, value in values.items():
                    swap = self._db.compare_and_swap(key, found.get(key), value, ttl=ttl, timeout=self._timeout)
                    version += version_of(key, value if swap else swap.previous or value)  # another miss may have won
        except ClientError as error:
            self._report(error)
            return None
        return version

    def _report(self, error: ClientError) -> None:
        if type(error) is not self._failure:
            log.warning("the results of %s are not being cached: %s", self._name, error)
        self._failure = type(error)

    def __get__(self, instance: object, owner: type) -> Cached[P, R]:
        """Errors: TypeError: this is a method, and its object would be an argument."""
        raise TypeError(f"{self._name} is a method, and cannot be cached: let it call a cached function")

    def forget(self, *args: P.args, **named: P.kwargs) -> None:
        """Make every closure and process compute this call again, however it is spelled. Errors: ClientError."""
        self._captured.read()  # captured contents may have changed
        with repeatable():
            self._db.delete_many(self._keys.forgotten(args, named), idempotent=True)


def _decoder_name(decode: Any) -> str:
    decoder = getattr(decode, "__self__", None)
    is_msgspec = isinstance(decoder, msgspec.json.Decoder | msgspec.msgpack.Decoder)
    return repr(decoder) if is_msgspec else getattr(decode, "__qualname__", "")


def _stand_in(db: Db, value: Any) -> Any:
    """What tells FlareDB's own objects apart, in every process that uses ``db``."""
    kind = type(value)
    if issubclass(kind, View):
        codec = value._coding.codec
        return "view", value.raw, value.prefix, _decoder_name(codec.decode_key), _decoder_name(codec.decode_value)
    tables = sys.modules.get("flaredb._sync.tables.table")  # a program without tables need not load them
    if issubclass(kind, getattr(tables, "Table", ())):
        return "table", value._source, value._declared.layout.definition, repr(value._declared.records.kind)
    return ("database",) if value is db else value._function if kind is Cached else value
