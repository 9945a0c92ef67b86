"""``python -m bench WHAT ...``: measurements anyone can run; ``python -m bench WHAT --help`` tells the options."""

import importlib
import sys

FOLDERS = {
    "applications": {
        "workers": "worker processes with a synchronous client each, against PostgreSQL, MongoDB and etcd",
        "orders": "an application in the manner of TPC-C, in three layouts of regions, against PostgreSQL",
    },
    "calls": {
        "directory": "a database in a directory beside sqlite3, or its start beside another version",
        "data": "Arrow, corrections and Parquet beside a scan of the same table",
        "profile": "where a store's time goes",
    },
    "scaling": {
        "scaling": "throughput against stores, simulated with a core for each process",
        "spread": "a loaded database grows from three stores to six or more, beside one that does not",
        "hot_reads": "a key that everybody reads, from its leader and from all replicas",
        "scaling_plot": "draw throughput against stores, from what scaling has saved",
        "store_costs": "the CPU time of a read, a write, a log entry and a sync, at a leader and a follower",
        "growth": "20 GiB in a store with 1 GiB of memory: a restart, more machines, and the replacement of one",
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
    "ab": {
        "ab": "two versions of FlareDB against each other, or an optimisation on and off",
    },
}
MEASUREMENTS = {name: f"bench.{folder}.{name}" for folder, names in FOLDERS.items() for name in names}


def main(argv: list[str] | None = None) -> None:
    """Run one of them."""
    argv = sys.argv[1:] if argv is None else argv
    name = argv[0] if argv else "--help"
    if name in ("--help", "-h"):
        print(__doc__)
        for folder, names in FOLDERS.items():
            print(f"\n{folder}/: {importlib.import_module(f'bench.{folder}').__doc__}")
            print(*(f"  {each:18} {about}" for each, about in names.items()), sep="\n")
        return
    if name not in MEASUREMENTS:
        raise SystemExit(f"no measurement {name!r}; there are {', '.join(MEASUREMENTS)}")
    importlib.import_module(MEASUREMENTS[name]).main(argv[1:])


if __name__ == "__main__":
    main()
