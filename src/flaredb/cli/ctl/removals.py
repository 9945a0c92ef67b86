"""Lets the operator confirm the removal of a store or of a member of PD, if it costs redundancy."""

import sys

import click

from flaredb.cli.terminal import visible
from flaredb.model.labels import HOST_LABEL
from flaredb.status.facts import ClusterFacts
from flaredb.status.failure_domains import store_domain
from flaredb.status.pd_http import NoFacts, Pd
from flaredb.status.zones import drain_warnings, member_removal_warning


def confirm_drain(pd: Pd, store_id: int) -> None:
    """Ask if the cluster would survive less without the store. Errors: Abort; UsageError without a terminal."""
    facts = _facts(pd, "Drain it?")
    if len({(store.zone, store_domain(store, HOST_LABEL)) for store in facts.stores}) > 1:
        _confirm(drain_warnings(facts).get(store_id, ""), "Drain it?")


def confirm_member_removal(pd: Pd, kind: str, value: str) -> None:
    """The same for the member with that name or id."""
    facts = _facts(pd, "Remove it?")
    for member in facts.pd_members:
        if member.address and (value == member.name if kind == "name" else value.lstrip("0") == str(member.id)):
            _confirm(member_removal_warning(facts, member.name), "Remove it?")


def _facts(pd: Pd, question: str) -> ClusterFacts:
    try:
        return pd.facts(trusts_recent=True)
    except NoFacts:
        _confirm("This PD does not say which failures the cluster would still survive.", question)
        return ClusterFacts((), ())


def _confirm(cost: str, question: str) -> None:
    if not cost:
        return
    if sys.stdin is None or not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise click.UsageError(f"{cost} To accept that, add --yes")
    click.confirm(f"{visible(cost)} {question}", abort=True, err=True)
