"""How PD spreads load, by simulation: python -m bench placement [SCENARIO ...] [--hosts 3x16] [--work puts] [--zones].

Without a scenario it runs them all, with and without zones. model.py says what is modelled.
"""

import argparse
import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path

from bench.harness.reporting import Table
from bench.placement.model import Model
from bench.placement.scenarios import SCENARIOS, Setup, drawn, layout
from bench.placement.workloads import WORKS

SMALL, LARGE, HUGE = (3, 4), (3, 16), (10, 20)
ALL_RUNS = [
    *product(["ramp"], [SMALL, LARGE, HUGE], ["gets", "puts", "tenants"]),
    *product(["pause", "steady"], [SMALL, LARGE], ["tenants"]),
    *product(["relief", "returning"], [(3, 1), SMALL], ["gets"]),
    ("imports", (4, 1), "transfers"),
    ("absent", (12, 1), "mixed"),
    *product(["daily"], [SMALL], ["tenants", "transfers"]),
    ("dip", SMALL, "inserts"),
    *product(["warm", "slow_host", "host_down"], [SMALL, LARGE], ["mixed"]),
    ("growth", LARGE, "transfers"),
]


def plot(model: Model, title: str, path: Path) -> None:
    """Draw the rate, and each store's load, over time."""
    from matplotlib.figure import Figure

    seconds, rates, loads = zip(*model.history, strict=True)
    minutes = [each / 60 for each in seconds]
    figure = Figure(figsize=(8, 5), layout="constrained")
    above, below = figure.subplots(2, sharex=True, height_ratios=(1, 2))
    above.plot(minutes, rates, color="#d9622b")
    above.set(title=f"{title} (simulated)", ylabel="calls a second", ylim=0)
    below.plot(minutes, loads, linewidth=0.8)
    below.set(xlabel="minutes", ylabel="each store's core, without\nthe fixed cost of batches", ylim=(0, 1))
    path.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(path)


def _hosts(text: str) -> tuple[int, int]:
    found = re.fullmatch(r"(\d+)x([1-9]\d*)", text)
    if found is None or int(found[1]) < 3:
        raise argparse.ArgumentTypeError(f"{text!r} is not three or more hosts times their stores, such as 3x16")
    return int(found[1]), int(found[2])


def _runs(given: argparse.Namespace) -> Iterator[tuple[str, Setup]]:
    if given.draw:
        yield from product(given.scenarios or ["ramp"], map(drawn, given.seeds))
        return
    chosen = list(product(given.scenarios, given.hosts, given.work))
    for (name, hosts, work), zones, seed in product(
        chosen or ALL_RUNS, [given.zones] if chosen else [False, True], given.seeds
    ):
        machines = layout(*hosts, zones=zones, share=given.share)
        yield name, Setup(machines, work, seed, given.callers, given.mib, not given.tikv_clients)


def main(argv: list[str] | None = None) -> None:
    """Print a line and write a plot for each run."""
    scenarios = "\n".join(f"{name:11}{each.__doc__}" for name, each in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        prog="python -m bench placement",
        description=__doc__,
        epilog=scenarios,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO")
    parser.add_argument("--hosts", nargs="+", type=_hosts, default=[SMALL], help="hosts x the stores of each; 3x4")
    parser.add_argument("--work", nargs="+", choices=WORKS, default=["mixed"], help="mixed has 20%% puts")
    parser.add_argument("--zones", action="store_true", help="label the hosts with zones")
    parser.add_argument("--seeds", nargs="+", type=int, default=[1], help="one run for each")
    parser.add_argument("--draw", action="store_true", help="let each seed choose the hosts and the work")
    parser.add_argument("--callers", type=int, default=0, help="clients with one call each; 256 for each store")
    parser.add_argument("--share", type=float, default=1.0, help="of a core for each store and PD, as in bench spread")
    parser.add_argument("--mib", type=int, default=800, help="the size of the database")
    parser.add_argument("--plots", type=Path, default=Path("build/placement"), help="the directory for the plots")
    parser.add_argument("--tikv-clients", action="store_true", help="they ask PD for every timestamp")
    given = parser.parse_args(argv)
    if unknown := set(given.scenarios) - SCENARIOS.keys():
        parser.error(f"there is no scenario {min(unknown)}; there are {', '.join(SCENARIOS)}")
    if not 0.04 <= given.share <= 1 or given.callers < 0 or given.mib < 1:
        parser.error("--share must be from 0.04 to 1, and --callers and --mib above 0")
    costs = "MiB copied:>12,", "PD's scheduling:>17.1%", "longest step, ms:>18.0f"
    table = Table("simulated:<52", "figure:>7.2f", "per s:>11,.0f", "regions:>9", *costs)
    table.print_head()
    for name, setup in _runs(given):
        model, figure = SCENARIOS[name](setup)
        title = (
            f"{name}, {setup.stores} stores{' in zones' * bool(setup.hosts[0].zone)}, {setup.work}, seed {setup.seed}"
        )
        pd = model.pd_s * 1000 / model.now_ms, model.longest_step_s * 1000
        table.print_row(title, figure, model.rate, len(model.regions), model.copied_mib, *pd)
        plot(model, title, given.plots / (re.sub(r"\W+", "-", title) + ".png"))
    print(f"The plots are in {given.plots}.")
