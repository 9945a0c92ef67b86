"""The database's workloads of ``make bench`` (compare.py): `flaredb.open` and client-go beside etcd.

Two clusters take turns with etcd in every round. One has default settings throughout. In the other the keys are
split into three regions, one led by each store, so that two transfers in three span two regions. transactions.py makes
the load.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from bench.calls import transactions
from bench.harness.etcd_cluster import EtcdCluster
from bench.harness.flare_cluster import FlareCluster
from bench.harness.load.generator import Figures
from bench.harness.reporting import turn_order

from flaredb.model.keys import encode_memcomparable

DEFAULT, THREE = "default settings", "three regions"


@dataclass(frozen=True, slots=True)
class Workload:
    """What transactions.py is asked for. ``ours`` and ``theirs`` are its sides."""

    name: str
    work: str
    in_flight: int
    ours: str = "1pc"
    theirs: str = "etcd"


WORKLOADS = (
    Workload("get, 1 in flight", "get", 1),
    Workload("get, 64 in flight", "get", 64),
    Workload("put, 1 in flight", "put", 1),
    Workload("put, 64 in flight", "put", 64),
    Workload("transfer, 1 in flight", "transfer", 1),
    Workload("transfer, 64 in flight", "transfer", 64),
    Workload("transfer among 200 accounts, 32 in flight", "contended", 32),
    Workload("transfer from client-go, async commit, 64 in flight", "transfer", 64, "go-async", "go-etcd"),
    Workload("transfer from client-go, two phases, 64 in flight", "transfer", 64, "go", "go-etcd"),
)


def compare_database(
    arguments: argparse.Namespace, binary: str, directory: Path, say: Callable[[str], None]
) -> dict[str, Any]:
    """Measure. Returns what it adds to results.json. Without Go, client-go's workloads are left out."""
    with ExitStack() as open_:
        go = transactions.build_go(Path(open_.enter_context(tempfile.TemporaryDirectory())))
        workloads = [each for each in WORKLOADS if go or each.ours not in transactions.GO_SIDES]
        etcd = open_.enter_context(EtcdCluster(directory / "etcd", binary))
        clusters = {layout: _start(open_, directory / str(at), layout) for at, layout in enumerate((DEFAULT, THREE))}
        transactions.fill_at(etcd.leader_address, "etcd")
        rows: dict[tuple[str, str], dict[str, Any]] = {
            (layout, each.name): {"name": f"{each.name}; {layout}", "ours": [], "theirs": []}
            for layout in clusters
            for each in workloads
        }
        for number in range(arguments.rounds):
            for each in workloads:
                sides = [
                    (layout, each.ours, cluster.pd_address, cluster.all_pids) for layout, cluster in clusters.items()
                ]
                sides.append(("etcd", each.theirs, etcd.leader_address, etcd.pids))
                found = {
                    name: _figures(transactions.measure(go, side, each.work, each.in_flight, address, pids, arguments))
                    for name, side, address, pids in turn_order(sides, number)
                }
                for layout in clusters:
                    rows[layout, each.name]["ours"].append(asdict(found[layout]))
                    rows[layout, each.name]["theirs"].append(asdict(found["etcd"]))
                rates = "   ".join(f"{name} {found[name].ops_per_s:>7,.0f}/s" for name, *_ in sides)
                say(f"round {number + 1}  {each.name:52} {rates}")
        regions = {layout: len(cluster.routes()) for layout, cluster in clusters.items()}
        return {"etcd": etcd.version, "database": list(rows.values()), "database_regions": regions}


def _start(open_: ExitStack, directory: Path, layout: str) -> FlareCluster:
    bounds = [f"hex:{encode_memcomparable(key).hex()}" for key in transactions.bounds()] if layout == THREE else []
    cluster = open_.enter_context(FlareCluster(directory, split_keys=bounds, has_defaults=True))
    transactions.fill_at(cluster.pd_address, "1pc")
    if layout == THREE:
        cluster.spread_leaders()
    return cluster


def _figures(found: dict[str, float]) -> Figures:
    """A call that fails ends the measurement, so there are no errors to count."""
    rate, operations, cpu = found["per_s"], int(found["operations"]), found["cpu_ms"]
    return Figures(rate, found["p50_ms"], found["p99_ms"], operations, 0, 0, cpu, 0.0, found["max_ms"])
