"""The key space for the console: regions in the order of their keys, where their replicas are, and their traffic.

A large cluster takes some tens of milliseconds, so every loop lets PD's other work run between its steps.
"""

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from flaredb.model.notation import readable_key
from flaredb.pd.cluster.heat import REPORT_MINUTES_MAX, REPORT_SECONDS
from flaredb.pd.cluster.region_tree import RegionRecord

ROWS_MAX = 160
"""If there are more regions, a row stands for several neighbouring ones."""

DIVIDED_ROWS_MAX = 64
"""If there are fewer regions, a row may stand for a part of one."""

COLUMNS_MAX = 240
"""If there are more minutes, a column stands for several."""

KEY_CHARACTERS_MAX = 200

History = Sequence[tuple[bytes, Sequence[float]]]
"""Ranges of keys, and what was read or written there in each minute (pd/cluster/heat.py)."""


async def key_space(
    records: Sequence[RegionRecord], history: History, minutes: int, end: bytes = b""
) -> dict[str, Any]:
    """Rows of regions or their parts up to ``end``, with the rate of each column of minutes in units per second."""
    per_row = max(1, -(-len(records) // ROWS_MAX))
    bounds = await _inner_bounds(history, minutes, DIVIDED_ROWS_MAX - len(records))
    starts, rows = [], []
    for group in (records[at : at + per_row] for at in range(0, len(records), per_row)):
        low, high = max(group[0].region.start_key, history[0][0]), group[-1].region.end_key
        high = min(high or end, end or high)
        facts, inner = _row(group), [key for key in bounds if low < key and (not high or key < high)]
        starts += [low, *inner]
        rows += [facts | _keys(*part) for part in pairwise([low, *inner, high])]
        await asyncio.sleep(0)
    per_column = max(1, -(-minutes // COLUMNS_MAX))
    heat = await _heat(starts, history, minutes, per_column)
    return {
        "regions": len(records),
        "column_minutes": per_column,
        "rows": [{**row, "heat": rates} for row, rates in zip(rows, heat, strict=True)],
    }


async def _inner_bounds(history: History, minutes: int, most: int) -> list[bytes]:
    """Where ranges begin, after the neighbours with no traffic, or the least, have been joined."""
    if most <= 0:
        return []
    bounds, sums = [start for start, _ in history[1:]], [sum(amounts[-minutes:]) for _, amounts in history]
    while bounds:
        least, at = min((left + right, at) for at, (left, right) in enumerate(pairwise(sums)))
        if least and len(bounds) <= most:
            break
        sums[at : at + 2] = [least]
        del bounds[at]
        await asyncio.sleep(0)
    return bounds


def _keys(start: bytes, end: bytes) -> dict[str, str]:
    return {
        "start": key_label(start) if start else "",
        "end": key_label(end) if end else "",
        "start_hex": start.hex(),
        "end_hex": end.hex(),
    }


def key_label(key: bytes) -> str:
    """A region's bound for people, shortened."""
    text = readable_key(key, alone=True, bound=True)
    return text if len(text) <= KEY_CHARACTERS_MAX else f"{text[:KEY_CHARACTERS_MAX]}…"


def _row(records: Sequence[RegionRecord]) -> dict[str, Any]:
    replicas: dict[int, dict[str, int]] = {}
    for record in records:
        for peer in record.region.peers:
            place = replicas.setdefault(peer.store_id, {"held": 0, "led": 0, "lagging": 0, "down": 0})
            place["held"] += 1
            place["led"] += record.leader is not None and record.leader.id == peer.id
            place["down"] += record.is_down(peer.id)
            place["lagging"] += record.is_pending(peer.id) and not record.is_down(peer.id)
    return {
        "first_id": records[0].region.id,
        "regions": len(records),
        "bounds": [key_label(key) if key else "" for key in (records[0].region.start_key, records[-1].region.end_key)],
        "size_bytes": sum(record.approximate_size_bytes for record in records),
        "keys": sum(record.approximate_keys for record in records),
        "reads_per_s": _per_s(records, "keys_read"),
        "writes_per_s": _per_s(records, "keys_written"),
        "replicas": {str(store_id): place for store_id, place in sorted(replicas.items())},
    }


def _per_s(records: Sequence[RegionRecord], field: str) -> float:
    """The rate as of the leaders' last reports."""
    total = 0.0
    for record in records:
        is_known = 0 < record.interval_s <= REPORT_MINUTES_MAX * 60
        total += getattr(record, field) / (record.interval_s if is_known else REPORT_SECONDS)
    return round(total, 1)


async def _heat(starts: Sequence[bytes], history: History, minutes: int, per_column: int) -> list[list[float]]:
    """Rates by row and column, the newest column last. A range that touches several rows is divided equally."""
    columns = -(-minutes // per_column)
    heat = [[0.0] * columns for _ in starts]
    if not starts:
        return heat
    for index, (start, amounts) in enumerate(history):
        await asyncio.sleep(0)
        low = max(0, bisect_right(starts, start) - 1)
        is_last = index + 1 == len(history)
        high = len(starts) if is_last else max(low + 1, bisect_left(starts, history[index + 1][0]))
        first = len(amounts) - columns * per_column
        sums = [sum(amounts[max(0, at) : max(0, at + per_column)]) for at in range(first, len(amounts), per_column)]
        if not any(sums):
            continue
        weight = 1 / (per_column * 60 * (high - low))
        for row in heat[low:high]:
            for at, amount in enumerate(sums):
                row[at] += amount * weight
    for row in heat:
        row[:] = (round(rate, 1) if 0 < rate < 10 else round(rate) for rate in row)
        await asyncio.sleep(0)
    return heat
