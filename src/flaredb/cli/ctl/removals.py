"""Lets the operator confirm the removal of a store or of a member of PD, if it costs redundancy."""

from __future__ import annotations

import sys

import click

from flaredb.cli.terminal import visible
from flaredb.model.labels import HOST_LABEL
from flaredb.status.facts import ClusterFacts, StoreFacts
from flaredb.status.failure_domains import store_domain
from flaredb.status.gather import list_stores, member_of, region_of, store_of
from flaredb.status.pd_http import Pd
from flaredb.status.verdict import gone_stores
from flaredb.status.zones import drain_warnings, member_removal_warning


def confirm_drain(pd: Pd, store_id: int) -> None:
    """Ask if the cluster would survive less without the store. Errors: Abort; UsageError without a terminal."""
    stores = _stores(pd)
    places = {(store.zone, store_domain(store, HOST_LABEL)) for store in stores}
    if len(places) > 1 and any(store.id == store_id for store in stores):
        replication = pd.replication()
        facts = ClusterFacts(
            stores,
            tuple(map(region_of, pd.regions())),
            replicas_wanted=replication.replicas,
            location_labels=replication.location_labels,
            leader_zones=pd.schedule().leader_zones,
        )
        _confirm(drain_warnings(facts, gone_stores(stores)).get(store_id, ""), "Drain it?")


def confirm_member_removal(pd: Pd, kind: str, value: str) -> None:
    """The same for the member with that name or id."""
    members = pd.health()
    for item in members:
        if item.name and (value == item.name if kind == "name" else value.lstrip("0") == str(item.id)):
            facts = ClusterFacts(_stores(pd), (), pd_members=tuple(map(member_of, members)))
            _confirm(member_removal_warning(facts, item.name), "Remove it?")


def _stores(pd: Pd) -> tuple[StoreFacts, ...]:
    return tuple(store_of(item, {}, pd.now_s()) for item in list_stores(pd))


def _confirm(cost: str, question: str) -> None:
    if not cost:
        return
    if sys.stdin is None or not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise click.UsageError(f"{cost} To accept that, add --yes")
    click.confirm(f"{visible(cost)} {question}", abort=True, err=True)
