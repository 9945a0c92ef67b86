"""FlareDB against etcd, figure by figure: medians over the rounds, and ratios of the same round."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Any


def middle(rounds: Sequence[dict[str, float]], figure: str) -> float:
    """Median over the rounds of one side."""
    return statistics.median(each[figure] for each in rounds)


def ratio(row: dict[str, Any], figure: str) -> float:
    """Median of FlareDB's figure divided by etcd's of the same round."""
    pairs = zip(row["ours"], row["theirs"], strict=True)
    return float(statistics.median(ours[figure] / theirs[figure] for ours, theirs in pairs if theirs[figure]))


def spread(row: dict[str, Any], figure: str) -> tuple[float, float]:
    """Lowest and highest ratio of a round."""
    ratios = [a[figure] / b[figure] for a, b in zip(row["ours"], row["theirs"], strict=True) if b[figure]]
    return min(ratios), max(ratios)


def rounded(row: dict[str, Any], figure: str) -> tuple[str, str, str]:
    """The ratio, and its lowest and highest round. They have two decimals only if the rounds differ by little."""
    low, high = spread(row, figure)
    decimals = 2 if high - low < 0.1 or low < 0.2 else 1
    return f"{ratio(row, figure):.{decimals}f}", f"{low:.{decimals}f}", f"{high:.{decimals}f}"


def with_spread(row: dict[str, Any], figure: str) -> str:
    """A table's cell, such as ``1.1 (0.7 to 1.4)``."""
    return "{} ({} to {})".format(*rounded(row, figure))
