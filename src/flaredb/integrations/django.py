"""Django's cache in a FlareDB cluster or directory, which all processes share and which survives their restart.

CACHES = {
    "default": {
        "BACKEND": "flaredb.integrations.django.FlareDBCache",
        "LOCATION": "flaredb://pd1:2379,pd2:2379,pd3:2379",  # or BASE_DIR / "cache"
    }
}
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

import flaredb
from flaredb import Database, Transaction
from flaredb._sync.interface.calls import SyncWrites
from flaredb._sync.interface.clients import SyncCalls
from flaredb.client.interface import in_seconds, is_spelled_as_path, partial_write, path_of
from flaredb.client.interface.plans import repeatable
from flaredb.errors import ClientError, NotSupportedError
from flaredb.integrations import typed_json
from flaredb.integrations.session_ids import without_ids

PREFIX = "django-cache/"

STRAY_TTL_S = 1
"""How long a counter lives at most that ``incr`` created because the key vanished during the call."""

CLEARED_AT_ONCE = 1_000
"""Keys in one transaction of ``clear``."""

_MISSING = object()

_RELATIVE_PATH = re.compile(r"[^:,;/]+/[^?].*")
"""A single word, unlike in ``flaredb.open``, is a host: settings from before there were directories mean that."""

Db = Database | SyncCalls

_opened: dict[str, Db] = {}
"""Django makes a backend for each thread. They share these, also in a forked child."""


class JsonSerializer:
    """Stores values as JSON, which cannot run code when it is read. The values keep their types."""

    def dumps(self, value: Any) -> bytes:
        """Errors: TypeError for what JSON cannot hold."""
        try:
            return typed_json.dumps(value)
        except TypeError as error:
            advice = (
                "only what JSON can hold is cached; for other values name a serializer in the cache's OPTIONS, such as "
                "django.core.cache.backends.redis.RedisSerializer, which uses pickle: then whoever can write to the "
                "cluster can run code in this process"
            )
            raise TypeError(f"{error}: {advice}") from error

    def loads(self, data: bytes) -> Any:
        return typed_json.loads(data)


class FlareDBCache(BaseCache):
    """A cache backend. LOCATION: a cluster's address, a directory, or a database or client that is open already.

    OPTIONS: ``prefix`` of its keys, by default "django-cache/"; ``serializer``, as Django's Redis backend has it: a
    class with dumps and loads, its path, or an instance; ``database``: False to use a cluster's raw data instead of
    its database.

    Threads share one client. If the cluster does not answer, calls raise flaredb.errors.ClientError.
    """

    def __init__(self, server: str | Iterable[str] | os.PathLike[str] | Db, params: dict[str, Any]) -> None:
        # Django would replace a timedelta with its default of 300 seconds.
        super().__init__(params | {name: in_seconds(params[name]) for name in ("TIMEOUT", "timeout") if name in params})
        options = params.get("OPTIONS", {})
        self._address = server if isinstance(server, Db) else _address_of(server)
        self._is_database = bool(options.get("database", not isinstance(server, SyncCalls)))
        self._prefix: str = options.get("prefix", PREFIX)
        serializer = options.get("serializer", JsonSerializer)
        if isinstance(serializer, str):
            serializer = import_string(serializer)
        self._serializer = serializer() if callable(serializer) else serializer

    @property
    def _db(self) -> Db:
        address = self._address
        db = _client(address) if isinstance(address, str) else address
        return Database(db) if self._is_database and not isinstance(db, Database) else db

    def _key(self, key: str, version: int | None) -> bytes:
        made: str = self.make_and_validate_key(key, version)
        return (self._prefix + made).encode()

    def _encode(self, value: Any) -> bytes:
        data: bytes | int = self._serializer.dumps(value)
        return b"%d" % data if isinstance(data, int) else data  # Django's serializers leave integers alone

    def _ttl(self, timeout: Any) -> float | None:
        """Seconds to live, None for ever."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else float(in_seconds(seconds))

    @without_ids()
    @repeatable()
    def add(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Write a value unless there is one. True if it was written."""
        ttl = self._ttl(timeout)
        if ttl is not None and ttl <= 0:
            return not self.has_key(key, version)
        return self._db.put_if_absent(self._key(key, version), self._encode(value), ttl=ttl)

    @without_ids()
    def get(self, key: str, default: Any = None, version: int | None = None) -> Any:
        """The value, ``default`` if there is none."""
        return self._decode(self._db.get(self._key(key, version)), default)

    def _decode(self, data: bytes | None, default: Any) -> Any:
        with suppress(typed_json.UnknownType):
            return default if data is None else self._serializer.loads(data)
        return default

    def get_or_set(self, key: str, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> Any:
        """The value; ``default`` or its result is written if there is none, or one that this process cannot rebuild."""
        found = self._get_or_discard(key, version)
        return super().get_or_set(key, default, timeout, version) if found is _MISSING else found

    @without_ids()
    @repeatable()
    def _get_or_discard(self, key: str, version: int | None) -> Any:
        """The value or _MISSING. One that cannot be rebuilt is deleted, because ``add`` would never replace it."""
        made = self._key(key, version)
        data = self._db.get(made)
        found = self._decode(data, _MISSING)
        if found is _MISSING and data is not None:
            self._discard(made, data)
        return found

    def _discard(self, key: bytes, data: bytes) -> None:
        """Delete a value unless it was replaced. On TiKV a newer one may go with it, which a cache can afford."""
        try:
            self._db.compare_and_swap(key, data, None)
        except NotSupportedError:
            self._db.delete(key)

    def set(self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        """Write a value."""
        self.set_many({key: value}, timeout, version)

    @without_ids()
    @repeatable()
    def touch(self, key: str, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Let a value live ``timeout`` seconds from now. False if there is none."""
        ttl = self._ttl(timeout)
        made = self._key(key, version)
        if ttl is None:
            return self._db.persist(made)
        return self._db.expire(made, ttl) if ttl > 0 else self.delete(key, version)

    @without_ids()
    @repeatable()
    def delete(self, key: str, version: int | None = None) -> bool:
        """Remove a value. False if there was none."""
        made = self._key(key, version)
        try:
            return self._db.get_and_delete(made) is not None
        except NotSupportedError:  # TiKV
            had_value = self._db.get(made) is not None
            self._db.delete(made)
            return had_value

    @without_ids()
    def get_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """The values of those keys that have one."""
        made = {self._key(key, version): key for key in keys}
        found = {}
        for key, data in self._db.get_dict(made).items():
            with suppress(typed_json.UnknownType):
                found[made[key]] = self._serializer.loads(data)
        return found

    @without_ids()
    @repeatable()
    def set_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """Write many values. Returns [], Django's list of keys that failed: failures raise an error."""
        ttl = self._ttl(timeout)
        pairs = {self._key(key, version): self._encode(value) for key, value in data.items()}
        if ttl is not None and ttl <= 0:
            self._db.delete_many(pairs, idempotent=True)
        else:
            self._db.put_many(pairs, ttl=ttl, idempotent=True)
        return []

    @without_ids()
    @repeatable()
    def delete_many(self, keys: Iterable[str], version: int | None = None) -> None:
        """Remove many values."""
        self._db.delete_many([self._key(key, version) for key in keys], idempotent=True)

    @without_ids()
    def has_key(self, key: str, version: int | None = None) -> bool:
        """True if the key has a value."""
        data = self._db.get(self._key(key, version))
        if isinstance(self._serializer, JsonSerializer):
            return self._decode(data, _MISSING) is not _MISSING
        return data is not None

    @without_ids()
    @repeatable()
    def incr(self, key: str, delta: int = 1, version: int | None = None) -> int:
        """Add to an integer, in one step for all processes. Errors: ValueError if the key has no value."""
        db, made = self._db, self._key(key, version)

        def add(txn: Transaction) -> int | None:
            return None if _read_counter(txn, made) is None else txn.increment(made, delta)

        number = db.run_transaction(add) if isinstance(db, Database) else self._add_to_raw(made, delta)
        if number is None:
            raise ValueError(f"Key {key!r} not found")
        return number

    def _add_to_raw(self, key: bytes, delta: int) -> int | None:
        """The sum; None if the key has no value."""
        before = _read_counter(self._db, key)
        if before is None:
            return None
        number = self._db.increment(key, delta, ttl=STRAY_TTL_S, idempotent=False)
        try:
            began_anew = number == delta and before != b"0" and (self._db.ttl(key) or 0) <= STRAY_TTL_S
            if not began_anew:
                return number
            self._discard(key, b"%d" % number)
        except ClientError as error:
            raise partial_write(error, f"{delta} was added, but the key may have had no value") from error
        return None

    @without_ids()
    @repeatable()
    def clear(self) -> None:
        """Remove all values of this cache: the keys with its prefix."""
        db, prefix = self._db, self._prefix.encode()
        if not (isinstance(db, Database) and prefix):  # delete_range refuses an empty prefix
            db.delete_range(prefix=prefix)
            return
        # One transaction would have a limit of size, and conflict with every write to the cache.
        keys = db.scan(prefix=prefix, keys_only=True)
        while some := list(islice(keys, CLEARED_AT_ONCE)):
            db.delete_many(some)

    # BaseCache makes these of single gets and sets: its aincr is not atomic, and renews the timeout.

    async def aincr(self, key: str, delta: int = 1, version: int | None = None) -> int:
        """See incr."""
        return await sync_to_async(self.incr)(key, delta, version)

    async def aget_or_set(
        self, key: str, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> Any:
        """See get_or_set."""
        found = await sync_to_async(self._get_or_discard)(key, version)
        return await super().aget_or_set(key, default, timeout, version) if found is _MISSING else found

    async def aget_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """See get_many."""
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """See set_many."""
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[str], version: int | None = None) -> None:
        """See delete_many."""
        await sync_to_async(self.delete_many)(keys, version)


def _read_counter(db: SyncWrites, key: bytes) -> bytes | None:
    """A key's value. A subclass of int, such as an enum, is first stored as plain digits, to which one can add."""
    data = db.get(key)
    if data is None or (digits := data.rstrip()) == data or not digits.removeprefix(b"-").isdigit():
        return data
    ttl = db.ttl(key) or STRAY_TTL_S
    db.compare_and_swap(key, data, digits, ttl=None if ttl == math.inf else ttl)
    return digits


def _address_of(location: Any) -> str:
    """A LOCATION as one address, or as text that can only be a path. Errors: ImproperlyConfigured, ConfigError."""
    if isinstance(location, os.PathLike):
        location = os.path.join(".", os.path.expanduser(path_of(location) or ""))
    if isinstance(location, str):
        if is_spelled_as_path(location):
            return location
        return f"./{location}" if _RELATIVE_PATH.fullmatch(location) else location.replace(";", ",")
    if location is not None and (hasattr(location, "get_many") or not isinstance(location, Iterable)):
        raise ImproperlyConfigured(
            "a cache's LOCATION is an address, a path, or the result of flaredb.open or flaredb.connect without a "
            f"codec and not for asyncio; {location!r} is none of these"
        )
    return ",".join(location or ())


def _client(address: str) -> Db:
    """This process's database of a directory, or its client of a cluster. An empty address is FLAREDB_URL's."""
    if address not in _opened:
        is_path = is_spelled_as_path(address) if address else path_of(None) is not None
        made = flaredb.open(address or None) if is_path else flaredb.connect(address or None)
        if _opened.setdefault(address, made) is not made:  # another thread was quicker
            made.close()
    return _opened[address]
