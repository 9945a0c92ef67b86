"""``flaredb server``: one store, with the flags that users of tikv-server know."""

from pathlib import Path
from typing import Any

import click

from flaredb.support.parent import PROCESSES_VARIABLE, end_with_parent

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


def _checked_processes(_context: click.Context, _option: click.Parameter, text: str | None) -> Any:
    return None if text is None else parse_processes(text)


def parse_processes(text: str) -> Any:
    """The setting ``processes``, from its flag or variable. Errors: ConfigError."""
    from flaredb.model.sections import convert
    from flaredb.server.settings.settings import Processes

    return convert("processes", "processes", Processes, int(text) if text.strip().isdecimal() else text)


processes_option = click.option(
    "--processes",
    metavar="N|auto",
    envvar=PROCESSES_VARIABLE,
    callback=_checked_processes,
    help=f"run N stores on this machine, or one for each core; also {PROCESSES_VARIABLE}",
)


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
@processes_option
@click.option("--one-of-several", is_flag=True, hidden=True, help="this process is one of those of --processes")
@click.option("--memory-usage-limit", metavar="SIZE", help="for all stores  [default: a quarter of the machine's]")
@click.pass_context
def server(context: click.Context, /, config: Path | None, one_of_several: bool, **flags: Any) -> int:
    """Run one store until SIGTERM.

    With --processes, run several stores on the following ports, in DIR/store-1, DIR/store-2 and so on. A store that was
    in DIR becomes the first. They have the label host, so that the replicas of a region are on different machines if
    there are any. A store that ends is started again, unless it was removed from the cluster.
    """
    from flaredb.cli.flags import comma_list, labels, tables_of
    from flaredb.cli.serving import serve
    from flaredb.cli.startup import begin_server
    from flaredb.server.settings.fitting import load_fitted_settings
    from flaredb.server.settings.settings import load_store_settings

    begin_server()
    flags["pd_endpoints"] = comma_list(flags["pd_endpoints"])
    flags["labels"] = labels(flags["labels"])
    tables = tables_of(flags, PLACES)
    settings = load_store_settings(config, tables)
    end_with_parent()
    from flaredb.local import store_processes

    if not one_of_several and (count := store_processes.count_of(settings)):
        import asyncio

        from flaredb.local.supervisor import keep_running
        from flaredb.server.observe.logs import setup_logging

        setup_logging(settings.log.level, None, settings.log.format)
        return asyncio.run(keep_running(store_processes.prepare(settings, count, _arguments(context))))
    from flaredb.server.exit_advice import store_advice
    from flaredb.server.store.node import run_store

    return serve(run_store, load_fitted_settings(config, tables), settings.storage.data_dir, store_advice)


def _arguments(context: click.Context) -> list[str]:
    """This command, without --processes."""
    given = ["server"]
    for parameter in context.command.params:
        value = context.params.get(parameter.name or "")
        if value is not None and parameter.name not in ("processes", "one_of_several"):
            given += [parameter.opts[-1]] if value is True else [parameter.opts[-1], str(value)]
    return given
