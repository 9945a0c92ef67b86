"""Generated from client/database/aio_opening.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Literal, TypedDict, Unpack, overload

from flaredb.client.database.isolation import Isolation, is_serializable
from flaredb.client.directory.naming import path_of
from flaredb.model.errors import ConfigError
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb._sync.database.database import Database
    from flaredb._sync.raw.typed import TypedDatabase
    from flaredb.client.core.limits import ClientOptions, Timeout
    from flaredb.codecs import Codec, Name
else:
    [TypedDatabase] = lazy_types("flaredb._sync.raw.typed", "TypedDatabase")
    [ClientOptions, Timeout] = lazy_types("flaredb.client.core.limits", "ClientOptions", "Timeout")
    [Database] = lazy_types("flaredb._sync.database.database", "Database")
    [Codec, Name] = lazy_types("flaredb.codecs", "Codec", "Name")


Location = str | os.PathLike[str] | None


class OpenOptions(TypedDict, total=False):
    """The arguments of ``open`` that do not change the type of its result."""

    isolation: Isolation
    timeout: Timeout
    options: ClientOptions | None
    ca: str | None
    cert: str | None
    key: str | None
    replica_read: bool
    admission: bool


@overload
def open(location: Location = None, *, codec: None = None, **named: Unpack[OpenOptions]) -> Database: ...
@overload
def open(
    location: Location = None, *, codec: Literal["utf-8"], **named: Unpack[OpenOptions]
) -> TypedDatabase[str, str]: ...
@overload
def open(
    location: Location = None, *, codec: Literal["json", "msgpack"], **named: Unpack[OpenOptions]
) -> TypedDatabase[str, Any]: ...
@overload
def open[K, V](
    location: Location = None, *, codec: Codec[K, V], **named: Unpack[OpenOptions]
) -> TypedDatabase[K, V]: ...
def open(
    location: str | os.PathLike[str] | None = None,
    *,
    codec: Name | Codec[Any, Any] | None = None,
    isolation: Isolation = "serializable",
    timeout: Timeout = None,
    options: ClientOptions | None = None,
    ca: str | None = None,
    cert: str | None = None,
    key: str | None = None,
    replica_read: bool = False,
    admission: bool = True,
) -> Database | TypedDatabase[Any, Any]:
    """Open the database at ``location``. Use it in a ``with`` block, or close it.

    ``location``: a directory such as "./shop", which is created if it is missing, or a cluster's URL such as
    "flaredb://pd1,pd2,pd3". The default is the variable FLAREDB_URL, or else 127.0.0.1:2379. The servers of a directory
    run for as long as any process has it open.

    ``isolation``: the isolation level of transactions, "serializable" or "snapshot". ``timeout``: the deadline of each
    call in seconds, by default 5. ``ca``, ``cert``, ``key``: the files for TLS, by default those in FLAREDB_CA,
    FLAREDB_CERT and FLAREDB_KEY. ``options``: all other options. ``codec``: "utf-8", "json", "msgpack" or a
    flaredb.codecs.Codec, for text and objects instead of bytes; the result is then a TypedDatabase.

    ``replica_read``: let followers share the reads of a leader that has a queue, for keys that are read more often than
    one store can serve. The reads stay linearizable.

    ``admission``: False turns overload control off for this client. Its calls then never wait and are never refused,
    like those of TiKV's clients, so the program has to limit its concurrency itself.

    Errors: ConfigError, ValueError; ConnectionError if the servers of a directory cannot be started.
    """
    # The imports are here so that the servers of a directory can be launched before the client is loaded.
    named = OpenOptions(isolation=isolation, timeout=timeout, options=options, ca=ca, cert=cert, key=key)
    named["admission"] = admission
    if codec is not None:
        from flaredb.codecs import codec_of  # most programs store bytes

        known, named["replica_read"] = codec_of(codec), replica_read
        db = open(location, **named)
        from flaredb._sync.raw.typed import TypedDatabase

        return TypedDatabase(db, known)
    if replica_read:
        db = open(location, **named)
        from flaredb.client.core.txn.reads.replica_choice import ReplicaChoice
        from flaredb.client.core.txn.reads.replica_reads import ReplicaReads
        from flaredb.client.runtime.clock import cpu_s, now_s

        ReplicaReads(ReplicaChoice(now_s, cpu_s)).turn_on(db._client._core)
        return db
    path = path_of(location, options)
    if path is None:
        from flaredb._sync.database.database import Database
        from flaredb.client.raw.sync_client import Client
        from flaredb.client.runtime.driver import transaction_code

        transaction_code()  # in the first call, a finalizer that uses the database would wait for this import
        assert not isinstance(location, os.PathLike)
        client = Client(location, timeout=timeout, options=options, ca=ca, cert=cert, key=key)
        client._core.has_admission = bool(admission)
        return Database(client, isolation)
    from flaredb.client.directory.sync_opening import open_directory

    is_serializable(isolation)  # wrong arguments make no directory
    if ca or cert or key:
        raise ConfigError(f"the directory {path} has certificates of its own: leave out ca, cert and key")
    if timeout is not None:
        from dataclasses import replace

        from flaredb.client.core.limits import ClientOptions, check_timeout

        options = options or ClientOptions()
        options = replace(options, timeout_ms=check_timeout(timeout, options))
    db = open_directory(path, isolation, options)
    db._client._core.has_admission = bool(admission)
    return db
