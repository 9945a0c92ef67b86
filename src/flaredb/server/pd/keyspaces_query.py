"""Asks the stores in which keyspaces they have data. Nothing is stored, so no failover or restore makes it wrong."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import NamedTuple

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.rpc.background import Background
from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls
from flaredb.wire.keyspaces import KEYSPACES_IN_USE, KeyspacesInUse
from flaredb.wire.records import load_record

WAIT_SECONDS = 0.5
"""How long a lookup waits for the stores. Later lookups do not wait for a store that still owes its response."""

CALL_SECONDS = 30.0


log = logging.getLogger(__name__)


class Findings(NamedTuple):
    """The latest responses of all stores together."""

    has_raw: bool
    has_txn: bool
    refused_s: Mapping[int, float]
    """By region: when a raw client was last refused for its rounded bounds, by this process's monotonic clock."""


class KeyspacesQuery:
    """Asks all stores in rounds in which keyspaces they have data, and keeps their latest responses.

    Use it on the event loop's thread only, while this member leads.
    """

    def __init__(self, stores: Callable[[], Iterable[StoreMeta]], tls: Tls) -> None:
        self._stores = stores
        self._tls = tls
        self._background = Background(log)
        self._round_lock = asyncio.Lock()
        self._began_s = 0.0
        """Start of the last complete round."""
        self._channels: dict[str, Channel] = {}
        self._calling: set[str] = set()
        self._heard: dict[str, tuple[float, KeyspacesInUse]] = {}

    async def ask(self) -> Findings:
        """What the stores have now. Callers that wait together share one round of calls."""
        asked_s = time.monotonic()
        async with self._round_lock:
            if self._began_s <= asked_s:
                await self._ask_all()
        heard = self._heard.values()
        refusals = ((region, at_s - ms / 1000) for at_s, used in heard for region, ms in used.refused_ms.items())
        return Findings(
            any(used.has_raw for _, used in heard), any(used.has_txn for _, used in heard), dict(sorted(refusals))
        )

    async def stop(self) -> None:
        """End all calls."""
        await self._background.stop()
        await asyncio.gather(*(channel.close() for channel in self._channels.values()))

    def _members(self) -> list[StoreMeta]:
        return [store for store in self._stores() if store.state != StoreState.TOMBSTONE and not store.replaced_by]

    async def _ask_all(self) -> None:
        began_s = time.monotonic()
        addresses = {store.address for store in self._members()}
        for gone in sorted(self._channels.keys() - addresses):
            self._heard.pop(gone, None)
            await self._channels.pop(gone).close()
        idle = sorted(addresses - self._calling)
        calls = [self._background.run("asking a store", self._ask(address)) for address in idle]
        if calls:
            await asyncio.wait(calls, timeout=WAIT_SECONDS)
        self._began_s = began_s

    async def _ask(self, address: str) -> None:
        if address not in self._channels:
            self._channels[address] = open_channel(address, self._tls)
        self._calling.add(address)
        try:
            with suppress(RpcError):  # its last response counts, and other stores have its regions too
                data = await self._channels[address].unary_unary(KEYSPACES_IN_USE)(b"", timeout=CALL_SECONDS)
                self._heard[address] = (time.monotonic(), load_record(data, KeyspacesInUse))
        finally:
            self._calling.discard(address)
