"""Stands in for the roll call where PD or a server is older than 0.10, or is TiKV's: it asks the servers from here.

A firewall may hide any address from this machine. So a silent address counts only if comparable ones answer.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from flaredb.model.address import Address
from flaredb.status.attendance import CLIENT_SETTING, MEMBER_SETTING, PEER_SETTING, Attendance
from flaredb.status.facts import Reach, Unready
from flaredb.status.pd_answers import Member, Region, Store
from flaredb.status.pd_http import API, Pd
from flaredb.status.store_pages import Page, ask_stores, region_ids_in, status_addresses, without_foreign_loopback

NOT_READY = 500
NOTICE_S = 3.5
"""Within this time PD learns that a store or member is silent, if their election timeouts are the default ones."""

HEARTBEAT_S = 12
"""Within this time a running store sends PD a heartbeat, by default."""


def ask_older_servers(
    pd: Pd, found: Attendance, regions: Iterable[Region], pages: Mapping[int, Page] | None = None
) -> None:
    """Complete ``found``. ``pages`` are the stores' responses to another request, if they were just asked."""
    stores = found.unasked_stores
    addresses = status_addresses(stores, pd.hosts)
    if pages is not None:
        addresses = {key: address for key, address in addresses.items() if key in pages and pages[key].answered}
    listings = ask_stores(addresses, "/regions?sound", pd.tls)
    if held := {key: region_ids_in(page) for key, page in listings.items() if page.answered}:
        wanted: dict[int, set[int]] = {key: set() for key in held}
        for region in regions:
            for peer in region.peers:
                if peer.store_id in wanted:
                    wanted[peer.store_id].add(region.id)
        found.lacking |= {key: frozenset(wanted[key] - held[key]) for key in held}
    if pages is None:
        pages = listings if held else ask_stores(addresses, "/status", pd.tls)  # TiKV does not list its regions
    find_reach(pd, found, pages)

    alive = [at for at in stores if at.release and at.state in ("Up", "Offline") and found.reach[at.id] != Reach.GONE]
    found.unchecked_stores += [store.id for store in alive if store.id not in held]
    for key, behind in _behind(pd, {at.id: at.status_address for at in alive if at.id in held}, regions).items():
        found.behind.setdefault(key, set()).update(behind)
    if alive and not found.unheard:  # a store that reports is also a witness for the others
        found.unready += _silent_stores(pd, [at for at in alive if at.state == "Up" or at.regions], pages)
    if alive or found.has_roll_call:
        found.unready += _unready_members(pd, found)


def find_reach(pd: Pd, found: Attendance, pages: Mapping[int, Page]) -> None:
    """Decide from their responses whether the stores run that PD has not called."""
    stores = [store for store in found.unasked_stores if store.id not in found.reach]
    reach = reaches(stores, pages, pd.hosts)
    if Reach.ANSWERS not in reach.values():
        # A tunnel to PD or a firewall refuses just like a machine on which all stores have stopped.
        here = socket.gethostname().lower()
        afar = [at.id for at in stores if reach[at.id] == Reach.GONE and at.state == "Up" and at.host_name != here]
        if afar and _sends_heartbeat(pd, afar):
            reach = dict.fromkeys(reach, Reach.UNKNOWN)
    found.reach |= reach


def reaches(listed: Iterable[Store], pages: Mapping[int, Page], pd_hosts: Collection[str]) -> dict[int, Reach]:
    """Decide from the stores' answers which of them run.

    A refused connection proves that a store is gone only if this machine could reach it: if another store answers, or
    if the store is on PD's host.
    """
    some_answer = any(page.answered for page in pages.values())
    found = {}
    for item in listed:
        store_id, page = item.id, pages.get(item.id, Page())
        host = Address.given(item.status_address).host
        if page.answered:
            found[store_id] = Reach.ANSWERS
        elif page.refused and (some_answer or host in pd_hosts):
            found[store_id] = Reach.GONE
        else:
            found[store_id] = Reach.UNKNOWN
    return found


def let_pd_notice(pd: Pd, has_silent_stores: bool, began_s: float) -> bool:
    """If a server does not answer here, wait until PD would know of a stop by ``began_s``. False if all answer.

    It may have just stopped, or be behind a firewall. Only PD can tell, a little later.
    """
    if not has_silent_stores:
        members = {member.id: member.address for member in pd.health()}
        if len(members) < 2 or all(page.answered for page in ask_stores(members, f"{API}/ping", pd.tls).values()):
            return False
    time.sleep(max(0.0, began_s + NOTICE_S - time.monotonic()))  # noqa: TID251  # no event tells of silence
    return True


def _sends_heartbeat(pd: Pd, store_ids: Collection[int]) -> bool:
    """True if one of the stores does so from now on."""

    def heard_at_s() -> dict[int, float]:
        return {store.id: store.heard_at_s for store in pd.stores() if store.id in store_ids and store.state == "Up"}

    before = heard_at_s()
    for _ in range(2 * HEARTBEAT_S):
        time.sleep(0.5)  # noqa: TID251  # between the polls of a bounded loop
        if not (later := heard_at_s()) or any(at_s > before.get(key, 0) for key, at_s in later.items()):
            return bool(later)
    return False


def _silent_stores(pd: Pd, stores: Sequence[Store], status_pages: Mapping[int, Page]) -> Iterator[Unready]:
    tried = [Unready(store.id, "", CLIENT_SETTING, store.address) for store in stores]
    tried += [Unready(store.id, "", PEER_SETTING, store.peer_address) for store in stores if store.peer_address]
    pages = ask_stores(without_foreign_loopback(pd.hosts, {at: each.address for at, each in enumerate(tried)}), "")
    is_any_open = any(page.answered for page in pages.values())
    for setting in (CLIENT_SETTING, PEER_SETTING):
        alike = {each: pages.get(at, Page()) for at, each in enumerate(tried) if each.setting == setting}
        some_answer = any(page.answered for page in alike.values())
        most_answer = _most_hosts_answer({each.address: page for each, page in alike.items()})
        for each, page in alike.items():
            is_in_reach = status_pages.get(each.store_id, Page()).answered
            is_telling = some_answer or (page.refused and setting == CLIENT_SETTING and is_any_open)
            if not page.answered and (is_telling if is_in_reach else most_answer):
                yield each


def _behind(pd: Pd, addresses: Mapping[int, str], regions: Iterable[Region]) -> dict[int, frozenset[int]]:
    """Stores before 0.9 name all their regions. For one that has stopped answering, all count."""
    in_doubt = {at: addresses[at] for at, page in ask_stores(addresses, "/ready", pd.tls).items() if not page.answered}
    return {
        store_id: region_ids_in(page) if page.answered else frozenset(region.id for region in regions)
        for store_id, page in ask_stores(in_doubt, "/regions?behind", pd.tls).items()
    }


def _unready_members(pd: Pd, found: Attendance) -> Iterator[Unready]:
    members: list[Member] = [member for member in found.unasked_members if member.is_well]
    if len(members) < 2 and not found.has_roll_call:
        return
    addresses = without_foreign_loopback(pd.hosts, {member.id: member.address for member in members})
    asked = ask_stores(addresses, "/ready", pd.tls)
    pages = {member.address: asked.get(member.id, Page()) for member in members}
    for member in members:
        page = pages[member.address]
        if page.error_status == NOT_READY:
            yield Unready(0, member.name)
        elif not (page.answered or page.error_status or found.has_roll_call) and _most_hosts_answer(pages):
            yield Unready(0, member.name, MEMBER_SETTING, member.address)


def _most_hosts_answer(pages: Mapping[str, Page]) -> bool:
    answering = {Address.given(address).host for address, page in pages.items() if page.answered or page.error_status}
    return 2 * len(answering) > len({Address.given(address).host for address in pages})
