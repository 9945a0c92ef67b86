"""The stores as targets for Prometheus's HTTP service discovery.

Prometheus joins the lists of all members, and keeps the last list of one that is down. It scrapes an address once for
each set of labels, so a target has no label that changes by itself, such as a store's state or id.
"""

from collections.abc import Iterable
from typing import Any

from aiohttp import web

from flaredb.model.address import Address
from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.pd.cluster.state import PdState
from flaredb.pd.cluster.stores import machine_of
from flaredb.pd_member.rows import ReplicatedRows
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.pages.answers import json_answer, refusal
from flaredb.status.store_pages import is_loopback


def discovery_route(loop: PdLoop) -> web.RouteDef:
    """Each member reads its own replica, so that the stores are also found while PD has no leader."""

    async def targets(_request: web.Request) -> web.Response:
        stores = list(PdState(ReplicatedRows(loop.member.store.engine, lambda _: None)).stores())
        if not stores and not loop.serves:
            return refusal(503, "this member knows no stores yet")
        return json_answer(target_groups(store.named for store in stores))

    return web.get("/metrics/targets", targets)


def target_groups(stores: Iterable[StoreMeta]) -> list[dict[str, Any]]:
    """A group for each machine, with the status addresses of the stores that were neither removed nor replaced."""
    kept = [at for at in stores if at.status_address and at.state != StoreState.TOMBSTONE and not at.replaced_by]
    is_one_host = len({Address.given(store.address).host for store in kept}) == 1
    machines = {}
    for store in sorted(kept, key=lambda store: store.start_timestamp_s):  # the last one has the address now
        target = Address.given(store.status_address)
        if is_loopback(target.host) and not is_one_host:
            # A target that is down is better than the metrics of whichever store runs beside Prometheus.
            host = Address.given(store.address).host
            target = target if is_loopback(host) else target._replace(host=host)
        machines[str(target)] = machine_of(store)
    groups: dict[str, list[str]] = {}
    for address, machine in sorted(machines.items()):
        groups.setdefault(machine, []).append(address)
    return [{"targets": addresses, "labels": {"machine": machine}} for machine, addresses in groups.items()]
