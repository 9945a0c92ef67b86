"""``flaredb kv check-table``."""

from __future__ import annotations

from dataclasses import asdict

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_NO
from flaredb.cli.kv.calls import Call, data_command
from flaredb.cli.kv.kinds import check_database_only
from flaredb.cli.notation import KEY


@data_command("check-table", is_bulk=True)
@click.argument("name")
@click.option("--view", type=KEY, metavar="PREFIX", help="the prefix of the view that has the table")
async def check_table(call: Call, name: str, view: bytes | None) -> int:
    """Compare the rows of a table with its indexes. Exit status 3 if they differ.

    It reads one snapshot and changes nothing, so programs can keep writing. It also shows the progress of
    unfinished index builds and rewrites.
    """
    from flaredb.client.tables import aio_check
    from flaredb.client.tables.stored import Layout
    from flaredb.status.words import count

    check_database_only(call)
    found = await aio_check.check_table(call.database, Layout(view or b"", name), call.timeout_s)
    verdict = "rows and indexes agree" if found else "rows and indexes differ: drop a wrong index, and build it again"
    lines = [
        f"table {name!r}: {count(found.rows, 'row')}",
        *(
            f"index {index!r}: {entries:,} {'entry' if entries == 1 else 'entries'}"
            for index, entries in found.entries.items()
        ),
        *found.unfinished,
        *found.problems,
        verdict,
    ]
    call.session.show(asdict(found), "\n".join(lines))
    return EXIT_DONE if found else EXIT_NO
