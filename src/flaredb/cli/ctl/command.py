"""``flaredb ctl``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.grammar import LazyGroup

_HERE = "flaredb.cli.ctl"


@click.group(
    cls=LazyGroup,
    short_help="inspect and manage a cluster in detail",
    context_settings={"help_option_names": ["-h", "--help"]},
    places={
        "machine": (f"{_HERE}.machine:machine", "machines with all their stores: show, drain"),
        "store": (f"{_HERE}.store:store", "stores: show, drain, label, limit"),
        "region": (f"{_HERE}.region:region", "regions: show, find by key, split, check"),
        "operator": (f"{_HERE}.operator:operator", "moves under way: show, add, remove"),
        "scheduler": (f"{_HERE}.scheduler:scheduler", "schedulers that balance the cluster: show, add, remove, pause"),
        "config": (f"{_HERE}.config:config", "settings: show, set"),
        "rights": (f"{_HERE}.rights:rights", "rights by prefix: show, grant, revoke, enable"),
        "client": (f"{_HERE}.client:client", "clients: show the busiest, limit, unlimit"),
        "hold": (f"{_HERE}.hold:hold", "what delays garbage collection or the backup: show, end"),
        "why": (f"{_HERE}.why:why", "why something is or is not happening"),
        "check": (f"{_HERE}.check:check", "look for damage in all data now"),
        "compact": (f"{_HERE}.compact:compact", "give back the disk space of deleted rows now"),
        "unsafe": (f"{_HERE}.unsafe:unsafe", "give up stores that are lost for good, and what only they had"),
        "cluster": (f"{_HERE}.cluster:cluster", "the cluster's id and size"),
        "member": (f"{_HERE}.member:member", "the members of PD: show, add, delete, leader"),
        "pd": (f"{_HERE}.pd_backup:pd", "back up what only PD knows"),
        "health": (f"{_HERE}.cluster:health", "whether PD's members are healthy"),
        "ping": (f"{_HERE}.cluster:ping", "how long PD takes to answer"),
        "ready": (f"{_HERE}.cluster:ready", "whether a process serves"),
    },
)
def ctl() -> None:
    """Inspect and manage a cluster, as pd-ctl does.

    It prints tables on a terminal, tab-separated values with a header row into a pipe, and JSON with -o json. Keys are
    written as text, b'...', hex:00ff or b64:AP8=. The exit status is 0 only if what was asked for was done. There is no
    interactive mode: run it once for each command.
    """
