"""The FlareDB cluster that benchmarks start: PD and durable stores, as processes on this machine."""

import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any, Self
from unittest.mock import patch

from bench.harness.demo import await_true, hold_still
from bench.harness.routes import Route, await_routes
from bench.harness.servers import Servers

from flaredb.local.cluster import LocalCluster, StoreProcess
from flaredb.local.fork_client import CAN_FORK
from flaredb.local.plan import StorePorts, private_plan, private_ports
from flaredb.local.ports import PortPicker
from flaredb.local.probe import Probe
from flaredb.local.processes import Processes
from flaredb.server.settings.toml_file import merge
from flaredb.status.pd_http import Pd

STORES = 3
START_SECONDS_MAX = 120.0
SETTLE_SECONDS_MAX = 60.0


def keys_split_evenly(keys: int, regions: int) -> tuple[str, ...]:
    """The borders that give each region an equal share of the load generator's keys."""
    return tuple(f"key-{keys * number // regions:012d}" for number in range(1, regions))


def settings_of(words: list[str]) -> dict[str, dict[str, str]]:
    """["server.idle-poll=0s"] as tables."""
    tables: dict[str, dict[str, str]] = {}
    for word in words:
        name, _, value = word.partition("=")
        section, _, key = name.rpartition(".")
        tables.setdefault(section, {})[key] = value
    return tables


class _LabelledCluster(LocalCluster):
    """A store has its label from its start, so that PD never places a replica without knowing it."""

    def __init__(self, hosts: int, *arguments: Any, **options: Any) -> None:
        self._hosts = hosts
        super().__init__(*arguments, **options)

    def _store_tables(self, number: int, ports: StorePorts) -> dict[str, Any]:
        tables = super()._store_tables(number, ports)
        if self._hosts:
            tables["server"]["labels"] = {"host": f"host-{(number - 1) % self._hosts + 1}"}
        return tables


class FlareCluster(Servers):
    """A context manager: the cluster serves on entry, and is stopped at the end."""

    def __init__(
        self,
        directory: Path | None = None,
        keys: int = 0,
        config: Mapping[str, Any] | None = None,
        source: Path | None = None,
        *,
        stores: int = STORES,
        pds: int = 1,
        split_keys: Sequence[str] = (),
        schedule: Mapping[str, Any] | None = None,
        has_defaults: bool = False,
        has_tls: bool = False,
        data_dir: str | None = None,
        hosts: int = 0,
    ) -> None:
        """``directory``: for data and logs; None: a temporary one, in ``data_dir``.
        ``keys``: each store leads a region with an equal share of so many of the load generator's keys.
        ``split_keys``: otherwise, where the first regions begin, as `flaredb demo --split-keys` takes them.
        ``config``: tables of every store's file. ``schedule``: settings of PD.
        ``source``: where another version of the package is; None: this one.
        ``has_defaults``: start from a server's default settings, not from the demo's short timers and small caches.
        ``hosts``: the stores get so many host labels in turn; 0: no labels.
        """
        self._keys, self._schedule = keys, schedule
        self._picker, self._open = PortPicker(), ExitStack()
        if directory is None:
            scratch = tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=data_dir)
            directory = Path(self._open.enter_context(scratch))
        directory.mkdir(parents=True, exist_ok=True)
        # Forked servers start sooner, but share memory, which would distort the comparisons with etcd.
        self.processes = self._open.enter_context(Processes(directory, forks=CAN_FORK and not (keys or has_defaults)))
        plan = private_plan(stores, keys_split_evenly(keys, stores) if keys else tuple(split_keys), self._picker, pds)
        tables = merge({"memory-usage-limit": 0} if has_defaults else {}, config or {})
        with patch.multiple("flaredb.local.cluster", QUICK_PD={}, QUICK_STORE={}) if has_defaults else nullcontext():
            self.local = _LabelledCluster(hosts, directory, plan, self.processes, tables, has_tls=has_tls)
        if source is not None:
            for child in self.processes.children.values():
                child.environment["PYTHONPATH"] = str(source)
        super().__init__(directory, [store.child for store in self.stores])
        self.pd_address, self.url = plan.pd_address, self.local.url
        self.pd = Pd(self.url)
        self.probe = self._open.enter_context(Probe(self.pd_address, self.local.tls))

    def __enter__(self) -> Self:
        try:
            self.local.start()
            self.local.wait_serving(START_SECONDS_MAX)
            if self._schedule:
                self.set(**self._schedule)
            if self._keys:
                self.spread_leaders()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop every process, and delete a temporary directory."""
        self._open.close()

    def set(self, **settings: Any) -> None:
        """Change settings of PD."""
        self.pd.post("/config", settings)

    def hold_still(self) -> None:
        """PD moves nothing by itself from now on."""
        hold_still(self.pd)

    def spread_leaders(self) -> None:
        """Wait until every store leads its share of the regions, and keep it so."""
        await_true(self._is_spread, START_SECONDS_MAX, "every store leads its share of the regions")
        self.hold_still()

    def add_store(self) -> StoreProcess:
        """Start another store, always of this version, and wait until it serves."""
        store = self.local.add_store(private_ports(self._picker), START_SECONDS_MAX)
        self.children.append(store.child)
        return store

    @property
    def stores(self) -> list[StoreProcess]:
        """By number, from 1."""
        return self.local.stores

    @property
    def pids(self) -> list[int]:
        """Of the stores."""
        return [store.child.pid for store in self.stores]

    @property
    def all_pids(self) -> list[int]:
        """Of PD and the stores."""
        return [child.pid for child in self.processes.children.values()]

    def routes(self) -> list[Route]:
        """All regions in key order, once each has a leader."""
        return await_routes(self.pd_address)

    def _is_spread(self) -> bool:
        """Each store leads its share; of many regions PD leaves some odd ones where they are."""
        routes = self.routes()
        leaders = [route.address for route in routes]
        share = max(len(routes) // len(self.stores) * 9 // 10, 1)
        return all(leaders.count(store.ports.address) >= share for store in self.stores)
