"""Compacts at once what a short run of a server leaves: small table files, and those with mostly deleted rows.

Each run ends with a flush. RocksDB moves a file that overlaps no other down as it is, and never merges it.
"""

import asyncio
from collections.abc import Collection
from dataclasses import replace

from flaredb.engine.base import ALL_CFS
from flaredb.engine.rocks_tables import ALIVE_SHARE_MIN, Table, deleted_ends, in_runs, is_wasteful
from flaredb.model.limits import MIB
from flaredb.server.store.reclaimer import Reclaimer

SMALL_BYTES = MIB
SMALL_FILES_MIN = 4
"""So many small files in a row are merged."""

WASTE_BYTES_MIN = MIB // 4
RUN_BYTES_MAX = 32 * MIB
WHOLE_BYTES_MAX = 128 * MIB
WHOLE_ALIVE_SHARE_MIN = 3 / 4
"""A value that each run replaces has two live versions, and the dead third is to go."""


class TableCleanup(Reclaimer):
    """A reclaimer that is never started: it works when it is called, and without pauses."""

    async def clean_up(self, examined: Collection[str]) -> None:
        """Merge small files, and compact the wasteful ones of the ``examined`` column families. Errors: EngineError."""
        for cf in ALL_CFS:
            if cf in examined:
                with self._reporting_damage():
                    await self._compact_runs(await self._wasteful_runs(self._engine.tables(cf)))
            tables = self._engine.tables(cf)
            small = in_runs([table for table in tables if table.size_bytes < SMALL_BYTES], tables, RUN_BYTES_MAX)
            await self._compact_runs([run for run in small if len(run) >= SMALL_FILES_MIN])

    async def _wasteful_runs(self, tables: list[Table]) -> list[list[Table]]:
        """A dead file looks alive while newer ones fill its range. So the files of a small family are judged as one."""
        size_bytes = sum(table.size_bytes for table in tables)
        suspects = [table for table in tables if size_bytes >= WASTE_BYTES_MIN and deleted_ends(self._engine, table)]
        if not suspects or size_bytes > WHOLE_BYTES_MAX:
            return in_runs([table for table in suspects if await self._is_mostly_dead(table)], tables, RUN_BYTES_MAX)
        await self._compact_if_room(suspects[0].cf, b"", b"")  # only flushes: rows in memory would count as alive
        tables = self._engine.tables(suspects[0].cf)
        if not tables:
            return []
        whole = replace(
            tables[0],
            first_key=min(table.first_key for table in tables),
            last_key=max(table.last_key for table in tables),
            size_bytes=int(sum(table.size_bytes for table in tables) * WHOLE_ALIVE_SHARE_MIN / ALIVE_SHARE_MIN),
            entries=sum(table.entries for table in tables),
        )
        return [[whole]] if await self._is_mostly_dead(whole) else []

    async def _is_mostly_dead(self, table: Table) -> bool:
        counting = is_wasteful(self._engine, table)
        try:
            while True:
                next(counting)
                await asyncio.sleep(0)
        except StopIteration as end:
            return bool(end.value)

    async def _compact_runs(self, runs: list[list[Table]]) -> None:
        """A run is left out if an earlier compaction has taken its files, or the disk has no room."""
        for run in runs:
            if not {table.name for table in run}.isdisjoint(table.name for table in self._engine.tables(run[0].cf)):
                await self._compact_if_room(run[0].cf, run[0].first_key, max(table.last_key for table in run))
