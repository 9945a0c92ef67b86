"""Answers the data browser's requests as an ordinary client. It only reads, and keeps nothing between requests."""

import asyncio
import math
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Annotated, Any, Literal

import msgspec

from flaredb.client.calls.aio_data import AsyncReads
from flaredb.client.core.errors import NotSupportedError, RequestRefusedError
from flaredb.client.database.aio_database import Database
from flaredb.client.raw.aio_client import Client
from flaredb.client.tables.aio_names import table_names
from flaredb.client.tables.stored import Layout
from flaredb.client.tables.untyped import place_of
from flaredb.model.errors import DENIED, FlareDBError, replace_timeout_advice
from flaredb.model.keys import parse_key
from flaredb.model.notation import readable_key, shown_key
from flaredb.server.pd.console.browse.prefixes import common_prefix, name_of, next_level, range_of
from flaredb.server.pd.console.browse.table_page import TablePage
from flaredb.server.pd.console.browse.values import cell, part_of, preview
from flaredb.tuples import unpack_leading

ANSWER_S = 10.0
READS_AT_ONCE = 3
PAGE_KEYS = 50
PAGE_VALUE_BYTES = 4 * 1024 * 1024
"""Once a page has fetched this much, its other keys are listed without values."""

VALUES_AT_ONCE = 4
"""Nothing tells a value's size before it is fetched, so this bounds the memory that a page takes."""

PAGE_PREFIXES = 50
PREFIXES_S = 3.0
TABLES_MAX = 100
RAW_COUNT_MAX = 1_000
LABEL_CHARACTERS = 200


class Request(msgspec.Struct, forbid_unknown_fields=True):
    """What the page asks. Keys and prefixes are in the notation of the command line."""

    show: Literal["keys", "value", "prefixes", "count", "tables"]
    raw: bool = False
    prefix: str = ""
    after: str | None = None
    """The key or prefix with which the previous page ended."""

    backward: bool = False
    """The page of keys before ``after``; without that, the last page."""

    index: str = ""
    values: list[str] = []
    """For a prefix of a table's rows: the first fields of its key, or of ``index``, in the rows to find."""

    key: str = ""
    form: Literal["", "text", "json", "hex"] = ""
    part: Annotated[int, msgspec.Meta(ge=0)] = 0


class Reader:
    """Reads with the rights of ``client``."""

    def __init__(self, client: Client) -> None:
        self._raw = client
        self._database = Database(client)
        self._read_slots = asyncio.Semaphore(READS_AT_ONCE)

    async def answer(self, body: bytes) -> tuple[int, bytes]:
        """The HTTP status for a Request in JSON, with the result in JSON or a sentence."""
        shows = {"keys": self._keys, "value": self._value, "prefixes": self._prefixes, "count": self._count}
        shows["tables"] = self._tables
        try:
            request = msgspec.json.decode(body, type=Request)
            async with asyncio.timeout(ANSWER_S), self._read_slots:
                return 200, msgspec.json.encode(await shows[request.show](request))
        except (ValueError, msgspec.DecodeError) as error:
            status, sentence = 400, str(error)
        except RequestRefusedError as error:
            advice = "Type a prefix that your certificate may read. " if DENIED in str(error) else ""
            status, sentence = 403, f"{advice}The request was refused: {error}"
        except FlareDBError as error:
            status, sentence = 503, replace_timeout_advice(str(error))
        except TimeoutError:
            status, sentence = 503, f"this takes more than {ANSWER_S:g} seconds: try a longer prefix, or use flaredb kv"
        return status, sentence[:1000].encode(errors="backslashreplace")

    def _data(self, raw: bool) -> AsyncReads:
        return self._raw if raw else self._database

    async def _scan(self, raw: bool, start: bytes, end: bytes, limit: int, reverse: bool = False) -> list[bytes]:
        return [key async for key in self._data(raw).scan(start, end, limit=limit, reverse=reverse, keys_only=True)]

    async def _keys(self, request: Request) -> dict[str, Any]:
        start, end = range_of(request.prefix)
        table = None if request.raw else await TablePage.of(self._database, start)
        if table is not None and (request.index or request.values):
            try:
                start, end = table.range_of(request.index, request.values)
            except ValueError as error:
                return {"rows": [], "earlier": False, "later": False, "table": table.shown([]), "problem": str(error)}
        after = None if request.after is None else parse_key(request.after)
        scan = self._data(request.raw).scan(
            start, end, start_after=after, reverse=request.backward, keys_only=True, limit=PAGE_KEYS + 1
        )
        found = [key async for key in scan]
        keys = sorted(found[:PAGE_KEYS])
        places = {key: key for key in keys}
        is_indexed = table is not None and bool(request.index)
        if table is not None and is_indexed:
            entries = {entry: key async for entry, key, _ in self._values(False, keys, VALUES_AT_ONCE)}
            places = {entry: table.layout.rows + entries[entry] for entry in keys if entry in entries}
        rows: dict[bytes, dict[str, Any]] = {key: {"label": _label(key), "name": _name(key)} for key in places.values()}
        async for key, value, ttl_s in self._values(request.raw, list(rows), 1 if is_indexed else VALUES_AT_ONCE):
            if key in rows:
                rows[key] |= {"value": _preview(key, value), "size": len(value), "ttl_s": ttl_s}
                if table is not None:
                    table.add(key, value)
        behind, ahead = after is not None, len(found) > PAGE_KEYS
        earlier, later = (ahead, behind) if request.backward else (behind, ahead)
        elsewhere = False
        if not keys and not behind and table is None:
            with suppress(RequestRefusedError):
                elsewhere = bool(await self._scan(not request.raw, start, end, 1))
        listed = [rows[key] | ({"entry": _name(place)} if is_indexed else {}) for place, key in places.items()]
        page = {"rows": listed, "earlier": earlier, "later": later, "other_kind_has_keys": elsewhere}
        return page if table is None else page | {"table": table.shown(list(places.values()))}

    async def _tables(self, request: Request) -> dict[str, Any]:
        """The tables of the view whose prefix this is, or to which the table of this prefix belongs."""
        view = parse_key(request.prefix)
        if (layout := place_of(view)[0]) is not None:
            view = layout.prefix
        async with asyncio.timeout(PREFIXES_S):
            names = await table_names(self._database, view, None)
        prefixes = {name: Layout(view, name).rows for name in names[:TABLES_MAX]}
        rows = [{"label": cell(name), "name": shown_key(prefix)} for name, prefix in prefixes.items()]
        return {"rows": rows, "later": len(names) > TABLES_MAX}

    async def _values(
        self, raw: bool, keys: list[bytes], at_once: int
    ) -> AsyncIterator[tuple[bytes, bytes, float | None]]:
        """Rows with their seconds to live, up to PAGE_VALUE_BYTES. Keys that are read at once must be neighbours."""
        at, fetched, largest = 0, 0, PAGE_VALUE_BYTES
        while at < len(keys) and fetched < PAGE_VALUE_BYTES:
            batch = keys[at : at + (at_once if largest * at_once < PAGE_VALUE_BYTES else 1)]
            rows = await self._rows(raw, batch)
            sizes = [len(value) for _, value, _ in rows]
            at, fetched, largest = at + len(batch), fetched + sum(sizes), max(sizes, default=0)
            for row in rows:
                yield row

    async def _rows(self, raw: bool, keys: list[bytes]) -> list[tuple[bytes, bytes, float | None]]:
        if raw:
            pairs = await self._raw.get_dict(keys)
            return [(key, value, await self._raw_ttl(key)) for key, value in pairs.items()]
        async with self._database.snapshot() as snapshot:
            scan = snapshot.scan_with_expiry(keys[0], keys[-1] + b"\x00", limit=len(keys))
            return [(key, value, None if at_s is None else at_s - time.time()) async for key, value, at_s in scan]

    async def _raw_ttl(self, key: bytes) -> float | None:
        try:
            left_s = await self._raw.ttl(key)
        except NotSupportedError:
            return None
        return None if left_s == math.inf else left_s or 0.0

    async def _value(self, request: Request) -> dict[str, Any]:
        key = parse_key(request.key)
        for _, value, ttl_s in await self._rows(request.raw, [key]):
            part = part_of(value, request.form, request.part)
            return {"key": readable_key(key, alone=True), "size": len(value), "ttl_s": ttl_s, **part}
        return {"key": readable_key(key, alone=True)}

    async def _prefixes(self, request: Request) -> dict[str, Any]:
        """The size of a prefix and of those one level below it. It skips from one to the next, whatever they hold."""
        raw, (parent, end) = request.raw, range_of(request.prefix)
        total = await self._size(raw, parent, end) if request.after is None else None
        before, start = b"", parent + b"\x00"
        if request.after is not None:
            before, behind = range_of(request.after)
            start = max(start, behind)
        rows: list[dict[str, Any]] = []
        until_s = time.monotonic() + PREFIXES_S
        while first := await self._scan(raw, start, end, 1):
            if len(rows) == PAGE_PREFIXES or (rows and time.monotonic() > until_s):
                return {"total": total, "rows": rows, "later": True}
            (key,) = first
            before, is_whole = next_level(key, parent, before)
            if not is_whole:
                for last in await self._scan(raw, *range_of(name_of(before, key)), 1, reverse=True):
                    before = max(before, common_prefix(key, last), key=len)
            name = name_of(before, key)
            low, start = range_of(name)
            rows.append({"label": _label(before), "name": name, **await self._size(raw, low, start)})
            if not start:
                break
        return {"total": total, "rows": rows, "later": False}

    async def _size(self, raw: bool, start: bytes, end: bytes) -> dict[str, Any]:
        if not raw:
            with suppress(NotSupportedError):
                size = await self._database.estimate_size(start, end)
                return {"keys": size.rows, "size": size.size_bytes}
        keys = len(await self._scan(raw, start, end, RAW_COUNT_MAX + 1))
        return {"keys": min(keys, RAW_COUNT_MAX), "has_more": keys > RAW_COUNT_MAX}

    async def _count(self, request: Request) -> dict[str, Any]:
        return {"keys": await self._data(request.raw).count(*range_of(request.prefix), timeout=2 * ANSWER_S)}


def _preview(key: bytes, value: bytes) -> str:
    """The value of an index's entry is the key of a row."""
    layout, part = place_of(key)
    is_entry = part == "index" and len(value) <= LABEL_CHARACTERS and not unpack_leading(value)[1]
    return _label(layout.rows + value) if layout is not None and is_entry else preview(value)


def _name(key: bytes) -> str:
    """The text by which the page asks for a key."""
    name = shown_key(key)
    return name if len(name) <= LABEL_CHARACTERS else f"hex:{key.hex()}"


def _label(key: bytes) -> str:
    """Without its middle if it is long, because neighbouring keys differ at their ends."""
    label, kept = readable_key(key, alone=True), LABEL_CHARACTERS // 4
    return label if len(label) <= LABEL_CHARACTERS else f"{label[:kept]}…{label[-kept:]}"
