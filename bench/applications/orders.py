"""An application against PostgreSQL: order entry in the manner of TPC-C. ``python -m bench orders``.

Worker processes run five kinds of serializable transaction without pauses, and both databases get the same calls.
FlareDB has three stores with the demo's settings. PostgreSQL has two standbys, one of which syncs each commit.
The sides take turns, each layout starts with new data, and at its end the books must balance.
A rate counts the transactions that succeed within the round. A call's time includes its retries, which end after 30 s.
Requests to stores and PD include those in the background, and are the median of seven transactions that run alone.

one      all tables are in one region
tenants  each warehouse has a view with its tables, and a region; the price list has another region, and
         new orders read it with a normal, checked read
tables   each table has a region, as in a large database
"""

import argparse
import signal
import statistics
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from bench.applications.orders_app import LAYOUTS, MIX, Scale, split_keys
from bench.applications.orders_process import Call
from bench.applications.workers import SOURCE, WARM_UP_SHARE, Child, Figures, parse_with_sides
from bench.harness.demo import pause
from bench.harness.flare_cluster import FlareCluster
from bench.harness.postgres_cluster import postgres_cluster
from bench.harness.reporting import Table, in_turns, middle, with_spread

CHILD = "bench.applications.orders_process"


class Side:
    """The workers of one database. They end with ``stack``."""

    def __init__(self, stack: ExitStack, name: str, source: Path, processes: int, **role: Any) -> None:
        """``role``: the arguments of ``work`` in orders_process.py."""
        self.name = name
        self.calls: list[Call] = []
        self.workers = [stack.enter_context(closing(Child(source, CHILD, worker=n, **role))) for n in range(processes)]
        for worker in self.workers:
            worker.receive()

    def start(self) -> None:
        _ask(self.workers, "start")

    def stop(self) -> None:
        """Wait for the running transactions, and add all since the start to ``calls``."""
        self.calls += [Call(*call) for calls in _ask(self.workers, "stop") for call in calls]

    def rate(self, from_s: float, to_s: float) -> float:
        """Of the transactions that succeeded in that time."""
        return sum(from_s <= call.ended_s < to_s and not call.error for call in self.calls) / (to_s - from_s)

    def run(self, seconds: float) -> Figures:
        """One round."""
        self.start()
        began_s = time.monotonic()
        pause(seconds)
        self.stop()
        return {"rate": self.rate(began_s, began_s + seconds)}

    def print_calls(self) -> None:
        """A table with a row for each kind of transaction. The times include those that failed."""
        figures = "calls:>8,", "median ms:>11,.0f", "longest ms:>12,.0f", "attempts:>10.2f", "client CPU ms:>15.1f"
        table = Table(f"  {self.name}:<16", *figures, "  timed out or failed:")
        table.print_head()
        for kind in (*MIX, "all"):
            if calls := [call for call in self.calls if kind in (call.kind, "all")]:
                took_ms = [(call.ended_s - call.began_s) * 1000 for call in calls]
                errors = Counter(call.error for call in calls if call.error)
                attempts = sum(call.attempts for call in calls) / max(len(calls) - errors.total(), 1)
                cpu_ms = statistics.fmean(call.cpu_s for call in calls) * 1000
                cells = len(calls), statistics.median(took_ms), max(took_ms), attempts, cpu_ms
                table.print_row(f"    {kind}", *cells, f"  {_listed(errors) or 'none'}")


def load(sides: Sequence[Side]) -> None:
    """Fill the databases. The audit also waits until these commits have released their locks."""
    _ask_each(sides, "load")
    check_books(sides)


def check_books(sides: Sequence[Side]) -> None:
    """Errors: SystemExit if those of a side do not balance."""
    for side, broken in zip(sides, _ask_each(sides, "audit"), strict=True):
        if broken:
            raise SystemExit(f"{side.name}: the books do not balance: {'; '.join(broken)}")


def _ask_each(sides: Sequence[Side], request: str) -> list[Any]:
    return _ask([side.workers[0] for side in sides], request)


def _ask(workers: Sequence[Child], request: str) -> list[Any]:
    for worker in workers:
        worker.send(request)
    return [worker.receive() for worker in workers]


def _listed(counts: dict[str, int]) -> str:
    return ", ".join(f"{count} {name}" for name, count in counts.items())


def _compare(layout: str, sides: list[Side], rounds: int, seconds: float) -> None:
    """Print each side's rate, and its ratio to the first."""
    for side in sides:
        side.run(seconds * WARM_UP_SHARE)
        side.calls.clear()
    runs = in_turns(sides, rounds, lambda side: side.run(seconds))
    for side in sides:
        side.print_calls()
    for side, own in runs.items():
        has_ratio = side is not sides[0] and middle(runs[sides[0]], "rate")
        ratio = f", ratio {with_spread({'ours': own, 'theirs': runs[sides[0]]}, 'rate')}" if has_ratio else ""
        print(f"{layout}, {side.name}: {middle(own, 'rate'):,.1f} a second{ratio}")


def _measure(layout: str, postgres_url: str, arguments: argparse.Namespace) -> None:
    """Only this layout's clusters run meanwhile, because even an idle one takes CPU time from the others."""
    role = {"processes": arguments.processes, "layout": layout, "warehouses": arguments.warehouses}
    bounds = split_keys(layout, Scale(arguments.warehouses))
    with ExitStack() as stack:
        sides, pds = [Side(stack, "PostgreSQL", SOURCE, url=postgres_url, **role)], {}
        for name, source in arguments.sources.items():
            cluster = stack.enter_context(FlareCluster(source=source, split_keys=bounds))
            sides.append(Side(stack, name, source, url=cluster.url, **role))
            pds[name] = cluster.pd
        load(sides)
        for name, requests in zip(pds, _ask_each(sides[1:], "requests"), strict=True):
            print(f"{layout}, {name}: requests of a transaction that runs alone")
            for kind, sent in requests.items():
                print(f"  {kind:<12}{sum(sent.values()):>4}: {_listed(sent)}", flush=True)
        _compare(layout, sides, arguments.rounds, arguments.seconds)
        check_books(sides)
        regions = ", ".join(f"{name} {pd.get('/regions')['count']}" for name, pd in pds.items())
        print(f"{layout}: the books balance; regions at the end: {regions}\n", flush=True)


def main(argv: list[str] | None = None) -> None:
    """Compare the sides in each layout."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=LAYOUTS)
    parser.add_argument("--warehouses", type=int, default=4)
    arguments = parse_with_sides(parser, argv, rounds=5, seconds=5)
    if arguments.warehouses <= 0:
        parser.error("--warehouses must be above 0")
    with ExitStack() as stack:
        # PostgreSQL would outlive this process, so SIGTERM must unwind the stack too.
        stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        url, version = stack.enter_context(postgres_cluster(arguments.postgres))
        print(
            f"PostgreSQL {version}; {arguments.processes} processes, {arguments.warehouses} warehouses, "
            f"{arguments.rounds} rounds of {arguments.seconds:g} s"
        )
        for layout in arguments.layouts:
            _measure(layout, url, arguments)


if __name__ == "__main__":
    main()
