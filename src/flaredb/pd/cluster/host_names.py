"""Tells apart machines that have the same host name, as the clones of a virtual machine do."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.labels import HOST_LABEL, Place


def relabelled_clones(store: StoreMeta, former: StoreMeta, stores: Iterable[StoreMeta]) -> list[StoreMeta]:
    """The stores of ``store``'s machine with the label host=NAME@ADDRESS; none if the plain name is unambiguous.

    Pre: the label of ``store`` is its host name, which nobody chose. ``former`` is its record before it registered.
    A machine keeps the longer name once it has it. Stores at its former address are its own, and will follow.
    """
    own, before = Place.of(store.labels, store.address), Place.of(former.labels, former.address)
    unique = f"{own.host}@{own.address_host}"
    places = {each: Place.of(each.labels, each.address) for each in stores if each.state != StoreState.TOMBSTONE}
    namesakes = {each: place.address_host for each, place in places.items() if place.host == own.host}
    is_taken = any(
        address not in (own.address_host, before.address_host) and places[each].zone == own.zone
        for each, address in namesakes.items()
    )
    if not is_taken and all(place.host != unique for place in (before, *places.values())):
        return []
    return [
        replace(each, labels=tuple((key, unique if key.lower() == HOST_LABEL else text) for key, text in each.labels))
        for each, address in namesakes.items()
        if address == own.address_host
    ]
