"""``flaredb server``: one store, with the flags that users of tikv-server know."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from flaredb.server.settings.settings import StoreSettings

PLACES = {
    "pd_endpoints": "pd.endpoints",
    "addr": "server.addr",
    "advertise_addr": "server.advertise-addr",
    "status_addr": "server.status-addr",
    "advertise_status_addr": "server.advertise-status-addr",
    "peer_addr": "server.peer-addr",
    "advertise_peer_addr": "server.advertise-peer-addr",
    "labels": "server.labels",
    "data_dir": "storage.data-dir",
    "accept_older_copy": "storage.accept-older-copy",
    "cacert": "security.ca-path",
}
"""Flag -> the setting that it overrides, if not one of the same name."""


@click.command(short_help="run one store")
@click.option("--pd-endpoints", "--pd", metavar="H1:P1,H2:P2", help="where PD is  [default: 127.0.0.1:2379]")
@click.option("-A", "--addr", metavar="HOST:PORT", help="gRPC for clients  [default: 127.0.0.1:20160]")
@click.option("--advertise-addr", metavar="HOST:PORT", help="address for clients, if they cannot use addr")
@click.option("--status-addr", metavar="HOST:PORT", help="HTTP: metrics, status  [default: 127.0.0.1:20180]")
@click.option("--advertise-status-addr", metavar="HOST:PORT", help="the same for status-addr")
@click.option("--peer-addr", metavar="HOST:PORT", help="Raft between stores  [default: addr, ten ports further on]")
@click.option("--advertise-peer-addr", metavar="HOST:PORT", help="the same for peer-addr")
@click.option("-s", "--data-dir", metavar="DIR", help="where the data is kept  [default: flaredb-store]")
@click.option("--accept-older-copy", is_flag=True, default=None, help="last resort: serve an older copy, losing writes")
@click.option("-C", "--config", type=click.Path(path_type=Path), metavar="FILE", help="TOML file; flags win over it")
@click.option("--profile", metavar="NAME", help="tikv: TiKV's defaults instead of FlareDB's")
@click.option("--labels", metavar="K=V,K=V", help="location, such as zone=east, for the placement of replicas")
@click.option("--cacert", metavar="FILE", help="certificate of the CA, for TLS")
@click.option("--cert", metavar="FILE", help="this process's certificate")
@click.option("--key", metavar="FILE", help="its private key")
@click.option("--insecure", is_flag=True, default=None, help="let other machines connect without certificates")
@click.option("-L", "--log-level", metavar="LEVEL", help="trace, debug, info, warn, error or fatal  [default: info]")
@click.option("-f", "--log-file", metavar="FILE", help="log here instead of to standard error")
@click.option("--ready-file", metavar="FILE", help="write addresses and process id here once serving")
@click.option(
    "--processes", type=click.IntRange(1, 10), metavar="N", help="run N stores on this machine, a core for each"
)
@click.option("--memory-usage-limit", metavar="SIZE", help="for all stores  [default: a quarter of the machine's]")
@click.pass_context
def server(context: click.Context, /, config: Path | None, processes: int | None, **flags: Any) -> int:
    """Run one store until SIGTERM.

    With --processes, run several stores on consecutive ports, in DIR/store-1, DIR/store-2 and so on. They have the
    label host, so that the replicas of a region are on different machines if there are any. A store that ends is
    started again.
    """
    from flaredb.cli.flags import comma_list, labels, tables_of
    from flaredb.cli.serving import serve
    from flaredb.cli.startup import begin_server
    from flaredb.parent import end_with_parent
    from flaredb.server.settings.fitting import load_fitted_settings
    from flaredb.server.settings.settings import load_store_settings

    begin_server()
    flags["pd_endpoints"] = comma_list(flags["pd_endpoints"])
    flags["labels"] = labels(flags["labels"])
    load = load_fitted_settings if processes is None else load_store_settings
    settings = load(config, tables_of(flags, PLACES))
    end_with_parent()
    if processes is not None:
        return _run_several(context, settings, processes)
    from flaredb.local.store_processes import check_single
    from flaredb.server.exit_advice import store_advice
    from flaredb.server.store.node import run_store

    check_single(settings)
    return serve(run_store, settings, settings.storage.data_dir, store_advice)


def _run_several(context: click.Context, settings: StoreSettings, count: int) -> int:
    """Run this command once for each store."""
    import asyncio

    from flaredb.local import store_processes
    from flaredb.server.observe.logs import setup_logging
    from flaredb.server.settings.memory import budget_of_each, warn_of_excess

    store_processes.check(settings, count)
    memory = {"memory-usage-limit": str(budget_of_each(settings.memory_usage_limit_bytes, count))}
    given: list[str] = []
    for parameter in context.command.params:
        value = context.params.get(parameter.name or "")
        if value is not None and parameter.name != "processes":
            given += [parameter.opts[-1]] if value is True else [parameter.opts[-1], str(value)]
    own = (store_processes.flags_of(settings, number) | memory for number in range(1, count + 1))
    commands = [["server", *given, *(f"--{name}={value}" for name, value in flags.items())] for flags in own]
    setup_logging(settings.log.level, None, settings.log.format)
    warn_of_excess(settings.memory_usage_limit_bytes)
    return asyncio.run(store_processes.keep_running(commands))
