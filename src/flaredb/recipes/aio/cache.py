"""Keeps results of a function for all processes."""

from __future__ import annotations

import functools
import logging
import sys
import typing
from collections.abc import Awaitable, Callable, Collection
from datetime import timedelta
from typing import Any, ParamSpec, TypeVar

import msgspec

from flaredb import codecs
from flaredb.client.views.aio_view import View
from flaredb.errors import ClientError
from flaredb.recipes.aio.calls import DbOrView, Key, locate
from flaredb.recipes.aio.tasks import Db
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.cache_keys import CacheKeys
from flaredb.values.comparing import warn_if_converted
from flaredb.values.formats import has_model, to_builtin

P = ParamSpec("P")
R = TypeVar("R")

log = logging.getLogger(__name__)


class Cache:
    """A decorator: a result is computed once in ``ttl`` seconds for each combination of arguments.

        @Cache(db, b"cache/", ttl=60)
        async def report(day: str) -> Report: ...

        await report.forget("2024-05-01")

    Arguments and results are whatever MessagePack can hold, dataclasses and Pydantic models too. The function's return
    annotation says how to decode the result. Without one, a tuple becomes a list and a dataclass a dict, even at the
    first call. If the cluster does not answer within ``timeout`` seconds, the function is called.

    The key is the function's module and name, its arguments with their defaults, and what it has captured from an
    enclosing function. ``ignore`` names captured variables on which the result does not depend.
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

    def __call__(self, function: Callable[P, Awaitable[R]]) -> Cached[P, R]:
        return Cached(function, self._db, self._prefix, self._ttl, self._timeout, self._ignore)


class Cached(typing.Generic[P, R]):
    """A function whose results are kept."""

    def __init__(
        self,
        function: Callable[P, Awaitable[R]],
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
        self._keys = CacheKeys(function, prefix, ignore, functools.partial(_stand_in, db))
        self._ttl = ttl
        self._timeout = timeout
        self._failure: type[ClientError] | None = None
        kind = typing.get_type_hints(function).get("return", object)
        self._codec = codecs.msgpack(kind)
        self._refuses_changes = has_model(kind)  # for other results, programs rely on the annotation's conversion

    async def __call__(self, *args: P.args, **named: P.kwargs) -> R:
        key = b"".join(self._keys.of(args, named))
        try:
            found = await self._db.get(self._keys.variant(key), timeout=self._timeout)
            if found is not None:
                return self._codec.decode_value(found)  # type: ignore[no-any-return]
        except (ClientError, msgspec.DecodeError, ValueError):  # away, or written by another version of the function
            pass
        key = self._keys.variant(key, is_missing=True)
        made = await self._function(*args, **named)
        try:
            data = msgspec.msgpack.encode(made, enc_hook=to_builtin)  # dicts keep their order
            result: R = self._codec.decode_value(data)  # so that the first caller gets what the others get
            if self._codec.check_value is not None:
                (self._codec.check_value if self._refuses_changes else warn_if_converted)(made, result)
        except (TypeError, ValueError, msgspec.ValidationError) as error:
            raise TypeError(f"the result of {self._name} cannot be cached: {error}") from error
        try:
            await self._db.put(key, data, ttl=self._ttl, timeout=self._timeout, idempotent=True)
            self._failure = None
        except ClientError as error:
            if type(error) is not self._failure:
                log.warning("the results of %s are not being cached: %s", self._name, error)
            self._failure = type(error)
        return result

    def __get__(self, instance: object, owner: type) -> Cached[P, R]:
        """Errors: TypeError: this is a method, and its object would be an argument."""
        raise TypeError(f"{self._name} is a method, and cannot be cached: let it call a cached function")

    async def forget(self, *args: P.args, **named: P.kwargs) -> None:
        """Compute the result for these arguments again, however the next call spells them. Errors: ClientError."""
        key, state = self._keys.of(args, named)
        keys = {key, self._keys.variant(key + state, is_missing=True), *self._keys.former(args, named)}
        if state:
            async for variant in self._db.scan(prefix=key, keys_only=True):
                keys.add(variant)
        await self._db.delete_many(keys, idempotent=True)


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
    tables = sys.modules.get("flaredb.client.tables.aio_table")  # a program without tables need not load them
    if issubclass(kind, getattr(tables, "Table", ())):
        return "table", value._source, value._declared.layout.definition, repr(value._declared.records.kind)
    return ("database",) if value is db else value._function if kind is Cached else value
