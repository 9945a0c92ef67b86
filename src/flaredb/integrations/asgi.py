"""Sessions for Starlette, FastAPI and other ASGI frameworks whose requests have ``request.session``."""

from __future__ import annotations

import asyncio
import math
import os
import secrets
import threading
from collections.abc import Awaitable, Callable, MutableMapping
from datetime import timedelta
from typing import Any, Literal, cast

import flaredb
from flaredb._sync.interface.calls import SyncWrites
from flaredb.client.interface import in_seconds, path_of
from flaredb.client.interface.aio_calls import AsyncWrites
from flaredb.client.views import aio_view
from flaredb.integrations import typed_json
from flaredb.integrations.session_ids import without_ids
from flaredb.values.nesting import is_deep_json

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Message, Receive, Send], Awaitable[None]]

REPLACED_TTL_S = 60
"""How long a session that was changed can still be read under its old name, by requests that are under way."""

MAX_AGE_S = 14 * 24 * 60 * 60
"""The default life of a session, and how long the cluster keeps one whose cookie ends with the browser."""

TOKEN_LENGTH_MAX = 64

ID_LENGTH = 22
"""Names of one session begin with the same characters, its id. A name is valid only while the key of the id exists."""


def _watched(method: Callable[..., Any], writes: bool = False) -> Any:
    """A method of dict that notes its use in the session."""

    def call(session: Session, /, *arguments: Any, **named: Any) -> Any:
        session.accessed = True
        session.modified |= writes
        return method(session, *arguments, **named)

    return call


class Session(dict[str, Any]):
    """What an application sees as ``request.session``.

    It notices reads itself, because only newer versions of Starlette call ``mark_accessed``.
    """

    was_cleared = False
    accessed = False
    modified = False
    """Something was assigned, if only the same value: that renews the session. Other changes show in its data."""

    __contains__ = _watched(dict.__contains__)
    __eq__ = _watched(dict.__eq__)
    __getitem__ = _watched(dict.__getitem__)
    __iter__ = _watched(dict.__iter__)
    __len__ = _watched(dict.__len__)
    __repr__ = _watched(dict.__repr__)
    copy = _watched(dict.copy)
    get = _watched(dict.get)
    items = _watched(dict.items)
    keys = _watched(dict.keys)
    pop = _watched(dict.pop)
    setdefault = _watched(dict.setdefault)
    values = _watched(dict.values)
    __ior__ = _watched(dict.__ior__, writes=True)
    __setitem__ = _watched(dict.__setitem__, writes=True)
    update = _watched(dict.update, writes=True)

    def mark_accessed(self) -> None:
        """The response depends on the session."""
        self.accessed = True

    def mark_modified(self) -> None:
        """Store and renew the session, even if it is unchanged."""
        self.accessed = self.modified = True

    def clear(self) -> None:
        """Remove everything, and end the session under all its ids. What is added later begins a new one."""
        super().clear()
        self.accessed = self.was_cleared = True


class _InThreads:
    """A blocking client with awaitable calls. Unlike an asyncio client, it is not bound to one event loop."""

    def __init__(self, db: Callable[[], object]) -> None:
        self._db = db

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        return lambda *arguments, **named: asyncio.to_thread(lambda: getattr(self._db(), name)(*arguments, **named))


class _OwnDatabase:
    """The database at a location, which the middleware opens and closes."""

    def __init__(self, location: str | os.PathLike[str]) -> None:
        """Errors: ConfigError for a location that is neither a path nor an address."""
        path_of(location)
        self._location = location
        self._db: flaredb.Database | None = None
        self._lock = threading.Lock()

    def open(self) -> flaredb.Database:
        """The database; the first call waits for the servers of a directory. Errors: those of flaredb.open."""
        with self._lock:
            if self._db is None:
                self._db = flaredb.open(self._location)
            return self._db

    def close(self) -> None:
        """Close it until it is needed again."""
        with self._lock:
            db, self._db = self._db, None
        if db is not None:
            db.close()


def _awaitable(db: Any) -> AsyncWrites:
    """A database, client or view of bytes with calls for asyncio. Errors: TypeError for anything else."""
    is_view = isinstance(db, flaredb.View | aio_view.View)
    if is_view and not db._coding.reads_everything:
        raise TypeError("sessions are stored as bytes, but this db has a codec: pass its .raw")
    if not hasattr(db, "get_many"):
        raise TypeError(f"db must be a database, a client, a directory or a URL, not {type(db).__name__}")
    return cast(AsyncWrites, _InThreads(lambda: db) if isinstance(db, SyncWrites | flaredb.View) else db)


class SessionMiddleware:
    """Keeps ``request.session`` in a database or in raw data; the cookie holds only a random session id.

        app.add_middleware(SessionMiddleware, db="./sessions")

    ``db`` is a database or client, for asyncio or not, which the caller must close. Or it is a location as for
    ``flaredb.open``: that database is opened when the application starts, or else by the first request that needs it,
    and closed when the application ends.

    The other options are those of Starlette's SessionMiddleware. That middleware keeps sessions in the cookie, where
    nothing can be kept secret or ended early. Here ``request.session.clear()`` ends a session at once, in every browser
    that has it. As there, a session holds what JSON can, lasts ``max_age`` seconds from its last change, and of two
    requests that change it at the same time the last one counts. Each change gives it a new id, so that an id which an
    attacker has planted in a browser before the login is worthless afterwards.

    A request fails with the client's error if the cluster does not answer. WebSockets can read their session.
    """

    def __init__(
        self,
        app: App,
        db: AsyncWrites | SyncWrites | str | os.PathLike[str],
        *,
        prefix: bytes | str = b"session/",
        session_cookie: str = "session",
        max_age: float | timedelta | None = MAX_AGE_S,
        path: str = "/",
        same_site: Literal["lax", "strict", "none"] = "lax",
        https_only: bool = False,
        domain: str | None = None,
        partitioned: bool = False,
    ) -> None:
        self._app = app
        self._own = _OwnDatabase(db) if isinstance(db, str | os.PathLike) else None
        self._db = _awaitable(db) if self._own is None else cast(AsyncWrites, _InThreads(self._own.open))
        self._prefix = prefix.encode() if isinstance(prefix, str) else prefix
        self._cookie = session_cookie
        self._max_age = MAX_AGE_S if max_age is None else max(in_seconds(max_age), 1)
        self._lifetime = "" if max_age is None else f"Max-Age={math.ceil(in_seconds(max_age))}; "
        self._attributes = f"Path={path}; HttpOnly; SameSite={same_site.capitalize()}"
        if https_only:
            self._attributes += "; Secure"
        if domain is not None:
            self._attributes += f"; Domain={domain}"
        if partitioned:
            self._attributes += "; Partitioned"

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Serve one request, WebSocket or lifespan."""
        if scope["type"] == "lifespan" and self._own is not None:
            await self._live(self._own, scope, receive, send)
            return
        if scope["type"] not in ("http", "websocket"):
            await self._app(scope, receive, send)
            return
        token = self._token_of(scope)
        stored = await self._read(token) if token else None
        session = Session(stored or {})
        before = typed_json.dumps(stored or {}, is_stored=True)
        was_deep = is_deep_json(before)  # a stored session stays usable
        scope["session"] = session

        async def send_with_cookie(message: Message) -> None:
            if message["type"] == "http.response.start":
                was_accessed = session.accessed
                after = typed_json.dumps(dict(scope["session"] or {}), is_stored=was_deep)
                headers = [*message.get("headers", ())]
                if was_accessed or after != before:
                    _vary_by_cookie(headers)
                is_over = stored is not None and (session.was_cleared or not scope["session"])
                if is_over or after != before or (stored and session.modified):
                    with without_ids():
                        if is_over:
                            await self._db.delete_many([self._id_key(token), self._key(token)], idempotent=True)
                        cookie = await self._store("" if is_over or not stored else token, after)
                    headers += [(b"set-cookie", cookie.encode())] if cookie else []
                message["headers"] = headers
            await send(message)

        await self._app(scope, receive, send_with_cookie)

    async def _live(self, own: _OwnDatabase, scope: Message, receive: Receive, send: Send) -> None:
        """Have the database open around the application's lifespan. The start fails if it cannot be opened."""
        startup = [await receive()]
        try:
            await asyncio.to_thread(own.open)
        except Exception as error:
            await send({"type": "lifespan.startup.failed", "message": f"{type(error).__name__}: {error}"})
            raise

        async def receive_again() -> Message:
            return startup.pop() if startup else await receive()

        async def close_and_send(message: Message) -> None:
            if message["type"] != "lifespan.startup.complete":  # after any other one, the process may end
                await asyncio.to_thread(own.close)
            await send(message)

        await self._app(scope, receive_again, close_and_send)

    async def _read(self, token: str) -> dict[str, Any] | None:
        """The session with this name, None if it has ended."""
        with without_ids():
            id_value, data = await self._db.get_many([self._id_key(token), self._key(token)])
        try:
            return None if id_value is None or data is None else typed_json.loads(data)
        except typed_json.UnknownType:
            return None

    async def _store(self, old: str, data: bytes) -> str | None:
        """Keep a changed session, and return the cookie that names it. None: another request has ended the session."""
        if data == b"{}":
            return f"{self._cookie}=; Max-Age=0; {self._attributes}"
        session_id = old[:ID_LENGTH] or secrets.token_urlsafe(16)
        if not old:
            await self._db.put(self._id_key(session_id), b"1", ttl=self._max_age, idempotent=True)
        elif not await self._db.expire(self._id_key(session_id), self._max_age):
            return None
        token = session_id + secrets.token_urlsafe(24)
        await self._db.put(self._key(token), data, ttl=self._max_age, idempotent=True)
        if old:
            await self._db.expire(self._key(old), REPLACED_TTL_S)
        return f"{self._cookie}={token}; {self._lifetime}{self._attributes}"

    def _token_of(self, scope: Message) -> str:
        """The session's name as the browser gives it, "" if there is none."""
        # http.cookies gives up on a whole header for one cookie with a space or JSON in it; browsers send those.
        header = b";".join(value for name, value in scope["headers"] if name == b"cookie").decode("latin-1")
        for cookie in reversed(header.split(";")):
            name, _, value = cookie.partition("=")
            token = value.strip().strip('"')
            if name.strip() == self._cookie and token.isascii() and ID_LENGTH < len(token) <= TOKEN_LENGTH_MAX:
                return token
        return ""

    def _key(self, token: str) -> bytes:
        return self._prefix + token.encode()

    def _id_key(self, token: str) -> bytes:
        return self._prefix + b"id/" + token[:ID_LENGTH].encode()


def _vary_by_cookie(headers: list[tuple[bytes, bytes]]) -> None:
    """Add Cookie to the header Vary. Middleware further out keeps only the first of several such headers."""
    for at, (name, value) in enumerate(headers):
        if name.lower() == b"vary":
            headers[at] = (name, value + b", Cookie")
            return
    headers.append((b"vary", b"Cookie"))
