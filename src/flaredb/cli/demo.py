"""The demo: runs a whole cluster as processes on this machine until Ctrl-C, or runs the tour on such a cluster."""

import contextlib
import dataclasses
import fcntl
import json
import shutil
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from flaredb import __version__
from flaredb.cli.signals import Interrupted, StopSignals
from flaredb.cli.terminal import echo
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import PD_PORT, ClusterPlan, load_plan, new_plan, renewed_plan, with_kind_ports
from flaredb.local.ports import PortPicker, is_free
from flaredb.local.processes import Child, ChildFailed, Processes
from flaredb.local.waiting import pause
from flaredb.model.errors import ConfigError
from flaredb.model.pythons import require_binding

DEFAULT_STORES = 3
TOUR_PDS = 3
"""Members of PD in a tour, which kills the one that leads."""

DEFAULT_SPLIT_KEYS = ("L",)
WATCH_INTERVAL_S = 0.2
START_TRIES = 3
CHOSEN_BY_DEMO = {
    "server": ("addr", "advertise-addr", "status-addr", "advertise-status-addr", "peer-addr", "advertise-peer-addr"),
    "storage": ("data-dir",),
    "pd": ("endpoints",),
}


@dataclass(frozen=True, slots=True)
class DemoOptions:
    """Options of the command line; None if not given."""

    tour: bool = False
    tls: bool = False
    store_count: int | None = None
    split_keys: list[str] | None = None
    pd_count: int | None = None
    pd_port: int | None = None
    data_dir: Path | None = None
    ready_file: Path | None = None
    config: Path | None = None


def run_demo(options: DemoOptions) -> int:
    """Run the demo until a signal, or the tour until its end. Returns the exit status.

    Post: no process is left, and no file unless --data-dir was given.
    Errors: ConfigError for invalid options; ChildFailed; TourFailed.
    """
    began_s = time.monotonic()
    if options.tour and options.tls:
        raise ConfigError("the tour runs without TLS: leave out --tour or --tls")
    require_binding("the demo")  # before it changes the plan in --data-dir
    store_tables = _store_tables(options.config)
    with StopSignals() as signals:
        try:
            with (
                _directory(options.data_dir) as directory,
                _locked(directory),
                _processes(directory, signals) as processes,
            ):
                cluster, regions = _started(options, directory, processes, store_tables)
                return _run_cluster(cluster, processes, options, regions, time.monotonic() - began_s)
        except Interrupted as interrupted:
            return 128 + interrupted.number
        finally:
            if options.ready_file is not None:
                options.ready_file.unlink(missing_ok=True)


def _started(
    options: DemoOptions, directory: Path, processes: Processes, store_tables: dict[str, Any]
) -> tuple[LocalCluster, int]:
    """Start a cluster and wait until it serves. Returns it with its number of regions.

    If another process takes a chosen port before the server does, other ports are tried. Errors: ConfigError,
    ChildFailed.
    """
    for tries_left in reversed(range(START_TRIES)):
        plan = _plan(options, directory)
        plan.save(directory)
        cluster = LocalCluster(directory, plan, processes, store_tables, has_tls=options.tls)
        try:
            cluster.start()
            return cluster, len(cluster.wait_serving())
        except ChildFailed as error:
            if not tries_left or not error.port_was_taken:
                raise
        processes.clear()
    raise AssertionError("the last try returns or raises")


def _run_cluster(cluster: LocalCluster, processes: Processes, options: DemoOptions, regions: int, took_s: float) -> int:
    if cluster.certificates is not None:
        cluster.certificates.write_environment(cluster.plan.pd_address)
    if options.ready_file is not None:
        _write_ready_file(options.ready_file, cluster)
    if options.tour:
        from flaredb.cli.tour.run import run_tour

        return run_tour(cluster, took_s)
    echo("\n".join(first_screen(cluster, regions, options, took_s)))
    try:
        _watch(processes)
    except Interrupted:
        echo(f"stopping {', '.join(child.name for child in processes.running())} (again: at once)", err=True)
    return 0


def first_screen(cluster: LocalCluster, region_count: int, options: DemoOptions, took_s: float) -> list[str]:
    """The first screen: at most 15 lines, of which the last says that the cluster is ready."""
    plan, certificates = cluster.plan, cluster.certificates
    count = len(plan.stores)
    kept = options.data_dir is not None
    pds, is_moved = len(plan.pds), plan.pds[0].client != PD_PORT and not options.pd_port and not kept
    in_use = f"   ({PD_PORT} is in use)" if is_moved else ""
    kinds = "".join(f"   raw only :{ports['raw']}  txn only :{ports['txn']}" for ports in plan.kind_ports[:1])
    endpoints = ", ".join(f'"{ports.address}"' for ports in plan.pds)
    scheme = "http" if certificates is None else "https"
    other_clients = (
        f"  raw data  is separate, for TiKV's raw clients: RawClient.connect([{endpoints}])"
        if certificates is None
        else f"  tls       first run  . {certificates.environment}  to give commands and clients their certificates"
    )
    return [
        f"flaredb {__version__}   {pds} PD{'s' * (pds > 1)}, {count} store{'s' * (count > 1)}, {region_count} "
        f"region{'s' * (region_count > 1)}, {plan.replicas} replica{'s' * (plan.replicas > 1)} of each",
        "",
        f"  pd        {_shortened([ports.address for ports in plan.pds])}{in_use}{kinds}",
        f"  stores    {_shortened([ports.address for ports in plan.stores])}",
        f"  console   {scheme}://{plan.pds[0].address}/",
        f"  metrics   {_shortened([f'{scheme}://{ports.status_address}/metrics' for ports in plan.stores], 1)}",
        f"  data      {cluster.directory}   ({'kept' if kept else 'deleted on exit; --data-dir DIR keeps it'})",
        f"  logs      {cluster.directory}/*.log",
        "",
        f'  python    import flaredb; db = flaredb.open("{plan.pd_address}"); db.put(b"hello", b"world")',
        f"  commands  export FLAREDB_URL={plan.pd_address}; flaredb kv get hello",
        other_clients,
        "",
        f"Ready in {took_s:.2f} s. Ctrl-C stops it.",
    ]


def _shortened(addresses: list[str], shown: int = 4) -> str:
    more = f"   and {len(addresses) - shown} more" if len(addresses) > shown else ""
    return "  ".join(addresses[:shown]) + more


def _watch(processes: Processes) -> None:
    """Report every process that ends, until a signal raises Interrupted."""
    ended: set[Child] = set()
    while True:
        for child in processes.children.values():
            if child not in ended and not child.is_running():
                ended.add(child)
                echo(f"flaredb: {child.describe_end()}", err=True)
        pause(WATCH_INTERVAL_S)


def _plan(options: DemoOptions, directory: Path) -> ClusterPlan:
    picker = PortPicker()
    if options.pd_port and not is_free(options.pd_port):
        raise ConfigError(f"port {options.pd_port} is in use: choose another --pd-port, or leave it out for a free one")
    before = load_plan(directory)
    if before is None:
        split_keys = DEFAULT_SPLIT_KEYS if options.split_keys is None else tuple(options.split_keys)
        _check_split_keys(split_keys)
        pds = options.pd_count or (TOUR_PDS if options.tour else 1)
        plan = new_plan(options.store_count or DEFAULT_STORES, split_keys, picker, options.pd_port or 0, pds)
        return with_kind_ports(plan, picker)
    if options.split_keys is not None and tuple(options.split_keys) != before.split_keys:
        raise ConfigError(f"{directory} holds a cluster that has its regions already; leave --split-keys out")
    stores, pds = options.store_count or len(before.stores), options.pd_count or 0
    return with_kind_ports(renewed_plan(before, stores, picker, options.pd_port or 0, pds), picker, before)


def _check_split_keys(split_keys: tuple[str, ...]) -> None:
    if split_keys == DEFAULT_SPLIT_KEYS:
        return  # settings take a moment to import
    from flaredb.server.settings.settings import BootstrapSettings

    BootstrapSettings(split_keys=split_keys).validate()


def _store_tables(config: Path | None) -> dict[str, Any]:
    if config is None:
        return {}
    from flaredb.server.settings.settings import load_store_settings
    from flaredb.server.settings.toml_file import read_toml

    tables = read_toml(config)
    for section, keys in CHOSEN_BY_DEMO.items():
        for key in keys:
            if key in tables.get(section, {}):
                raise ConfigError(f"{config}: the demo chooses {section}.{key} for each store; leave it out")
    load_store_settings(config, {})
    return tables


@contextlib.contextmanager
def _directory(data_dir: Path | None) -> Iterator[Path]:
    """The data directory: the one named, kept; or a temporary one, deleted."""
    if data_dir is not None:
        data_dir.mkdir(parents=True, exist_ok=True)
        yield data_dir.resolve()
        return
    temporary = Path(tempfile.mkdtemp(prefix="flaredb-"))
    try:
        yield temporary
    finally:
        shutil.rmtree(temporary, ignore_errors=True)


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    with (directory / "demo.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise ConfigError(f"another demo runs on {directory}: stop it or choose another --data-dir") from error
        yield


@contextlib.contextmanager
def _processes(directory: Path, signals: StopSignals) -> Iterator[Processes]:
    with Processes(directory) as processes:
        signals.on_second = processes.kill_all
        try:
            yield processes
        finally:
            signals.begin_stop()


def _write_ready_file(path: Path, cluster: LocalCluster) -> None:
    scheme = "http" if cluster.certificates is None else "https"
    facts: dict[str, Any] = {
        "pd": cluster.plan.pd_address,
        "pd_raw": cluster.plan.kind_address("raw"),
        "pd_txn": cluster.plan.kind_address("txn"),
        "pds": [
            {"name": member.name, "client_url": f"{scheme}://{member.ports.address}", "pid": member.child.pid}
            for member in cluster.pds
        ],
        "stores": [
            {
                "id": store.store_id,
                "address": store.ports.address,
                "status_address": store.ports.status_address,
                "pid": store.child.pid,
            }
            for store in cluster.stores
        ],
    }
    if cluster.certificates is not None:
        facts["tls"] = dataclasses.asdict(cluster.certificates.client)
    unfinished = path.with_name(f"{path.name}.tmp")
    unfinished.write_text(json.dumps(facts) + "\n", encoding="utf-8")
    unfinished.replace(path)
