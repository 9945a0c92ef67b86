"""Finds the outcome of an order at a PD that keeps none: TiKV's, or FlareDB's before 0.7. Their wording is frozen."""

from __future__ import annotations

from typing import Any

from flaredb.model.keys import split_point
from flaredb.model.orders import OrderStatus
from flaredb.model.region import covers
from flaredb.status.operator_line import status_of
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import Pd, PdRefused

PIECES_MAX = 10_000
_SIGNS_OF_SUCCESS = {
    "scatter-region": ("scatter-", "balance-"),
    "add-peer": ("remove-extra-replica",),
    "remove-peer": ("make-up-replica",),
}
"""The newest operator after an order whose result cannot be seen, or is undone by PD at once."""


def newest_operator(pd: Pd, region_id: int) -> str:
    """The status and line of the region's newest operator; "" if it has none."""
    try:
        return pd.get(f"/operators/{region_id}") or ""
    except PdRefused as refused:
        if refused.status == 404 or "operator not found" in str(refused):  # TiKV's PD responds 500
            return ""
        raise


def find_outcome(pd: Pd, order: dict[str, Any], before: Region, earlier: str) -> tuple[str, str]:
    """Status and reason. ``before`` and ``earlier`` are the region and its newest operator before the order."""
    name = order["name"]
    pieces = pd.regions_between(before.start_key, before.end_key, PIECES_MAX)
    if not covers([(piece.start_key, piece.end_key) for piece in pieces], before.start_key, before.end_key):
        return OrderStatus.RUNNING, ""
    left = [piece for piece in pieces if not _shows(order, before, piece, pieces)]
    if not left:
        return OrderStatus.SUCCESS, ""
    newest = newest_operator(pd, before.id)
    status, line, reason = status_of("" if newest == earlier else newest)
    for piece in left:
        is_filling = name == "add-learner" and status in ("", "SUCCESS") and len(piece.pending) > len(piece.down)
        if is_filling or not piece.leader_store_id or status_of(newest_operator(pd, piece.id))[0] == "RUNNING":
            return OrderStatus.RUNNING, ""
    again = pd.regions_between(before.start_key, before.end_key, PIECES_MAX)
    if list(map(_placement, pieces)) != list(map(_placement, again)):
        return OrderStatus.RUNNING, ""  # an operator has ended between the questions
    if not status:
        return OrderStatus.UNNEEDED if name == "scatter-region" and newest == earlier else OrderStatus.LOST, ""
    if status == "SUCCESS" and not line.startswith(_SIGNS_OF_SUCCESS.get(name, ())):
        return OrderStatus.CHANGED, ""
    return status, reason


def _placement(region: Region) -> object:
    return region.id, region.version, region.conf_ver, region.leader_store_id, region.pending


def _shows(order: dict[str, Any], before: Region, piece: Region, pieces: list[Region]) -> bool:
    roles = {peer.store_id: peer.role for peer in piece.peers}
    match order["name"]:
        case "merge-region":
            return bool(piece.id == order["target_region_id"])
        case "split-region":
            bounds, keys = {each.start_key for each in pieces}, map(bytes.fromhex, order.get("keys", ()))
            return len(pieces) > 1 and all(bounds & {key, split_point(key), split_point(key, False)} for key in keys)
        case "transfer-leader":
            return bool(piece.leader_store_id == order["to_store_id"])
        case "transfer-peer":
            moved = [peer.role for peer in before.peers if peer.store_id == order["from_store_id"]]
            return order["from_store_id"] not in roles and roles.get(order["to_store_id"]) in moved
        case "remove-peer":
            return order["store_id"] not in roles
        case "add-peer":
            return roles.get(order["store_id"]) == "Voter"
        case "add-learner":
            lagging = {peer.store_id for peer in (*piece.pending, *piece.down)}
            return bool(piece.leader_store_id) and order["store_id"] in roles.keys() - lagging
    return False
