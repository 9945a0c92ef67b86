"""``flaredb demo``: the command's options; the work is in cli/demo.py and cli/tour/."""

from pathlib import Path
from typing import Any

import click

from flaredb.cli.flags import comma_list


@click.command(short_help="start a temporary cluster on this machine")
@click.option("--tour", is_flag=True, help="show transactions and failures, verify the data, and exit")
@click.option("--tls", is_flag=True, help="use TLS, with new certificates")
@click.option("--stores", "store_count", type=click.IntRange(1, 64), metavar="N", help="number of stores  [default: 3]")
@click.option("--pd", "pd_count", type=click.IntRange(1, 9), metavar="N", help="number of PD members  [default: 1]")
@click.option("--split-keys", type=comma_list, metavar="K1,K2", help="split regions at these keys  [default: L]")
@click.option("--pd-port", type=click.IntRange(1, 65535), metavar="PORT", help="PD's port  [default: 2379 if free]")
@click.option("--data-dir", type=click.Path(path_type=Path), metavar="DIR", help="keep the data in this directory")
@click.option("--ready-file", type=click.Path(path_type=Path), metavar="FILE", help="write addresses here when ready")
@click.option("--config", type=click.Path(path_type=Path), metavar="FILE", help="TOML file for the stores")
def demo(**options: Any) -> int:
    """Start a cluster on this machine, and run it until Ctrl-C.

    It has stores, which hold the data, and the placement driver (PD), which tracks where the data is. The demo prints
    how to reach its database from Python and with commands. The data is deleted at the end, unless you give --data-dir.
    """
    from flaredb.cli.demo import DemoOptions, run_demo
    from flaredb.cli.startup import keep_files_private

    keep_files_private()
    return run_demo(DemoOptions(**options))
