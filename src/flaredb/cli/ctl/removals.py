"""Says what the removal of a store or of a member of PD would cost, before it is ordered."""

from __future__ import annotations

import sys

import click

from flaredb.cli.terminal import echo
from flaredb.model.labels import HOST_LABEL
from flaredb.status.facts import ClusterFacts, StoreFacts
from flaredb.status.failure_domains import store_domain
from flaredb.status.gather import list_stores, member_of, region_of, store_of
from flaredb.status.pd_http import Pd
from flaredb.status.verdict import gone_stores
from flaredb.status.zones import drain_warnings, member_removal_warning


def warn_of_drain(pd: Pd, store_id: int, yes: bool) -> None:
    """Warn if the cluster would survive less without the store. Errors: click.Abort if a person then says no."""
    stores = _stores(pd)
    places = {(store.zone, store_domain(store, HOST_LABEL)) for store in stores}
    if len(places) > 1 and any(store.id == store_id for store in stores) and (regions := pd.regions()):
        replication = pd.replication()
        facts = ClusterFacts(
            stores,
            tuple(map(region_of, regions)),
            replicas_wanted=replication.replicas,
            location_labels=replication.location_labels,
            leader_zones=pd.schedule().leader_zones,
        )
        _warn(drain_warnings(facts, gone_stores(stores)).get(store_id, ""), "Drain it?", yes)


def warn_of_member_removal(pd: Pd, kind: str, value: str, yes: bool) -> None:
    """The same for the member with that name or id."""
    members = pd.health()
    for item in members:
        if item.name and value == (item.name if kind == "name" else str(item.id)):
            facts = ClusterFacts(_stores(pd), (), pd_members=tuple(map(member_of, members)))
            _warn(member_removal_warning(facts, item.name), "Remove it?", yes)


def _stores(pd: Pd) -> tuple[StoreFacts, ...]:
    return tuple(store_of(item, {}, pd.now_s()) for item in list_stores(pd))


def _warn(warning: str, question: str, yes: bool) -> None:
    """Scripts are not asked."""
    if warning:
        echo(f"flaredb: warning: {warning}", err=True)
        if not yes and sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty():
            click.confirm(question, abort=True, err=True)
