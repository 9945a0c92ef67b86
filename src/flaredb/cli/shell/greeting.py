"""The first lines of a shell, which name the cluster and the data."""

from typing import TYPE_CHECKING

from flaredb import __version__
from flaredb.cli.shell.caller import ShellCaller
from flaredb.cli.terminal import echo
from flaredb.model.errors import FlareDBError
from flaredb.status.words import count

if TYPE_CHECKING:
    from flaredb.rpc.pd import PdClient

REGIONS_COUNTED = 1_000


def greet(caller: ShellCaller, uses_database: bool) -> None:
    """Print which cluster and data this is. If it does not answer, print that and go on: it may come back."""

    async def ask(pd: PdClient) -> str:
        stores = await pd.get_all_stores(exclude_tombstones=True)
        regions = await pd.scan_regions(b"", b"", REGIONS_COUNTED)
        more = "at least " if len(regions) == REGIONS_COUNTED else ""
        return f"{count(len(stores), 'store')}, {more}{count(len(regions), 'region')}"

    try:
        what = str(caller.ask_pd(ask))
    except FlareDBError as error:
        what = f"the cluster does not answer: {error}"
    echo(f"flaredb {__version__}   {what}   help lists the commands, Tab completes")
    if not uses_database:
        echo("Commands use raw data, which programs that use flaredb.open do not see.")
