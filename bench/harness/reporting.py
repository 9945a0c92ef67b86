"""How benchmarks compare and report: sides take turns, and a ratio pairs the figures of one round."""

import re
import statistics
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any


def turn_order[Side](sides: Iterable[Side], number: int) -> list[Side]:
    """The sides in the order of that round. Each goes first in turn, so that a drift of the machine cancels out."""
    order = list(sides)
    return [order[(number + at) % len(order)] for at in range(len(order))]


def in_turns[Side, Result](
    sides: Iterable[Side], rounds: int, measure: Callable[[Side], Result]
) -> dict[Side, list[Result]]:
    """Measure every side once in each round."""
    runs: dict[Side, list[Result]] = {side: [] for side in sides}
    for number in range(rounds):
        for side in turn_order(runs, number):
            runs[side].append(measure(side))
    return runs


def times_ms(call: Callable[[], object], count: int) -> list[float]:
    """Make a call so many times, and return how long each took."""
    took_ms = []
    for _ in range(count):
        began = time.perf_counter()
        call()
        took_ms.append((time.perf_counter() - began) * 1000)
    return took_ms


def percentile(values: Sequence[float], percent: int) -> float:
    """The value that so many percent are below."""
    return sorted(values)[min(len(values) * percent // 100, len(values) - 1)]


def summary(rounds: Sequence[dict[str, float]]) -> dict[str, float]:
    """The median of each figure over the rounds of one side, and the longest call of all."""
    return {name: middle(rounds, name) for name in rounds[0]} | {"max_ms": max(each["max_ms"] for each in rounds)}


def median_ratio(ours: Iterable[Any], theirs: Iterable[Any], figure: str | int | None = None) -> float:
    """The median of the rounds' ratios. A round is a number, or has one under the key or index ``figure``."""
    pairs = ((a, b) if figure is None else (a[figure], b[figure]) for a, b in zip(ours, theirs, strict=True))
    return float(statistics.median(a / b for a, b in pairs if b))


def middle(rounds: Sequence[dict[str, float]], figure: str) -> float:
    """Median over the rounds of one side."""
    return statistics.median(each[figure] for each in rounds)


def ratio(row: dict[str, Any], figure: str) -> float:
    """Median of our figure divided by theirs of the same round."""
    return median_ratio(row["ours"], row["theirs"], figure)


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


class Table:
    """Aligned columns, printed row by row, because a run is long."""

    def __init__(self, *columns: str) -> None:
        """A column is a title and a format, such as ``"per s:>9,.0f"``. Text takes only the alignment and width."""
        self._titles, self._formats = zip(*(column.rsplit(":", 1) for column in columns), strict=True)

    def print_head(self) -> None:
        """Print the titles."""
        self.print_row(*self._titles)

    def print_row(self, *cells: str | float) -> None:
        """Print a line. Its last cells may be left out."""
        forms = zip(cells, self._formats[: len(cells)], strict=True)
        texts = (format(cell, re.split("[,.]", form)[0] if isinstance(cell, str) else form) for cell, form in forms)
        print("".join(texts), flush=True)


def print_markdown(rows: Iterable[Mapping[str, object]]) -> None:
    """Print each row as soon as it is known. The keys are the titles of the columns."""
    for number, row in enumerate(rows):
        if not number:
            print(f"| {' | '.join(row)} |\n|{'---|' * len(row)}")
        print(f"| {' | '.join(map(str, row.values()))} |", flush=True)
