"""The writer of both imports. It always knows a line up to which every pair is written, from which --skip goes on."""

import asyncio
import math
import time
from collections import defaultdict, deque
from collections.abc import Awaitable
from typing import Any

from flaredb.cli.files.flaws import BadLine
from flaredb.cli.files.names import TXN
from flaredb.cli.kv.calls import CliCall
from flaredb.cli.kv.formats import Entry as Entry
from flaredb.cli.kv.formats import format_time
from flaredb.cli.kv.progress import Progress
from flaredb.cli.kv.table_pairs import TablePairs, present_keys
from flaredb.client.tables.pipeline import Spool
from flaredb.status.words import count

BATCHES_AT_ONCE = 8
CALLS_AT_ONCE = 32
"""Raw data needs a call for each time to live in a batch, and with --if-absent one for each key."""

_ByTime = dict[int | None, dict[bytes, bytes]]
"""Pairs by their ttl, or by the time at which they expire."""


class Writing:
    """Writes several batches at once, unless their order matters: if keys may repeat, or belong to tables."""

    def __init__(self, call: CliCall, tables: TablePairs, given: dict[str, Any], is_dry: bool) -> None:
        """``given``: the values of the options."""
        self._call, self._tables, self._is_dry = call, tables, is_dry
        self._if_absent, self._may_repeat = given["if_absent"], given["last_wins"]
        self.line_done: int = given["skip"]
        self.written = self._present = self._expired = 0
        self._running: deque[tuple[list[Entry], asyncio.Task[tuple[int, int]]]] = deque()

    async def write(self, spool: Spool[Entry], verb: str, noun: str) -> None:
        """Errors: BadLine for a row that its table refuses; those of the cluster."""
        try:
            with Progress(verb, noun, spool.rows) as progress:
                for entries in spool:
                    is_ordered = self._may_repeat or any(map(self._tables.takes, entries))
                    while len(self._running) >= (1 if is_ordered else BATCHES_AT_ONCE):
                        await self._finish_oldest()
                    self._running.append((entries, asyncio.create_task(self._write(entries))))
                    progress.tell(self.written, self.written + self._present + self._expired)
                while self._running:
                    await self._finish_oldest()
        finally:
            while self._running and _has_succeeded(self._running[0][1]):
                await self._finish_oldest()
            for _, task in self._running:
                task.cancel()
            await asyncio.gather(*(task for _, task in self._running), return_exceptions=True)

    def summary(self) -> str:
        """What to add to the last message of the import."""
        return f"; {self._present:,} had a value already" * bool(self._present) + self._tables.summary()

    def warnings(self, noun: str) -> list[str]:
        """What to say of the rows so far."""
        expired = f"{count(self._expired, noun)} that expired before {format_time(int(time.time() * 1000))}"
        left_out = f"not imported: {expired}, by this machine's clock; --no-expiry imports all"
        return list(filter(None, (self._tables.warning() * bool(self.written), left_out * bool(self._expired))))

    async def _finish_oldest(self) -> None:
        entries, task = self._running[0]
        try:
            expired, present = await task
        except BadLine as error:  # a table has refused a row, and has taken those before it
            before = [entry.line for entry in entries if entry.line < error.line]
            self.line_done, self.written = max(before, default=self.line_done), self.written + len(before)
            raise
        self._running.popleft()
        self.line_done, self.written = entries[-1].line, self.written + len(entries) - expired - present
        self._expired, self._present = self._expired + expired, self._present + present

    async def _write(self, entries: list[Entry]) -> tuple[int, int]:
        """Returns how many pairs were left out because they have expired, and because their keys have a value."""
        in_txn: _ByTime = defaultdict(dict)
        by_ttl: _ByTime = defaultdict(dict)
        of_tables, others, now_s = [], dict[tuple[str, bytes], Entry](), time.time()
        live = [entry for entry in entries if entry.expires_ms is None or entry.expires_ms / 1000 > now_s]
        for entry in live:
            if self._tables.takes(entry):
                of_tables.append(entry)
            elif not self._if_absent or (entry.kind, entry.key) not in others:
                others[entry.kind, entry.key] = entry
        for (kind, key), entry in others.items():
            ttl_s = None if entry.expires_ms is None else math.ceil(entry.expires_ms / 1000 - now_s)
            (in_txn[entry.expires_ms] if kind == TXN else by_ttl[ttl_s])[key] = entry.value
        present = (len(live) - len(of_tables) - len(others)) * self._if_absent
        if not self._is_dry:
            present += await self._write_raw(by_ttl) + await self._commit(in_txn)
        return len(entries) - len(live), present + await self._tables.write(of_tables)

    async def _write_raw(self, by_ttl: _ByTime) -> int:
        """Returns how many keys were left out."""
        client, options, present = self._call.client, self._call.options, 0
        parts = list(by_ttl.items())
        if self._if_absent:
            parts = [(ttl, {key: value}) for ttl, pairs in parts for key, value in pairs.items()]

        def put(ttl: int | None, pairs: dict[bytes, bytes]) -> Awaitable[bool | None]:
            if self._if_absent:
                return client.put_if_absent(*pairs.popitem(), ttl=ttl, **options)
            return client.put_many(pairs, ttl=ttl, idempotent=True, **options)

        if len(parts) == 1:
            return await put(*parts[0]) is False
        for at in range(0, len(parts), CALLS_AT_ONCE):
            present += (await asyncio.gather(*(put(*part) for part in parts[at : at + CALLS_AT_ONCE]))).count(False)
        return present

    async def _commit(self, by_expiry: _ByTime) -> int:
        """The same in the database. It reads only keys that it writes, so snapshot isolation is enough."""

        async def work(txn: Any) -> int:
            keys = [key for pairs in by_expiry.values() for key in pairs]
            present = await present_keys(txn, keys) if self._if_absent else set()
            if by_expiry.keys() - {None}:
                await txn.get(keys[0])  # as expiry_at needs
            for expires_ms, pairs in by_expiry.items():
                absent = {key: value for key, value in pairs.items() if key not in present}
                await txn.put_many(absent, ttl=txn.join().expiry_at(expires_ms))
            return len(present)

        if not by_expiry:
            return 0
        return int(await self._call.database.run_transaction(work, isolation="snapshot", timeout=self._call.timeout_s))


def _has_succeeded(task: asyncio.Task[Any]) -> bool:
    return task.done() and not task.cancelled() and not task.exception()
