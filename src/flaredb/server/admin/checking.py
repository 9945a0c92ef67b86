"""The calls of ``flaredb ctl check``, which take long. They end when their caller goes away."""

import asyncio
import logging
import re
import time
from collections.abc import Awaitable, Callable

from flaredb.engine.base import ALL_CFS, EngineError
from flaredb.engine.rocks import RocksEngine
from flaredb.model.errors import FlareDBError
from flaredb.rpc.background import Background
from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import UnaryHandler
from flaredb.server.grpc.stream import Stream
from flaredb.wire.admin import CHECK_PATH, NO_COMMAND, CheckedFiles, CheckFiles, decode_check, encode

NAMES_FILE = re.compile(r"\d\.(sst|log)|MANIFEST-|(CURRENT|SYNCED|VERSION|OPTIONS-\d+|IDENTITY|: it) cannot be read: ")
"""Matches damage that reading one file again confirms or refutes."""

log = logging.getLogger(__name__)


class CheckService:
    """Of a store or of a member of PD. Use it on the event loop's thread only."""

    def __init__(
        self,
        engine: RocksEngine,
        on_damage: Callable[[str], object],
        compare: Callable[[int], Awaitable[str]] | None = None,
        known_damage: Callable[[], list[str]] = list,
        on_sound: Callable[[list[str]], Awaitable[None]] | None = None,
    ) -> None:
        """After a check that finds nothing, ``on_sound`` gets the damage that was known before it."""
        self._known_damage = known_damage
        self._on_sound = on_sound
        self._engine = engine
        self._on_damage = on_damage
        self._compare = compare
        self._background = Background(log)

    def routes(self) -> dict[str, Route]:
        """The routes by path."""
        return {CHECK_PATH: Route("unary", self._call, needed=Right.OPERATOR)}

    async def confirm_damage(self) -> bool:
        """Read the files of the known damage again. True if any is damaged. Errors: EngineError, OSError."""
        return bool((await self._check_files(ends_at_damage=True)).damage)

    async def stop(self) -> None:
        """End all calls."""
        await self._background.stop()

    def _call(self, data: bytes, stream: Stream) -> None:
        stream.handler = UnaryHandler(self._background.run("a check", self._answer(data, stream)))

    async def _answer(self, data: bytes, stream: Stream) -> None:
        try:
            command = decode_check(data)
            if isinstance(command, CheckFiles):
                stream.answer(encode(await self._check_files()))
            elif self._compare is not None:
                stream.answer(encode(await self._compare(command.region_id)))
            else:
                stream.fail(Status.INVALID_ARGUMENT, NO_COMMAND)
        except (FlareDBError, EngineError, OSError, ValueError) as error:
            stream.fail(Status.FAILED_PRECONDITION, str(error))

    async def _check_files(self, ends_at_damage: bool = False) -> CheckedFiles:
        """A file that a compaction replaces meanwhile needs no check: the compaction has read it."""
        from flaredb.engine.rocks_verify import damage_of_logs, damage_of_table

        engine, known = self._engine, self._known_damage()
        tables = [table for cf in ALL_CFS for table in engine.tables(cf)]
        found = await asyncio.to_thread(lambda: list(damage_of_logs(engine.path)))
        if ends_at_damage and all(map(NAMES_FILE.search, known)):
            tables = [table for table in tables if any(table.name.lstrip("/") in reason for reason in known)]
        for table in tables:
            if found and ends_at_damage:
                break
            began_s = time.monotonic()
            damage = await asyncio.to_thread(damage_of_table, engine.path, table)
            if damage and any(table.name == live.name for live in engine.tables(table.cf)):
                found.append(damage)
            await asyncio.sleep(time.monotonic() - began_s)  # requests get at least half of the time
        for damage in found:
            self._on_damage(f"{engine.path}: stored data is damaged: {damage}")
        if not found and self._on_sound is not None:
            await self._on_sound(known)
        return CheckedFiles(len(tables), sum(table.size_bytes for table in tables), found)
