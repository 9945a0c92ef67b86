"""The file formats of ``table import`` and ``table export``."""

import click

from flaredb.cli.kv.formats import FORMATS
from flaredb.cli.table.pgcsv import PGCSV
from flaredb.client.tables.arrow import require_pyarrow
from flaredb.model.errors import FlareDBError

PARQUET = "parquet"

format_option = click.option(
    "--format",
    "form",
    type=click.Choice((*FORMATS, PARQUET, PGCSV)),
    help="file format; pgcsv is the csv of PostgreSQL and DuckDB  [default: by the file's extension]",
)


def is_parquet(file: str, form: str | None) -> bool:
    """Whether a file is Parquet, by --format or its name. Errors: FlareDBError if so, and pyarrow is missing."""
    if form != PARQUET and (form or not file.lower().endswith((".parquet", ".pq"))):
        return False
    try:
        require_pyarrow()
    except ImportError as error:
        raise FlareDBError(str(error)) from error
    return True
