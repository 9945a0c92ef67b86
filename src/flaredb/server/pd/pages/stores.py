"""Pages that show and change stores."""

import asyncio
from collections.abc import Iterator
from dataclasses import asdict

from aiohttp import web

from flaredb.model.cluster import StoreState
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.schedule_messages import (
    BuryStores,
    CancelDrain,
    CancelRemoveStore,
    DrainMachine,
    GetStoreStatus,
    ListMachines,
    RemoveStore,
    RemoveTombstones,
    SetStoreLabels,
    SetStoreLimit,
    SetStoreWeight,
    StoreStatus,
)
from flaredb.server.pd.pages import bodies
from flaredb.server.pd.pages.answers import API, SLICE, Ask, json_answer, json_list
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import BadRequest
from flaredb.server.pd.pages.shapes import limit_shape, store_shape

STATE_NAMES = ("up", "offline", "tombstone", "disconnected", "down")
LIMIT_KINDS = ("add-peer", "remove-peer")


class UnknownStore(Exception):
    """The store does not exist; answered with 404."""


class StorePages:
    """One method per page."""

    def __init__(self, ask: Ask, api: PdApi) -> None:
        self._ask = ask
        self._api = api

    def routes(self) -> Iterator[web.RouteDef]:
        """Fixed names before those with a variable in their place."""
        yield web.get(f"{API}/stores", self.all)
        yield web.get(f"{API}/stores/check", self.check)
        yield web.get(f"{API}/stores/damage", self.damage)
        yield web.get(f"{API}/stores/limit", self.limits)
        yield web.post(f"{API}/stores/limit", self.limit_all)
        yield web.delete(f"{API}/stores/remove-tombstone", self.forget_tombstones)
        yield web.post(f"{API}/stores/bury", self.bury)
        yield web.get(f"{API}/machines", self.machines)
        yield web.post(f"{API}/machines/drain", self.drain)
        yield web.post(f"{API}/machines/cancel-drain", self.cancel_drain)
        yield web.get(f"{API}/labels", self.labels)
        yield web.get(f"{API}/labels/stores", self.with_label)
        yield web.get(f"{API}/store/{{id}}", self.one)
        yield web.delete(f"{API}/store/{{id}}", self.remove)
        yield web.post(f"{API}/store/{{id}}/state", self.set_state)
        yield web.post(f"{API}/store/{{id}}/label", self.label)
        yield web.delete(f"{API}/store/{{id}}/label", self.drop_label)
        yield web.post(f"{API}/store/{{id}}/weight", self.weigh)
        yield web.post(f"{API}/store/{{id}}/limit", self.limit)

    async def all(self, request: web.Request) -> web.Response:
        """All stores except removed ones, or those in the states given as ?state=0&state=1."""
        states = request.query.getall("state", [])
        if not all(state in ("0", "1", "2") for state in states):
            raise BadRequest("state is 0 (Up), 1 (Offline) or 2 (Tombstone)")
        wanted = {int(state) for state in states} or {StoreState.UP, StoreState.OFFLINE}
        return await _list([status for status in await self._statuses() if status.meta.state in wanted])

    async def check(self, request: web.Request) -> web.Response:
        """Stores in the states named by ?state=, ignoring case."""
        names = {name.lower() for name in request.query.getall("state", [])}
        if not names or not names <= set(STATE_NAMES):
            raise BadRequest(f"state is one of {', '.join(STATE_NAMES)}")
        return await _list([status for status in await self._statuses() if status.state_name.lower() in names])

    async def damage(self, _request: web.Request) -> web.Response:
        """The stores that are damaged, or were lately."""
        return json_answer([each._asdict() for each in self._api.core.damage])

    async def machines(self, _request: web.Request) -> web.Response:
        """The stores, summed up by machine."""
        return json_answer([asdict(each) for each in await self._ask(ListMachines())])

    async def drain(self, request: web.Request) -> web.Response:
        """Remove all stores of a machine: {"name": "h1"}. With "ignore_zones": true, even if its zone needs it."""
        body = await bodies.read_object(request)
        ignores_zones = body.get("ignore_zones", False)
        if not isinstance(ignores_zones, bool):
            raise BadRequest('"ignore_zones" is true or false')
        return json_answer(asdict(await self._ask(DrainMachine(bodies.text_in(body, "name"), ignores_zones))))

    async def cancel_drain(self, request: web.Request) -> web.Response:
        """Keep the stores of a machine: {"name": "h1"}."""
        body = await bodies.read_object(request)
        return json_answer(asdict(await self._ask(CancelDrain(bodies.text_in(body, "name")))))

    async def labels(self, _request: web.Request) -> web.Response:
        """All labels that stores have."""
        found = sorted({label for store in self._api.core.stores for label in store.meta.labels})
        return json_answer([{"key": key, "value": value} for key, value in found])

    async def with_label(self, request: web.Request) -> web.Response:
        """Stores with a label whose key contains ?name= and whose value contains ?value=, ignoring case."""
        name, value = (request.query.get(part, "").lower() for part in ("name", "value"))
        return await _list(
            [
                status
                for status in await self._statuses()
                if any(name in key.lower() and value in text.lower() for key, text in status.meta.labels)
            ]
        )

    async def one(self, request: web.Request) -> web.Response:
        """One store; 404 if it is unknown."""
        (status,) = await self._ask(GetStoreStatus(self._known(request)))
        return json_answer(store_shape(status))

    async def remove(self, request: web.Request) -> web.Response:
        """Remove a store: its replicas move to other stores, then it becomes a tombstone."""
        if "force" in request.query:
            raise BadRequest(
                "force is not offered: replicas of a lost store are replaced after max-store-down-time; if a majority "
                "is lost, see flaredb ctl unsafe remove-failed-stores"
            )
        await self._ask(RemoveStore(self._known(request)))
        return json_answer("The store is set as Offline.")

    async def set_state(self, request: web.Request) -> web.Response:
        """?state=Offline starts the removal of a store, ?state=Up cancels it."""
        store_id = self._known(request)
        name = request.query.get("state", "").lower()
        if name not in ("up", "offline"):
            raise BadRequest("state is Up or Offline")
        await self._ask(CancelRemoveStore(store_id) if name == "up" else RemoveStore(store_id))
        return json_answer("The store's state is updated.")

    async def label(self, request: web.Request) -> web.Response:
        """Add or change labels. With ?force replace all labels."""
        store_id = self._known(request)
        labels = await bodies.read_object(request)
        if not all(isinstance(value, str) for value in labels.values()):
            raise BadRequest('labels are texts, such as {"zone": "east"}')
        replace_all = request.query.get("force", "false") != "false"
        await self._ask(SetStoreLabels(store_id, tuple(labels.items()), replace_all))
        return json_answer("The store's label is updated.")

    async def drop_label(self, request: web.Request) -> web.Response:
        """Delete the label whose key is the body."""
        store_id = self._known(request)
        key = await bodies.read_json(request)
        if not isinstance(key, str) or not key:
            raise BadRequest('the body is the key of a label, such as "zone"')
        await self._ask(SetStoreLabels(store_id, ((key, ""),)))
        return json_answer(f"The label {key} is deleted for store {store_id}.")

    async def weigh(self, request: web.Request) -> web.Response:
        """Set the weights of a store: its share of leaders and of data relative to others."""
        store_id = self._known(request)
        body = await bodies.read_object(request)
        leader, region = bodies.number_in(body, "leader"), bodies.number_in(body, "region")
        await self._ask(SetStoreWeight(store_id, leader, region))
        return json_answer("The store's weight is updated.")

    async def limits(self, request: web.Request) -> web.Response:
        """Limits of all stores in peers per minute, by store id."""
        kind = request.query.get("type", "")
        _check_kind(kind)
        statuses: list[StoreStatus] = await self._statuses()
        with_tombstones = request.query.get("include_tombstone") == "true"
        shown = {}
        for status in statuses:
            if with_tombstones or status.meta.state != StoreState.TOMBSTONE:
                rates = limit_shape(status)
                shown[str(status.meta.id)] = {kind: rates[kind]} if kind else rates
        return json_answer(shown)

    async def limit(self, request: web.Request) -> web.Response:
        """Set the limit of one store, in peers per minute."""
        await self._limit(self._known(request), request)
        return json_answer("The store's limit is updated.")

    async def limit_all(self, request: web.Request) -> web.Response:
        """Set the limit of all stores, including future ones."""
        await self._limit(None, request)
        return json_answer("Set store limit successfully.")

    async def forget_tombstones(self, _request: web.Request) -> web.Response:
        """Delete the records of removed stores."""
        await self._ask(RemoveTombstones())
        return json_answer("Remove tombstone successfully.")

    async def bury(self, request: web.Request) -> web.Response:
        """Make lost stores tombstones at once: {"stores": [1, 4]}. Part of ctl unsafe remove-failed-stores."""
        body = await bodies.read_object(request)
        ids = body.get("stores")
        if not isinstance(ids, list) or not ids or not all(isinstance(item, int) and item > 0 for item in ids):
            raise BadRequest('the body names the lost stores, such as {"stores": [1, 4]}')
        await self._ask(BuryStores(tuple(map(StoreId, ids))))
        return json_answer("The stores are tombstones now.")

    async def _statuses(self) -> list[StoreStatus]:
        return await store_statuses(self._ask, self._api)

    async def _limit(self, store_id: StoreId | None, request: web.Request) -> None:
        body = await bodies.read_object(request)
        if body.get("labels"):
            raise BadRequest("limits by label are not offered: set them store by store")
        kind = bodies.text_in(body, "type", "")
        _check_kind(kind)
        rate = bodies.number_in(body, "rate")
        if not rate:
            raise BadRequest('"rate" must be more than 0; pause the schedulers to stop all moves')
        await self._ask(SetStoreLimit(store_id, rate, kind))

    def _known(self, request: web.Request) -> StoreId:
        store_id = StoreId(bodies.path_id(request, "store"))
        if self._api.core.stores.find(store_id) is None:
            raise UnknownStore(f"store {store_id} does not exist")
        return store_id


async def store_statuses(ask: Ask, api: PdApi) -> list[StoreStatus]:
    """Of all stores. Many are asked for in slices, without those that are forgotten meanwhile."""
    stores, found = api.core.stores, []
    if len(ids := [store.meta.id for store in stores]) <= SLICE:
        return [*await ask(GetStoreStatus())]
    for start in range(0, len(ids), SLICE):
        calls = (ask(GetStoreStatus(each)) for each in ids[start : start + SLICE] if stores.find(each))
        found += [status for (status,) in await asyncio.gather(*calls)]
    return found


def _check_kind(kind: str) -> None:
    if kind and kind not in LIMIT_KINDS:
        raise BadRequest(f'type "{kind}" is not known: write {" or ".join(LIMIT_KINDS)}, or leave it out for both')


async def _list(statuses: list[StoreStatus]) -> web.Response:
    return await json_list("stores", statuses, store_shape)
