"""Resolves the peer addresses of other stores: from PD, from the stores themselves, and from disk while PD is
unavailable (wire facts 4.9)."""

import asyncio
from collections.abc import Awaitable, Callable

from flaredb.engine.base import CF_META, Engine
from flaredb.model.address import without_port
from flaredb.model.cluster import NodeState, StoreMeta, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.keys import ADDRESSES_END, ADDRESSES_START, address_key, decode_address_key
from flaredb.rpc.pd import PdRefused, PdStoreTombstone, PdUnavailable
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.records import dump_record, load_record

FRESH_MS = 1_000
ASK_TIMEOUT_MS = 1_000


@dataclass(slots=True)
class _Known:
    address: str
    learned_at_s: float


class StoreAddresses:
    """Peer addresses by store id. Asks PD at most once per store in ``fresh_ms``.

    Errors of the constructor: EngineError, StateCorrupted.
    """

    def __init__(
        self,
        get_store: Callable[[StoreId], Awaitable[StoreMeta]],
        fresh_ms: int = FRESH_MS,
        engine: Engine | None = None,
    ) -> None:
        """``engine`` keeps the addresses for the next start; with None they are not kept."""
        self._get_store = get_store
        self._fresh_ms = fresh_ms
        self._engine = engine
        self._known: dict[StoreId, _Known] = {}
        if engine is not None:
            for key, value in engine.scan(CF_META, ADDRESSES_START, ADDRESSES_END):
                self._known[decode_address_key(key)] = _Known(load_record(value, str), float("-inf"))

    def note_own(self, store_id: StoreId, address: str) -> None:
        """Take this store's address. If that is new, the saved ones get port 0 until PD or their stores tell them.

        This may be a copy of a whole cluster, and a store of the original would accept its Raft log.
        """
        own = self._known.get(store_id)
        if own is None or own.address != address:
            for other, known in list(self._known.items()):
                self._learn(other, without_port(known.address), float("-inf"))
            self._learn(store_id, address, float("-inf"))  # last, in case of a crash

    async def resolve(self, store_id: StoreId) -> str:
        """Return host:port for Raft messages to ``store_id``; the last known one if PD tells none.

        Errors: PdStoreTombstone for a removed store; PdRefused for an unknown one; PdUnavailable if PD does not answer
        and nothing is known.
        """
        now_s = asyncio.get_running_loop().time()
        known = self._known.get(store_id)
        if known is not None and now_s - known.learned_at_s < self._fresh_ms / 1000:
            return known.address
        try:
            async with asyncio.timeout(ASK_TIMEOUT_MS / 1000):
                store = await self._get_store(store_id)
        except (PdUnavailable, TimeoutError) as error:
            if known is None:
                raise PdUnavailable(f"the address of store {store_id} is not known: PD does not answer") from error
            return known.address
        except PdRefused, PdStoreTombstone:
            self._forget(store_id)
            raise
        if store.state is StoreState.TOMBSTONE or store.node_state is NodeState.REMOVED:
            self._forget(store_id)
            raise PdStoreTombstone(f"store {store_id} was removed from the cluster")
        address = store.peer_address or store.address
        return self._learn(store_id, known.address if known and address == without_port(address) else address, now_s)

    def heard(self, store_id: StoreId, address: str) -> None:
        """Take an address from the store itself. Ignored for stores that were never resolved."""
        if store_id in self._known:
            self._learn(store_id, address, asyncio.get_running_loop().time())

    def _learn(self, store_id: StoreId, address: str, now_s: float) -> str:
        known = self._known.get(store_id)
        self._known[store_id] = _Known(address, now_s)
        if self._engine is not None and (known is None or known.address != address):
            batch = self._engine.batch()
            batch.put(CF_META, address_key(store_id), dump_record(address))
            self._engine.write(batch)
        return address

    def _forget(self, store_id: StoreId) -> None:
        if self._known.pop(store_id, None) is not None and self._engine is not None:
            batch = self._engine.batch()
            batch.delete(CF_META, address_key(store_id))
            self._engine.write(batch)
