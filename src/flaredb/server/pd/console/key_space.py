"""The key space for the console: regions in the order of their keys, where their replicas are, and their traffic.

Pure: the page calls it in a thread, because a large cluster takes some tens of milliseconds.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Any

from flaredb.model.keys import decode_memcomparable
from flaredb.model.notation import shown_key
from flaredb.pd.cluster.heat import REPORT_MINUTES_MAX, REPORT_SECONDS
from flaredb.pd.cluster.region_tree import RegionRecord

ROWS_MAX = 160
"""If there are more regions, a row stands for several neighbouring ones."""

COLUMNS_MAX = 240
"""If there are more minutes, a column stands for several."""

KEY_CHARACTERS_MAX = 200

History = Sequence[tuple[bytes, Sequence[float]]]
"""Ranges of keys, and what was read or written there in each minute (pd/cluster/heat.py)."""


def key_space(records: Sequence[RegionRecord], history: History, minutes: int) -> dict[str, Any]:
    """Rows of regions, with the rate of each column of minutes in units per second."""
    per_row = max(1, -(-len(records) // ROWS_MAX))
    rows = [records[at : at + per_row] for at in range(0, len(records), per_row)]
    per_column = max(1, -(-minutes // COLUMNS_MAX))
    heat = _heat([row[0].region.start_key for row in rows], history, minutes, per_column)
    return {
        "regions": len(records),
        "column_minutes": per_column,
        "rows": [{**_row(row), "heat": rates} for row, rates in zip(rows, heat, strict=True)],
    }


def key_label(key: bytes) -> str:
    """A region's bound for people. Transactional keys are shown as the client knows them."""
    try:
        text = f"{shown_key(decode_memcomparable(key))} (txn)"
    except ValueError:
        text = shown_key(key)
    return text if len(text) <= KEY_CHARACTERS_MAX else f"{text[:KEY_CHARACTERS_MAX]}…"


def _row(records: Sequence[RegionRecord]) -> dict[str, Any]:
    first, last = records[0].region, records[-1].region
    replicas: dict[int, dict[str, int]] = {}
    for record in records:
        for peer in record.region.peers:
            place = replicas.setdefault(peer.store_id, {"held": 0, "led": 0, "lagging": 0, "down": 0})
            place["held"] += 1
            place["led"] += record.leader is not None and record.leader.id == peer.id
            place["down"] += record.is_down(peer.id)
            place["lagging"] += record.is_pending(peer.id) and not record.is_down(peer.id)
    return {
        "start": key_label(first.start_key) if first.start_key else "",
        "end": key_label(last.end_key) if last.end_key else "",
        "start_hex": first.start_key.hex(),
        "end_hex": last.end_key.hex(),
        "first_id": first.id,
        "regions": len(records),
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


def _heat(starts: Sequence[bytes], history: History, minutes: int, per_column: int) -> list[list[float]]:
    """Rates by row and column, the newest column last. A range that touches several rows is divided equally."""
    columns = -(-minutes // per_column)
    heat = [[0.0] * columns for _ in starts]
    if not starts:
        return heat
    for index, (start, amounts) in enumerate(history):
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
    return [[round(rate, 1) if 0 < rate < 10 else round(rate) for rate in row] for row in heat]
