"""``flaredb pd``: one placement driver, with the flags that users of pd-server know."""

from pathlib import Path
from typing import Any

import click

from flaredb.cli.flags import comma_list
from flaredb.cli.lazy import LazyCommands

PLACES = {
    "cacert": "security.cacert-path",
    "split_keys": "bootstrap.split-keys",
    "initial_stores": "bootstrap.stores",
    "isolation_level": "replication.isolation-level",
}
"""Flag -> the setting that it overrides, if not one of the same name."""


@click.group(
    cls=LazyCommands,
    places={"recover": ("flaredb.cli.pd_recover:recover", "rebuild PD from what is left of it")},
    invoke_without_command=True,
    short_help="run one member of the placement driver (PD)",
)
@click.option("--name", help="name of this member  [default: pd]")
@click.option("--client-urls", metavar="URL", help="address to listen on  [default: http://127.0.0.1:2379]")
@click.option("--advertise-client-urls", metavar="URL", help="address that clients and stores are told to use")
@click.option("--raw-client-urls", metavar="URL", help="address to listen on for TiKV's raw clients only")
@click.option("--advertise-raw-client-urls", metavar="URL", help="address that those clients are told to use")
@click.option("--txn-client-urls", metavar="URL", help="address to listen on for TiKV's transactional clients only")
@click.option("--advertise-txn-client-urls", metavar="URL", help="address that those clients are told to use")
@click.option("--peer-urls", metavar="URL", help="address to listen on for other members  [default: client port + 1]")
@click.option("--advertise-peer-urls", metavar="URL", help="address that other members are told to use")
@click.option("--initial-cluster", metavar="N1=URL1,N2=URL2", help="members of a new group and their peer URLs")
@click.option("--join", metavar="URLS", help="client URLs of a running PD to join with an empty data directory")
@click.option("--data-dir", metavar="DIR", help="where the state is kept  [default: default.NAME]")
@click.option("--labels", metavar="K=V,K=V", help="location, such as zone=east,host=h1")
@click.option("--config", type=click.Path(path_type=Path), metavar="FILE", help="TOML file; flags win over it")
@click.option("--cacert", metavar="FILE", help="certificate of the CA, for TLS")
@click.option("--cert", metavar="FILE", help="this process's certificate")
@click.option("--key", metavar="FILE", help="its private key")
@click.option("--insecure", is_flag=True, default=None, help="let other machines connect without certificates")
@click.option("-L", "--log-level", metavar="LEVEL", help="trace, debug, info, warn, error or fatal  [default: info]")
@click.option("--log-file", metavar="FILE", help="log here instead of to standard error")
@click.option(
    "--split-keys",
    type=comma_list,
    metavar="K1,K2",
    help="regions of a new cluster: split at these keys (text or hex:..)",
)
@click.option("--initial-stores", type=int, metavar="N", help="stores to wait for before placing these regions")
@click.option("--isolation-level", metavar="LEVEL", help="host or address: replicas of a new cluster never share one")
@click.option("--ready-file", metavar="FILE", help="write addresses and process id here once serving")
@click.pass_context
def pd(context: click.Context, /, config: Path | None, **flags: Any) -> int:
    """Run one placement driver (PD) until SIGTERM."""
    if context.invoked_subcommand is not None:
        return 0
    for flag in ("join", "initial-cluster", "data-dir"):
        if flags[flag.replace("-", "_")] == "":  # usually a variable that was not set
            raise click.UsageError(f"--{flag} is empty, which could start a new cluster: give a value, or leave it out")
    from flaredb.cli.flags import labels, tables_of
    from flaredb.cli.serving import serve
    from flaredb.cli.startup import begin_server
    from flaredb.server.settings.settings import load_pd_settings
    from flaredb.support.parent import end_with_parent

    begin_server()
    flags["labels"] = labels(flags["labels"])
    settings = load_pd_settings(config, tables_of(flags, PLACES))
    end_with_parent()
    from flaredb.server.exit_advice import pd_advice
    from flaredb.server.pd.node import run_pd

    return serve(run_pd, settings, settings.data_path, pd_advice)
