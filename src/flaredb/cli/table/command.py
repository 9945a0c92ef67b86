"""``flaredb table``: the group of its commands. Each is imported only when it is called."""

import click

from flaredb.cli.grammar import LazyGroup
from flaredb.cli.lazy import Places

_HERE = "flaredb.cli.table"

COMMANDS: Places = {
    "list": (f"{_HERE}.describe:list_", "list the tables"),
    "show": (f"{_HERE}.describe:show", "print the fields and indexes of a table"),
    "get": (f"{_HERE}.read:get", "print the row that has a key"),
    "scan": (f"{_HERE}.read:scan", "print rows in the order of the key, or of an index"),
    "put": (f"{_HERE}.write:put", "change fields of one row, or add a row"),
    "delete": (f"{_HERE}.write:delete", "delete the row that has a key"),
    "export": (f"{_HERE}.exporting:export", "export a table to a csv or jsonl file"),
    "import": (f"{_HERE}.importing:import_", "import the rows of a csv, tsv or jsonl file"),
    "check": (f"{_HERE}.describe:check", "compare a table with its indexes"),
    "drop": (f"{_HERE}.write:drop", "remove a table with its rows and indexes"),
    "rollback": (f"{_HERE}.describe:rollback", "lower the version of a table again"),
}


@click.group(
    cls=LazyGroup,
    places=COMMANDS,
    short_help="read, correct, export and import the rows of tables",
    context_settings={"help_option_names": ["-h", "--help"]},
)
def table() -> None:
    """Work with the tables that programs declare with db.table, without their code:

    \b
      flaredb table list --db ./shop
      flaredb table import books books.csv --db ./shop
      flaredb table scan books --limit 10 --db ./shop

    Only the application can upgrade a row of an older version, so these commands show and copy such a row as it is
    stored, with its version.
    """
