"""Draws throughput against stores: python -m bench scaling_plot [--points FILE].

``python -m bench spread --save`` adds measured points to the file, and ``python -m bench placement growth --save``
simulated ones. The plot is written beside it, as SVG.
"""

from __future__ import annotations

import argparse
import json
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from bench.harness.machine import ROOT

POINTS = ROOT / "bench/results/scaling.json"
BASE_STORES = 3
COLOURS = "#0072b2", "#009e73", "#cc79a7", "#d9622b", "#e69f00", "#56b4e9", "#000000"
GREY = "#666666"


class Point(NamedTuple):
    """Calls a second on so many stores, and on three with the same clients."""

    work: str
    is_measured: bool
    stores: int
    rate: float
    base_rate: float


def read_points(path: Path) -> list[Point]:
    """In the order of their fields."""
    return sorted(Point(**each) for each in json.loads(path.read_text(encoding="utf-8")))


def save_point(path: Path, point: Point) -> None:
    """Add a point. It replaces one of the same work, kind and number of stores."""
    points = [each for each in read_points(path) if each[:3] != point[:3]] if path.exists() else []
    points.append(point._replace(rate=round(point.rate, 1), base_rate=round(point.base_rate, 1)))
    lines = ",\n".join(json.dumps(each._asdict()) for each in sorted(points))
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"[\n{lines}\n]\n", encoding="utf-8")


def add_save_option(parser: argparse.ArgumentParser) -> None:
    """``--save [FILE]``."""
    about = f"keep the results for scaling_plot, by default in {POINTS.relative_to(ROOT)}"
    parser.add_argument("--save", type=Path, nargs="?", const=POINTS, metavar="FILE", help=about)


def draw(points: list[Point], path: Path) -> None:
    """Measured and simulated points get a panel each, because the model's range would hide the measured one."""
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    works = sorted({point.work for point in points})
    kinds = sorted({point.is_measured for point in points}, reverse=True)
    figure = Figure(figsize=(4.6 * len(kinds), 3.7), layout="constrained")
    for axes, is_measured in zip(figure.subplots(1, len(kinds), squeeze=False)[0], kinds, strict=True):
        own = [point for point in points if point.is_measured == is_measured]
        for work, series in groupby(own, key=lambda point: point.work):
            gains = {BASE_STORES: 1.0} | {point.stores: point.rate / point.base_rate for point in series}
            colour, last = COLOURS[works.index(work) % len(COLOURS)], max(gains)
            axes.plot(
                list(gains),
                list(gains.values()),
                "o-" if is_measured else "o--",
                color=colour,
                markerfacecolor=colour if is_measured else "white",
                label=f"{work}: {gains[last]:.{int(gains[last] < 10)}f} on {last}",
            )
        ticks = sorted({BASE_STORES, *(point.stores for point in own)})
        axes.plot(ticks, [each / BASE_STORES for each in ticks], ":", color=GREY, linewidth=1, label="linear")
        axes.set_title("Measured: real processes" if is_measured else "Simulated: real PD, modelled stores")
        axes.set(xlabel="stores", ylabel="throughput ÷ that of three stores")
        if is_measured:
            axes.set_ylim(0)
        else:
            axes.set(xscale="log", yscale="log")
            axes.yaxis.set_major_formatter("{x:g}")
        axes.set_xticks(ticks, list(map(str, ticks)))
        axes.minorticks_off()
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(frameon=False, loc="upper left", fontsize=9)
    with rc_context({"svg.hashsalt": "flaredb", "svg.fonttype": "none"}):  # the same points give the same file
        figure.savefig(path, metadata={"Date": None})


def main(argv: list[str] | None = None) -> None:
    """Write the plot."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--points", type=Path, default=POINTS, metavar="FILE")
    path = parser.parse_args(argv).points
    try:
        points = [point for point in read_points(path) if point.base_rate]
    except (OSError, ValueError, TypeError) as error:
        parser.error(f"{path} cannot be read: {error}")
    if not points:
        parser.error(f"{path} has no points")
    draw(points, path.with_suffix(".svg"))
    print(f"The plot is in {path.with_suffix('.svg')}.")
