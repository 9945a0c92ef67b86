"""Keeps a store that was removed from the cluster from deleting its replicas (docs/design/disks.md#damage).

An unsafe recovery may have given it up while it was only cut off. Its replicas then look like any that have missed
their removal (store/replicas/removal.py), but can have the last copy of acknowledged writes.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.pd_errors import PdError, PdStoreTombstone
from flaredb.store.messages import Input, Note, RegionChecked
from flaredb.store.pd_link.ports import Driver

KEPT = "a removed store keeps its replicas"
_ADVICE = "stop it; if rows are missing after an unsafe recovery, save them with flaredb disk export"


class RemovalGuard:
    """Passes on PD's responses. One that can confirm a removal passes only if the store is still in the cluster."""

    def __init__(
        self,
        get_store: Callable[[StoreId], Awaitable[StoreMeta]],
        driver: Driver,
        store_id: StoreId,
        submit: Callable[[Input], None],
    ) -> None:
        self._get_store = get_store
        self._driver = driver
        self._store_id = store_id
        self._submit = submit
        self._is_logged = False

    def submit(self, response: Input) -> None:
        """Take a response of PD."""
        if isinstance(response, RegionChecked) and not (response.region and response.region.peer_on(self._store_id)):
            self._driver.run("confirming a removal", self._confirm(response))
        else:
            self._submit(response)

    async def _confirm(self, response: RegionChecked) -> None:
        """A recovery removes the stores before it changes a region, so asking in the opposite order misses none."""
        with suppress(PdError):  # the core asks again
            with suppress(PdStoreTombstone):
                if (await self._get_store(self._store_id)).state is not StoreState.TOMBSTONE:
                    self._submit(response)
                    return
            if not self._is_logged:
                self._is_logged = True
                self._driver.note(Note(KEPT, (("store_id", self._store_id), ("advice", _ADVICE)), "WARNING"))
