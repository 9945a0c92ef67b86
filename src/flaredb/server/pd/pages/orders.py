"""Pages that change the cluster: operators, schedulers, settings, splitting, scattering; and explanations (why)."""

import math
from collections.abc import Iterator

from aiohttp import web

from flaredb.model.errors import ConfigError
from flaredb.model.ids import RegionId, StoreId
from flaredb.pd.cluster.messages import ConfirmPlace
from flaredb.pd.cluster.schedule_messages import (
    AddOperator,
    AddOrder,
    AddScheduler,
    CancelOperator,
    GetOperator,
    GetOrder,
    GetScheduleConfig,
    ListOperators,
    ListSchedulers,
    OperatorView,
    PauseScheduler,
    RemoveScheduler,
    ScatterRegion,
    ScatterRegionOp,
    SchedulerView,
    SetScheduleConfig,
    SplitRegions,
    Why,
)
from flaredb.server.pd.pages import bodies, shapes
from flaredb.server.pd.pages.answers import API, Ask, json_answer, not_found
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import BadRequest

KINDS = ("admin", "leader", "region", "waiting")
SPLIT_WAIT_MS = 10_000


class OperatorPages:
    """Pages that list, add and cancel operators."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    def routes(self) -> Iterator[web.RouteDef]:
        """Fixed names before those with a variable in their place."""
        yield web.get(f"{API}/operators", self.all)
        yield web.post(f"{API}/operators", self.add)
        yield web.get(f"{API}/operators/records", self.records)
        yield web.get(f"{API}/operators/{{id}}", self.one)
        yield web.delete(f"{API}/operators/{{id}}", self.cancel)
        yield web.get(f"{API}/orders/{{id}}", self.order)

    async def all(self, request: web.Request) -> web.Response:
        """Running operators, of all kinds or those in ?kind=. As texts, or with ?object=true as objects."""
        kinds = request.query.getall("kind", [])
        unknown = [kind for kind in kinds if kind not in KINDS]
        if unknown:
            raise BadRequest(f'kind "{unknown[0]}" is not known: write {", ".join(KINDS)}')
        views = [view for view in await self._ask(ListOperators()) if _is_of(view, kinds)]
        as_object = request.query.get("object") == "true"
        shape = shapes.operator_object if as_object else shapes.operator_text
        return json_answer([shape(view) for view in views])

    async def records(self, request: web.Request) -> web.Response:
        """Operators that ended after ?from=, a Unix time. As texts, or with ?object=true as objects."""
        text = request.query.get("from", "0")
        if not text.isascii() or not text.isdigit():
            raise BadRequest(f'from "{text}" is not a time in unix seconds')
        views = await self._ask(ListOperators(ended=True, since_ms=int(text) * 1_000))
        shape = shapes.operator_object if request.query.get("object") == "true" else shapes.operator_record_text
        return json_answer([shape(view) for view in views])

    async def one(self, request: web.Request) -> web.Response:
        """Status of the newest operator of a region."""
        view = await self._ask(GetOperator(RegionId(bodies.path_id(request, "region"))))
        as_object = request.query.get("object") == "true"
        return json_answer(shapes.operator_object(view) if as_object else shapes.operator_status_text(view))

    async def add(self, request: web.Request) -> web.Response:
        """Add an operator. Scattering a region that is already scattered adds none, and succeeds.

        With ?object=true PD keeps the outcome, and responds with the order and its id.
        """
        spec = bodies.operator_in(await bodies.read_object(request))
        if request.query.get("object") == "true":
            order = await self._ask(AddOrder(spec))
            warned = {"reason": "", "warning": order.reason} if order.reason else {}
            return json_answer(shapes.order_object(order) | warned)
        if isinstance(spec, ScatterRegionOp):
            await self._scatter(spec)
        elif warning := (await self._ask(AddOperator(spec))).warning:
            return json_answer(f"The operator is created. Warning: {warning}")
        return json_answer("The operator is created.")

    async def order(self, request: web.Request) -> web.Response:
        """The progress or outcome of an order."""
        return json_answer(shapes.order_object(await self._ask(GetOrder(bodies.path_id(request, "valid order")))))

    async def _scatter(self, spec: ScatterRegionOp) -> None:
        result = await self._ask(ScatterRegion((spec.region_id,), spec.group))
        if result.failed_region_ids:
            raise BadRequest(
                f"region {spec.region_id} cannot be scattered: it is not known, or too many wait; try again"
            )

    async def cancel(self, request: web.Request) -> web.Response:
        """Cancel the operator of a region."""
        await self._ask(CancelOperator(RegionId(bodies.path_id(request, "region"))))
        return json_answer("The pending operator is canceled.")


class SchedulerPages:
    """Pages that add, remove, pause and diagnose schedulers."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    def routes(self) -> Iterator[web.RouteDef]:
        """Fixed names before those with a variable in their place."""
        yield web.get(f"{API}/schedulers", self.all)
        yield web.post(f"{API}/schedulers", self.add)
        yield web.get(f"{API}/schedulers/diagnostic/{{name}}", self.diagnose)
        yield web.post(f"{API}/schedulers/{{name}}", self.pause)
        yield web.delete(f"{API}/schedulers/{{name}}", self.remove)
        yield web.get(f"{API}/scheduler-config/{{name}}/list", self.stores_of)
        yield web.post(f"{API}/scheduler-config/{{name}}/config", self.add_store)
        yield web.delete(f"{API}/scheduler-config/{{name}}/delete/{{id}}", self.remove_store)

    async def all(self, request: web.Request) -> web.Response:
        """Names of the schedulers. ?status=paused selects paused ones, ?timestamp=true adds since and until when."""
        status = request.query.get("status", "")
        if status not in ("", "paused", "disabled"):
            raise BadRequest(f'status "{status}" is not known: write paused or disabled')
        views: list[SchedulerView] = list(await self._ask(ListSchedulers()))
        if status == "disabled":
            views = []
        elif status == "paused":
            views = [view for view in views if view.resume_at_ms]
        if status and request.query.get("timestamp") == "true":
            return json_answer([shapes.scheduler_pause_shape(view) for view in views])
        return json_answer([view.name for view in views])

    async def add(self, request: web.Request) -> web.Response:
        """Add a scheduler. Some kinds need a store."""
        body = await bodies.read_object(request)
        store_id = StoreId(bodies.id_in(body, "store_id")) if "store_id" in body else None
        await self._ask(AddScheduler(bodies.text_in(body, "name"), store_id))
        return json_answer("The scheduler is created.")

    async def remove(self, request: web.Request) -> web.Response:
        """Remove a scheduler."""
        await self._ask(RemoveScheduler(request.match_info["name"]))
        return json_answer("The scheduler is removed.")

    async def pause(self, request: web.Request) -> web.Response:
        """Pause a scheduler for a number of seconds; 0 resumes it."""
        body = await bodies.read_object(request)
        delay_s = bodies.number_in(body, "delay")
        await self._ask(PauseScheduler(request.match_info["name"], math.ceil(delay_s)))
        return json_answer("Pause or resume the scheduler successfully.")

    async def diagnose(self, request: web.Request) -> web.Response:
        """What a scheduler does, or why it does nothing."""
        view = await self._find(request.match_info["name"])
        if view is None:
            return not_found(f"scheduler {request.match_info['name']} was not added")
        return json_answer({"name": view.name, "status": view.status, "summary": view.summary, "timestamp": 0})

    async def stores_of(self, request: web.Request) -> web.Response:
        """Stores of a scheduler that acts on some stores only."""
        view = await self._find(request.match_info["name"])
        if view is None or not view.store_ids:
            return not_found(f"scheduler {request.match_info['name']} has no settings")
        whole = [{"start-key": "", "end-key": ""}]
        return json_answer({"store-id-ranges": {str(store_id): whole for store_id in view.store_ids}})

    async def add_store(self, request: web.Request) -> web.Response:
        """Add a store to such a scheduler."""
        body = await bodies.read_object(request)
        await self._ask(AddScheduler(request.match_info["name"], StoreId(bodies.id_in(body, "store_id"))))
        return json_answer("The scheduler has been applied to the store.")

    async def remove_store(self, request: web.Request) -> web.Response:
        """Remove a store from such a scheduler."""
        store_id = bodies.path_id(request, "store")
        await self._ask(RemoveScheduler(f"{request.match_info['name']}-{store_id}"))
        return json_answer("The store is removed from the scheduler.")

    async def _find(self, name: str) -> SchedulerView | None:
        for view in await self._ask(ListSchedulers()):
            if view.name == name:
                found: SchedulerView = view
                return found
        return None


class ConfigPages:
    """Pages that show and change the settings that may change at run time."""

    def __init__(self, ask: Ask, api: PdApi) -> None:
        self._ask = ask
        self._api = api

    def routes(self) -> Iterator[web.RouteDef]:
        """All, or one section."""
        yield web.get(f"{API}/config", self.all)
        yield web.get(f"{API}/config/schedule", self.schedule)
        yield web.get(f"{API}/config/replicate", self.replication)
        yield web.get(f"{API}/config/cluster-version", self.cluster_version)
        for path in ("", "/schedule", "/replicate"):
            yield web.post(f"{API}/config{path}", self.set)

    async def all(self, _request: web.Request) -> web.Response:
        """All sections."""
        sections = await self._ask(GetScheduleConfig())
        return json_answer({name: shapes.settings_shape(section) for name, section in sections.items()})

    async def schedule(self, _request: web.Request) -> web.Response:
        """[schedule]."""
        return json_answer(shapes.settings_shape((await self._ask(GetScheduleConfig()))["schedule"]))

    async def replication(self, _request: web.Request) -> web.Response:
        """[replication]."""
        return json_answer(shapes.settings_shape((await self._ask(GetScheduleConfig()))["replication"]))

    async def cluster_version(self, _request: web.Request) -> web.Response:
        """The version of PD whose protocol this one speaks."""
        return json_answer(self._api.version()["version"])

    async def set(self, request: web.Request) -> web.Response:
        """Change the given settings: all of them, or none if one is invalid. A new place for backups is tried first."""
        body = await bodies.read_object(request)
        if not body:
            raise BadRequest('name what to change, such as {"region-schedule-limit": 8}')
        places = [str(value or "") for name, value in body.items() if name.replace("_", "-").endswith("backup-place")]
        former = self._api.core.backups.place
        try:
            tried = [ConfirmPlace(place, await self._api.try_backup_place(place), place != former) for place in places]
        except ConfigError as error:
            raise BadRequest(str(error)) from error
        forked = self._api.core.backups.forked_place
        for call in (SetScheduleConfig(tuple(body.items())), *tried):
            await self._ask(call)
        if forked and places and self._api.core.backups.writer(0, 0).acknowledged_ts:
            await self._api.acknowledge_fork(forked)
        return json_answer("The config is updated.")


class RegionOrderPages:
    """Pages that split and scatter regions, and pages that explain what happens to a region, store or key."""

    def __init__(self, ask: Ask, api: PdApi) -> None:
        self._ask = ask
        self._api = api

    def routes(self) -> Iterator[web.RouteDef]:
        """The last three are FlareDB's own."""
        yield web.post(f"{API}/regions/split", self.split)
        yield web.post(f"{API}/regions/scatter", self.scatter)
        yield web.get(f"{API}/why/region/{{id}}", self.why_region)
        yield web.get(f"{API}/why/store/{{id}}", self.why_store)
        yield web.get(f"{API}/why/key/{{key:.*}}", self.why_key)

    async def split(self, request: web.Request) -> web.Response:
        """Split regions at the given keys."""
        keys = bodies.hex_keys(await bodies.read_object(request), "split_keys")
        if not keys:
            raise BadRequest('"split_keys" names no key: write a list of keys in hexadecimal digits')
        result = await self._ask(SplitRegions(keys, SPLIT_WAIT_MS))
        return json_answer({"processed-percentage": result.finished_percentage, "regions-id": list(result.region_ids)})

    async def scatter(self, request: web.Request) -> web.Response:
        """Spread the regions of a range, or the given ones, evenly over the stores."""
        body = await bodies.read_object(request)
        ids = tuple(map(RegionId, bodies.ids_in(body, "regions_id")))
        if not ids:
            start, end = (bodies.hex_key(body.get(name, "")) for name in ("start_key", "end_key"))
            ids = tuple(record.region.id for record in self._api.core.regions.scan(start, end))
        result = await self._ask(ScatterRegion(ids, bodies.text_in(body, "group", "")))
        return json_answer({"processed-percentage": result.finished_percentage})

    async def why_region(self, request: web.Request) -> web.Response:
        """Why something is or is not happening to a region."""
        return await self._why(Why(region_id=RegionId(bodies.path_id(request, "region"))))

    async def why_store(self, request: web.Request) -> web.Response:
        """Why something is or is not happening to a store."""
        return await self._why(Why(store_id=StoreId(bodies.path_id(request, "store"))))

    async def why_key(self, request: web.Request) -> web.Response:
        """Why something is or is not happening to the region of a key."""
        return await self._why(Why(key=bodies.path_key(request, "/why/key/")))

    async def _why(self, call: Why) -> web.Response:
        region_id = call.region_id
        if call.key is not None:
            record = self._api.core.regions.by_key(call.key)
            region_id = record.region.id if record else None
        sentence = await self._ask(call)
        about = {"store_id": call.store_id} if call.store_id is not None else {"region_id": region_id}
        return json_answer({**about, "why": sentence})


def _is_of(view: OperatorView, kinds: list[str]) -> bool:
    return not kinds or bool(set(kinds) & {word.strip() for word in view.kind.split(",")})
