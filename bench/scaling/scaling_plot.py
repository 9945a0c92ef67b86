"""Draws throughput against stores: python -m bench scaling_plot [--points FILE].

``python -m bench scaling --save`` adds points to the file. The plot is written beside it, as SVG.
"""

import argparse
import json
from itertools import cycle, groupby
from pathlib import Path
from typing import NamedTuple

from bench.harness.machine import ROOT

POINTS = ROOT / "bench/results/scaling.json"
BASE_STORES = 3
COLOURS = "#0072b2", "#009e73", "#cc79a7", "#d9622b"
GREY = "#666666"


class Point(NamedTuple):
    """Calls a second on so many stores, and on three with as many clients for each store."""

    work: str
    stores: int
    rate: float
    base_rate: float


def read_points(path: Path) -> list[Point]:
    """In the order of their fields."""
    return sorted(Point(**each) for each in json.loads(path.read_text(encoding="utf-8")))


def save_point(path: Path, point: Point) -> None:
    """Add a point. It replaces one of the same work and number of stores."""
    points = [each for each in read_points(path) if each[:2] != point[:2]] if path.exists() else []
    points.append(point._replace(rate=round(point.rate, 1), base_rate=round(point.base_rate, 1)))
    lines = ",\n".join(json.dumps(each._asdict()) for each in sorted(points))
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"[\n{lines}\n]\n", encoding="utf-8")


def add_save_option(parser: argparse.ArgumentParser) -> None:
    """``--save [FILE]``."""
    about = f"keep the results for scaling_plot, by default in {POINTS.relative_to(ROOT)}"
    parser.add_argument("--save", type=Path, nargs="?", const=POINTS, metavar="FILE", help=about)


def draw(points: list[Point], path: Path) -> None:
    """One line for each workload."""
    from matplotlib import rc_context
    from matplotlib.figure import Figure

    figure = Figure(figsize=(6.2, 3.6), layout="constrained")
    axes, ticks = figure.subplots(), sorted({BASE_STORES, *(point.stores for point in points)})
    axes.plot(ticks, [each / BASE_STORES for each in ticks], ":", color=GREY, linewidth=1, label="ideal")
    for colour, (work, series) in zip(cycle(COLOURS), groupby(points, key=lambda point: point.work)):
        gains = {BASE_STORES: 1.0} | {point.stores: point.rate / point.base_rate for point in series}
        label = f"{work}: {gains[max(gains)]:.1f} times on {max(gains)} servers"
        axes.plot(list(gains), list(gains.values()), "o-", color=colour, label=label)
    axes.set_title("Throughput as servers and clients are added (simulated)", fontsize=11)
    axes.set(xlabel="servers (stores), each with one core", ylabel="times the rate of three servers", xticks=ticks)
    axes.set_ylim(0)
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
