"""Asks the running servers whether they are ready, and tries the addresses that they advertise.

A firewall may hide any address from this machine. So a silent address counts only if comparable ones answer.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence

from flaredb.model.address import Address
from flaredb.status.facts import Reach, RegionFacts, Unready
from flaredb.status.pd_answers import Member, Store
from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import Page, ask_stores, region_ids_in, without_foreign_loopback

NOT_READY = 500
ASK_AGAIN_S = (0.25, 0.75)
"""A sound server is not ready for a moment after its start, an election or a move."""

_CLIENT, _PEER = "advertise-addr", "advertise-peer-addr"


def unready_servers(
    pd: Pd,
    stores: Sequence[Store],
    reach: Mapping[int, Reach],
    regions: Sequence[RegionFacts],
    members: Sequence[Member],
) -> tuple[Unready, ...]:
    """What is wrong with the servers that PD takes for alive. Those of TiKV, which name no release, are not asked."""
    alive = [at for at in stores if at.release and at.state in ("Up", "Offline") and reach.get(at.id) != Reach.GONE]
    if not alive:
        return ()
    answering = {store.id: store.status_address for store in alive if reach.get(store.id) == Reach.ANSWERS}
    return (
        *_silent_stores(pd, [store for store in alive if store.state == "Up" or store.regions], reach),
        *_stores_behind(pd, answering, regions),
        *_unready_members(pd, [member for member in members if member.is_well and len(members) > 1]),
    )


def _silent_stores(pd: Pd, stores: Sequence[Store], reach: Mapping[int, Reach]) -> Iterator[Unready]:
    tried = [Unready(store.id, "", _CLIENT, store.address) for store in stores]
    tried += [Unready(store.id, "", _PEER, store.peer_address) for store in stores if store.peer_address]
    pages = ask_stores(without_foreign_loopback(pd.hosts, {at: each.address for at, each in enumerate(tried)}), "")
    is_any_open = any(page.answered for page in pages.values())
    for setting in (_CLIENT, _PEER):
        alike = {each: pages.get(at, Page()) for at, each in enumerate(tried) if each.setting == setting}
        some_answer = any(page.answered for page in alike.values())
        most_answer = _most_hosts_answer({each.address: page for each, page in alike.items()})
        for each, page in alike.items():
            is_in_reach = reach.get(each.store_id) == Reach.ANSWERS
            is_telling = some_answer or (page.refused and setting == _CLIENT and is_any_open)
            if not page.answered and (is_telling if is_in_reach else most_answer):
                yield each


def _stores_behind(pd: Pd, addresses: Mapping[int, str], regions: Sequence[RegionFacts]) -> Iterator[Unready]:
    """A replica that a move is still filling has no vote, and does not count. Stores before 0.9 name all regions."""
    pages = _ask_ready(pd, addresses)
    in_doubt = {at: addresses[at] for at, page in pages.items() if not page.answered}
    for store_id, page in ask_stores(in_doubt, "/regions?behind", pd.tls).items():
        behind = region_ids_in(page)
        voting = (region.id for region in regions if store_id in (*region.voters, *region.voters_before))
        if not page.answered or not behind.isdisjoint(voting):
            yield Unready(store_id)


def _unready_members(pd: Pd, members: Sequence[Member]) -> Iterator[Unready]:
    asked = _ask_ready(pd, without_foreign_loopback(pd.hosts, {member.id: member.address for member in members}))
    pages = {member.address: asked.get(member.id, Page()) for member in members}
    for member in members:
        page = pages[member.address]
        if member.is_learner or page.error_status == NOT_READY:
            yield Unready(0, member.name)
        elif not (page.answered or page.error_status) and _most_hosts_answer(pages):
            yield Unready(0, member.name, "advertise-client-urls", member.address)


def _ask_ready(pd: Pd, addresses: Mapping[int, str]) -> dict[int, Page]:
    pages = ask_stores(addresses, "/ready", pd.tls)
    for pause_s in ASK_AGAIN_S:
        if again := {at: addresses[at] for at, page in pages.items() if page.error_status == NOT_READY}:
            time.sleep(pause_s)  # noqa: TID251  # between the polls of a bounded loop
            pages |= ask_stores(again, "/ready", pd.tls)
    return pages


def _most_hosts_answer(pages: Mapping[str, Page]) -> bool:
    answering = {Address.given(address).host for address, page in pages.items() if page.answered or page.error_status}
    return 2 * len(answering) > len({Address.given(address).host for address in pages})
