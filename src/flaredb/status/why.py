"""Completes PD's explanations with what PD notices only later: stores that do not answer right now."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from flaredb.status.gather import reaches, region_of, status_addresses, store_of
from flaredb.status.pd_answers import (
    Region,
)
from flaredb.status.pd_http import Pd
from flaredb.status.stalls import last_resort
from flaredb.status.store_pages import ask_stores
from flaredb.status.verdict import gone_stores, restart_advice, spare
from flaredb.status.words import named


def explain(pd: Pd, path: str) -> tuple[dict[str, Any], str]:
    """Ask one of PD's /why/ pages; returns its completed answer, and the whole explanation as text.

    Errors: PdUnreachable, PdRefused.
    """
    found = pd.explanation(path)
    region = pd.region(found.region_id) if found.region_id else None
    # PD notices a store's silence only after a while.
    gone, up = _gone_stores(pd)
    answer, text = dict(found.raw), found.text
    concerned = {found.store_id} if found.store_id else set(region.store_ids if region else ())
    silent = sorted(concerned & gone & up)
    if silent:
        answer = {**answer, "not_answering": silent}
        text += f" But {named('store', silent)} {'does' if len(silent) == 1 else 'do'} not answer right now."
    lost = lost_majority(region, gone) if region else ""
    if lost:
        text = f"{lost} Otherwise, and {last_resort(gone)}."
        answer = {**answer, "why": text}
    return answer, text


def lost_majority(region: Region, gone: Collection[int]) -> str:
    """Explain that a region of PD's page cannot serve because of the stores in ``gone``; "" if it has a majority."""
    facts = region_of(region)
    lost = {*region.store_ids} & {*gone, *facts.down}
    if not lost.intersection(gone) or spare(facts, gone) >= 0:
        return ""
    verb = "does" if len(lost) == 1 else "do"
    return (
        f"Region {facts.id} has no majority and cannot serve: {named('store', lost)} {verb} not answer. To fix it, "
        f"{restart_advice(lost)}."
    )


def _gone_stores(pd: Pd) -> tuple[frozenset[int], set[int]]:
    """The stores that do not serve, and the stores that are Up according to PD."""
    listed = pd.stores()
    # Ask all stores: only if one of them answers, a missing answer means that a store is down.
    pages = ask_stores(status_addresses(listed, pd.hosts), "/status", pd.tls)
    reach, now_s = reaches(listed, pages, pd.hosts), pd.now_s()
    gone = gone_stores([store_of(item, reach, now_s) for item in listed])
    return gone, {item.id for item in listed if item.state == "Up"}
