"""``flaredb disk``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.lazy import LazyCommands

_HERE = "flaredb.cli.disk"


@click.group(
    cls=LazyCommands,
    places={
        "regions": (f"{_HERE}.regions:regions", "the replicas that the directory holds"),
        "get": (f"{_HERE}.rows:get", "the value of a key, as this store had it"),
        "scan": (f"{_HERE}.rows:scan", "the pairs of a range, as this store had them"),
        "export": (f"{_HERE}.exporting:export", "write the pairs of a range to a file for kv import"),
        "salvage": (f"{_HERE}.salvage:salvage", "copy what is readable of a damaged database directory"),
        "tombstone": (f"{_HERE}.regions:tombstone", "delete a replica that keeps the store from starting"),
    },
    context_settings={"help_option_names": ["-h", "--help"]},
)
def disk() -> None:
    """Read and repair the data directory of a stopped store, without a cluster.

    A single store may lack the newest writes, because a write needs only a majority of the replicas. So use these
    commands only for data that no running store has.
    """
