"""Keeps results of a function for all processes."""

from __future__ import annotations

import contextlib
import functools
import logging
import secrets
import sys
import typing
from collections.abc import Awaitable, Callable, Collection
from datetime import timedelta
from typing import Any, ParamSpec, TypeVar

import msgspec

from flaredb import codecs
from flaredb.client.clock import now_s
from flaredb.client.views.aio_view import View
from flaredb.client.views.joining import client_of
from flaredb.errors import ClientError
from flaredb.recipes.aio.calls import DbOrView, Key, locate
from flaredb.recipes.aio.tasks import Db
from flaredb.recipes.arguments import check_at_least, seconds_of
from flaredb.recipes.cache_keys import INDEXED, CacheKeys
from flaredb.values.comparing import warn_if_converted
from flaredb.values.formats import has_model, to_builtin

P = ParamSpec("P")
R = TypeVar("R")

log = logging.getLogger(__name__)

LEASE = b"\xc1"
"""Begins the value of a result that is being computed. It is no MessagePack, so every release sees a miss."""

LEASE_S = 600
SEARCHED_KEYS = 1_000
UPGRADE_S = 3_600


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
        self._lease_s = ttl + LEASE_S
        self._failure: type[ClientError] | None = None
        kind = typing.get_type_hints(function).get("return", object)
        self._codec = codecs.msgpack(kind)
        self._refuses_changes = has_model(kind)  # for other results, programs rely on the annotation's conversion

    async def __call__(self, *args: P.args, **named: P.kwargs) -> R:
        call, closure = b"".join(self._keys.of(args, named)), self._keys.captured()
        asked, found = self._keys.variant(call), None
        with contextlib.suppress(ClientError, msgspec.DecodeError, ValueError):  # away, a lease, or of another type
            if (found := await self._db.get(asked, timeout=self._timeout)) is not None:
                return self._codec.decode_value(found)  # type: ignore[no-any-return]
        key, began_s, lease_s = self._keys.variant(call, is_missing=True), now_s(), self._lease_s
        lease = await self._lease(key, args, named, found if key == asked else None)
        made = await self._function(*args, **named)
        try:
            data = msgspec.msgpack.encode(made, enc_hook=to_builtin)  # dicts keep their order
            result: R = self._codec.decode_value(data)  # so that the first caller gets what the others get
            if self._codec.check_value is not None:
                (self._codec.check_value if self._refuses_changes else warn_if_converted)(made, result)
        except (TypeError, ValueError, msgspec.ValidationError) as error:
            with contextlib.suppress(ClientError):
                rows = self._keys.index_rows(key, args, named, lease_s + self._ttl)
                await self._db.delete_many([key, *rows], timeout=self._timeout, idempotent=True)
            raise TypeError(f"the result of {self._name} cannot be cached: {error}") from error
        self._lease_s = max(self._lease_s, 2 * (now_s() - began_s))
        if not lease or now_s() - began_s > lease_s or self._keys.captured() is not closure:
            return result
        try:
            if (own := self._keys.variant(call, is_missing=True)) != key:  # captured contents have changed meanwhile
                shared, lease = lease, await self._lease(own, args, named, None)
                if not lease or await self._db.get(key, timeout=self._timeout) != shared:
                    return result
            await self._db.compare_and_swap(own, lease, data, ttl=self._ttl, timeout=self._timeout)
            self._failure = None
        except ClientError as error:
            self._report(error)
        return result

    async def _lease(self, key: bytes, args: Any, named: Any, found: bytes | None) -> bytes | None:
        """Write the index rows, and a lease unless one was found. Returns the lease, or None if the cluster is away."""
        ttl = self._lease_s + self._ttl  # the index must outlive the result
        rows = dict.fromkeys(self._keys.index_rows(key, args, named, ttl), b"1")
        if found is None or not found.startswith(LEASE):
            rows[key] = found = LEASE + secrets.token_hex(12).encode()
        try:  # a repeated put could bring back a forgotten lease
            await self._db.put_many(rows, ttl=ttl, timeout=self._timeout, idempotent=False)
        except ClientError as error:
            self._report(error)
            return None
        return found

    def _report(self, error: ClientError) -> None:
        if type(error) is not self._failure:
            log.warning("the results of %s are not being cached: %s", self._name, error)
        self._failure = type(error)

    def __get__(self, instance: object, owner: type) -> Cached[P, R]:
        """Errors: TypeError: this is a method, and its object would be an argument."""
        raise TypeError(f"{self._name} is a method, and cannot be cached: let it call a cached function")

    async def forget(self, *args: P.args, **named: P.kwargs) -> None:
        """Make every closure and process compute this call again, however it is spelled. Errors: ClientError."""
        key, state = self._keys.of(args, named)
        keys, prefixes = self._keys.to_forget(args, named)
        keys |= {key, self._keys.variant(key + state, is_missing=True)}
        timeout_s, began_s = client_of(self._db).options.timeout_ms / 1000, now_s()
        for prefix in prefixes:  # index rows stay, since a concurrent miss may rely on them
            keys.update(row.removeprefix(prefix).split(b" ", 2)[2] for row in await self._scan(prefix=prefix))
        if state:
            keys.update(row for row in await self._scan(prefix=key) if not row.endswith(INDEXED))
        first = await self._page(self._keys.stem) if self._keys.varies() else []
        left_s = max(timeout_s / 10, began_s + timeout_s - now_s())
        await self._db.delete_many(keys | _unindexed(first), timeout=left_s, idempotent=True)
        if len(first) == SEARCHED_KEYS:
            await self._search_on(first)

    async def _search_on(self, rows: list[bytes]) -> None:
        """Delete the other results without an index row, if the first page has had one lately."""
        flag = self._keys.stem + INDEXED
        if not _unindexed(rows) and flag not in rows:
            _warn_of_search(self._name)
            return
        while True:
            if keys := _unindexed(rows):
                await self._db.put(flag, b"1", ttl=UPGRADE_S, idempotent=True)
                await self._db.delete_many(keys, idempotent=True)
            if len(rows) < SEARCHED_KEYS:
                return
            rows = await self._page(rows[-1])

    async def _page(self, start: bytes) -> list[bytes]:
        return await self._scan(start=start, end=self._keys.stem + b"g", limit=SEARCHED_KEYS)

    async def _scan(self, **bounds: Any) -> list[bytes]:
        return [bytes(key) async for key in self._db.scan(keys_only=True, **bounds)]


def _unindexed(page: list[bytes]) -> set[bytes]:
    """Its results that may belong to any call. The last key of a full page is judged with the next page."""
    return set(page[: SEARCHED_KEYS - 1]) - {each for key in page if key.endswith(INDEXED) for each in (key, key[:-1])}


@functools.cache
def _warn_of_search(function: str) -> None:
    log.warning(
        "%s has too many results to search them all: if workers of FlareDB 0.6 or older still run it with other "
        "captured values or defaults, forget can miss their results",
        function,
    )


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
