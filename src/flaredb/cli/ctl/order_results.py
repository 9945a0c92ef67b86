"""Decides whether a manual order was carried out for all keys of its region.

The region's newest operator cannot tell: the region may have split, PD forgets its operators when it restarts, and
another operator may have followed.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Any

from flaredb.model.keys import split_point
from flaredb.status.operator_line import OperatorLine
from flaredb.status.pd_answers import Region

_DECIDING_STEP = {
    "transfer-peer": r"remove peer .*on store {from_store_id}",
    "remove-peer": r"remove peer .*on store {store_id}",
    "add-peer": r"promote learner .*on store {store_id}( to voter)?",
    "transfer-leader": r"transfer leader .* to store {to_store_id}",
}
"""After this step an order counts as done, even if a checker or balance has already undone it."""


def covers(pieces: list[Region], region: Region) -> bool:
    """True if no key of the region is missing. For a moment after a split, PD may know only some of its pieces."""
    if not pieces or pieces[0].start_key > region.start_key:
        return False
    reaches_end = not pieces[-1].end_key or b"" < region.end_key <= pieces[-1].end_key
    return reaches_end and all(left.end_key == right.start_key for left, right in pairwise(pieces))


def unfinished(
    order: dict[str, Any], before: Region, pieces: list[Region], succeeded: list[OperatorLine]
) -> list[Region]:
    """The pieces that lack the order's result. ``pieces`` now have the keys of the region ``before`` the order;
    ``succeeded`` has the manual operators that have done so since."""
    name = order["name"]
    if name == "merge-region":
        if len(pieces) == 1 and any(line.name == name and line.region_id == str(before.id) for line in succeeded):
            return []  # the target may have been merged in turn
        return [piece for piece in pieces if piece.id != order["target_region_id"]]
    if name == "split-region":
        bounds = {piece.start_key for piece in pieces}
        keys = map(bytes.fromhex, order.get("keys", ()))
        is_split = len(pieces) > 1 and all(bounds & {key, split_point(key), split_point(key, False)} for key in keys)
        return [] if is_split else pieces
    if name == "scatter-region":
        done = {int(line.region_id) for line in succeeded if line.name == name}
        stores = [piece.store_ids for piece in pieces if piece.id in done]
        return [piece for piece in pieces if piece.store_ids not in stores]
    step = re.compile(_DECIDING_STEP.get(name, "").format_map(order))
    done = {int(line.region_id) for line in succeeded if any(map(step.fullmatch, line.steps))}
    if name == "transfer-peer":  # another order may have removed the source
        target = re.compile(rf"(learner|promote) peer \d+ on store {order['to_store_id']}\b")
        done &= {int(line.region_id) for line in succeeded if any(map(target.search, line.steps))}
    return [piece for piece in pieces if piece.id not in done and not _shows(order, before, piece)]


def is_filling(order: dict[str, Any], piece: Region) -> bool:
    """True if the order's learner is still being filled, which needs no operator."""
    stores = [peer.store_id for peer in piece.pending if peer not in piece.down]
    return order["name"] == "add-learner" and order["store_id"] in stores


def _shows(order: dict[str, Any], before: Region, piece: Region) -> bool:
    roles = {peer.store_id: peer.role for peer in piece.peers}
    match order["name"]:
        case "transfer-leader":
            return bool(piece.leader_store_id == order["to_store_id"])
        case "transfer-peer":
            moved = [peer.role for peer in before.peers if peer.store_id == order["from_store_id"]]
            return order["from_store_id"] not in roles and roles.get(order["to_store_id"]) in moved
        case "remove-peer":
            return order["store_id"] not in roles
        case "add-peer":
            return roles.get(order["store_id"]) == "Voter"
        case _:
            lagging = {peer.store_id for peer in (*piece.pending, *piece.down)}
            return bool(piece.leader_store_id) and order["store_id"] in roles.keys() - lagging
