"""``flaredb kv``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.grammar import LazyGroup, data_option
from flaredb.cli.lazy import Places

_HERE = "flaredb.cli.kv"

COMMANDS: Places = {
    "get": (f"{_HERE}.read:get", "print the value of a key, or of several"),
    "put": (f"{_HERE}.write:put", "set the value of a key"),
    "delete": (f"{_HERE}.write:delete", "delete keys, or a range of keys"),
    "cas": (f"{_HERE}.write:cas", "compare and swap: write only if the value is as expected"),
    "increment": (f"{_HERE}.values:increment", "add to a counter"),
    "ttl": (f"{_HERE}.values:ttl", "print when a key expires"),
    "expire": (f"{_HERE}.values:expire", "let a key expire"),
    "persist": (f"{_HERE}.values:persist", "let a key never expire"),
    "scan": (f"{_HERE}.read:scan", "print the keys and values of a range, in order"),
    "count": (f"{_HERE}.read:count", "count the keys of a range"),
    "size": (f"{_HERE}.read:size", "estimate the keys and bytes of a range of a database"),
    "watch": (f"{_HERE}.watching:watch", "print the changes of a range as they happen"),
    "check-table": ("flaredb.cli.table.describe:check_table", "compare a table of a database with its indexes"),
    "import": (f"{_HERE}.importing:import_", "import a csv, tsv or jsonl file"),
    "export": (f"{_HERE}.exporting:export", "export a range to a csv or jsonl file"),
}


@click.group(
    cls=LazyGroup,
    places=COMMANDS,
    short_help="read and write data",
    context_settings={"help_option_names": ["-h", "--help"]},
)
@data_option
def kv() -> None:
    """Read and write the database that programs open with flaredb.open:

    \b
      flaredb kv put stock/tea 5 --db ./shop
      flaredb kv get stock/tea --db flaredb://127.0.0.1:2379

    Without --db, they use the database that FLAREDB_URL names.

    Write keys and values as text, or bytes as hex:6100, b64:YQA= or "b'a\\x00'" (with both kinds of quotes). A tuple
    key is written as "b'issues/'+('web', 10)". The exit status is 3 if a key has no value.
    """
