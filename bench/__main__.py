"""``python -m bench [WHAT] ...``: measurements anyone can run; ``python -m bench WHAT --help`` tells the options."""

from __future__ import annotations

import importlib
import sys

FOLDERS = {
    "comparison": {
        "compare": "FlareDB against etcd on this machine (the default; make bench)",
        "report": "rewrite the table and chart of the last comparison",
    },
    "applications": {
        "workers": "worker processes with a synchronous client each, against PostgreSQL, MongoDB and etcd",
        "orders": "an application in the manner of TPC-C, in three layouts of regions, against PostgreSQL",
    },
    "calls": {
        "rights": "what rights by prefix cost",
        "directory": "a database in a directory beside sqlite3, or its start beside another version",
        "data": "Arrow, corrections and Parquet beside a scan of the same table",
        "cold_start": "what a cold command of the command line costs",
    },
    "scaling": {
        "scaling": "throughput against stores, simulated with a core for each process",
        "spread": "a loaded database grows from three stores to six or more, beside one that does not",
        "hot_reads": "a key that everybody reads, from its leader and from all replicas",
        "scaling_plot": "draw throughput against stores, from what scaling has saved",
        "store_costs": "the CPU time of a read, a write, a log entry and a sync, at a leader and a follower",
        "partners": "the CPU time of an idle store among 18 stores, against that among three",
        "growth": "20 GiB in a store with 1 GiB of memory: a restart, more machines, and the replacement of one",
        "steady": "a large database under a constant load for half an hour: latency, lag, memory and disk",
    },
    "overload": {
        "overload": "goodput against offered load, up to five times the capacity",
        "relief": "twelve stores get twice the puts that their one region can serve, and spread them",
    },
    "placement": {
        "placement": "how PD spreads load over 12 to 200 stores, and keeps it there",
        "pd_scale": "PD's own CPU time with 100 stores and 100,000 regions",
    },
    "regions": {
        "moves": "moves between stores, and a move and a failover beside a sharded MongoDB",
        "idle": "the CPU time and memory of 10,000 idle regions",
        "many": "puts over many regions, against puts over three",
    },
    "faults": {
        "neighbour": "one client's gets and puts while others do their worst",
        "sick": "time without service while a store or PD is killed, frozen or has a sick disk",
        "network": "round trips and transfer times over slow links, beside etcd and plain TCP",
        "slow_disk": "how long writes take while some disks are slower than the others",
    },
    "backups": {
        "backup": "a backup under load, against a scan",
        "continuous_backup": "what a continuous backup costs writers, and how it catches up",
        "replay": "a restore from a continuous backup, against the time that writing took",
    },
    "components": {
        "profile": "where a store's time goes",
        "pd_regions": "time until a new PD leader knows all regions",
    },
    "ab": {
        "ab": "two versions of FlareDB against each other, or an optimisation on and off",
    },
}
MEASUREMENTS = {name: f"bench.{folder}.{name}" for folder, names in FOLDERS.items() for name in names}
DEFAULT = "compare"


def main(argv: list[str] | None = None) -> None:
    """Run one of them."""
    argv = sys.argv[1:] if argv is None else argv
    name = argv[0] if argv[:1] and not argv[0].startswith("-") else ""
    if argv[:1] in (["--help"], ["-h"]):
        print(__doc__)
        for folder, names in FOLDERS.items():
            print(f"\n{folder}/: {importlib.import_module(f'bench.{folder}').__doc__}")
            print(*(f"  {each:18} {about}" for each, about in names.items()), sep="\n")
        return
    if name and name not in MEASUREMENTS:
        raise SystemExit(f"no measurement {name!r}; there are {', '.join(MEASUREMENTS)}")
    importlib.import_module(MEASUREMENTS[name or DEFAULT]).main(argv[1:] if name else argv)


if __name__ == "__main__":
    main()
