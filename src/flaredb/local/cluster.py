"""PD's members and several stores as processes on this machine."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from flaredb.local.certificates import LocalCertificates
from flaredb.local.plan import ClusterPlan, PdPorts, StorePorts
from flaredb.local.ports import HOST
from flaredb.local.processes import Child, ChildFailed, Processes
from flaredb.local.waiting import pause
from flaredb.model.pythons import require_binding
from flaredb.security.tls import Tls, TlsFiles
from flaredb.server.settings.memory import budget_of_each
from flaredb.server.settings.toml_file import dump_toml, merge

if TYPE_CHECKING:
    from flaredb.local.probe import RegionView

READY_DEADLINE_S = 30.0
# Quick elections: the official Python client gives up after about 1.5 s (wire facts 3.4). Leaders report a silent
# replica within seconds, so that max-store-down-time of PD alone says when a dead store is replaced.
QUICK_STORE: dict[str, Any] = {
    "raftstore": {
        "raft-base-tick-interval": "50ms",
        "raft-heartbeat-ticks": 2,
        "raft-election-timeout-ticks": 10,
        "raft-min-election-timeout-ticks": 10,
        "raft-max-election-timeout-ticks": 16,
        "max-peer-down-duration": "5s",
        "pd-heartbeat-tick-interval": "5s",
        "pd-store-heartbeat-tick-interval": "1s",
        "abnormal-leader-missing-duration": "5s",
    },
    # Several stores share a machine with other programs, so they do not size their memory by it.
    "rocksdb": {"write-buffer-size": "64MiB", "block-cache-size": "64MiB"},
}
# A dead store is replaced within seconds, so that a user can watch it, and a dead PD leader within a second.
QUICK_PD: dict[str, Any] = {
    "schedule": {"max-store-down-time": "10s"},
    "tick-interval": "50ms",
    "election-interval": "500ms",
}


@dataclass(slots=True)
class PdProcess:
    """The process of one PD member."""

    name: str
    ports: PdPorts
    child: Child


@dataclass(slots=True)
class StoreProcess:
    """The process of one store; ``store_id`` is 0 until its ready file has told the id."""

    number: int
    ports: StorePorts
    child: Child
    store_id: int = 0


class LocalCluster:
    """The processes of a cluster. The caller closes ``processes``, which ends them."""

    def __init__(
        self,
        directory: Path,
        plan: ClusterPlan,
        processes: Processes,
        store_tables: Mapping[str, Any] | None = None,
        peer_address_of: Callable[[StorePorts], str] | None = None,
        has_tls: bool = False,
    ) -> None:
        """``store_tables``: configuration of every store; it overrides QUICK_STORE.
        ``peer_address_of``: the address that a store advertises to other stores; None: the one it listens on.
        ``has_tls``: all connections use TLS, with certificates that are made in ``directory``.
        """
        require_binding("a cluster on this machine")
        self.certificates = LocalCertificates(directory / "certs") if has_tls else None
        if self.certificates is not None:
            self.certificates.make()
        self.tls = Tls(self.certificates.client if self.certificates is not None else TlsFiles())
        """The certificates for clients."""
        self._peer_address_of = peer_address_of
        self.plan = plan
        self.directory = directory
        self._processes = processes
        memory = {"memory-usage-limit": budget_of_each(0, max(len(plan.stores), 1))}
        self._common_tables = merge(merge(QUICK_STORE, memory), store_tables or {})
        self.pds = [self._make_pd(index) for index in range(len(plan.pds))]
        self.stores: list[StoreProcess] = []
        for ports in plan.stores:
            self._make_store(ports)

    @property
    def url(self) -> str:
        """The address for clients; with TLS it names their certificates too."""
        files = self.tls.files
        named = "&".join(f"{name}={quote(getattr(files, name))}" for name in ("ca", "cert", "key") if files)
        return f"flaredb://{self.plan.pd_address}{named and f'/?{named}'}"

    def start(self) -> None:
        """Start every process without waiting for any."""
        for member in self.pds:
            member.child.start()
        for store in self.stores:
            store.child.start()

    @property
    def pd(self) -> Child:
        """The process of the first PD member."""
        return self.pds[0].child

    def add_store(self, ports: StorePorts, deadline_s: float = READY_DEADLINE_S) -> StoreProcess:
        """Add a store to a running cluster and wait until it serves. PD then moves data to it.

        Errors: ChildFailed as Child.wait_ready.
        """
        self.plan = replace(self.plan, stores=(*self.plan.stores, ports))
        store = self._make_store(ports)
        store.child.start()
        self.learn_store(store, deadline_s)
        return store

    def stop_store(self, store: StoreProcess) -> None:
        """Stop one store by SIGTERM, so that it hands over its leaders. It stays in the plan."""
        self._processes.stop([store.child])

    def _make_store(self, ports: StorePorts) -> StoreProcess:
        number = len(self.stores) + 1
        tables = merge(self._common_tables, self._store_tables(number, ports))
        if self._peer_address_of is not None:
            tables = merge(tables, {"server": {"advertise-peer-addr": self._peer_address_of(ports)}})
        config = self._write(f"store-{number}.toml", tables)
        child = self._processes.add_flaredb(f"store-{number}", ["server", "--config", str(config)])
        store = StoreProcess(number, ports, child)
        self.stores.append(store)
        return store

    def wait_serving(self, deadline_s: float = READY_DEADLINE_S) -> list[RegionView]:
        """Wait until all processes serve and every region has accepted a write. Returns the regions.

        Errors: ChildFailed if a process ends, or if the cluster does not serve within ``deadline_s`` seconds.
        """
        end_s = time.monotonic() + deadline_s
        # The import takes about as long as the servers need to start, so it runs at the same time.
        from flaredb.local.probe import Probe, ProbeFailed

        for member in self.pds:
            member.child.wait_ready(deadline_s)
        for store in self.stores:
            self.learn_store(store, end_s - time.monotonic())
        with Probe(self.plan.pd_address, self.tls) as probe:
            while True:
                try:
                    return probe.check_serving()
                except ProbeFailed as error:
                    self.check_running()
                    if time.monotonic() >= end_s:
                        raise ChildFailed(
                            f"the cluster does not serve after {deadline_s:g} s: {error}; logs: {self.directory}/*.log"
                        ) from error
                pause()

    def learn_store(self, store: StoreProcess, deadline_s: float = READY_DEADLINE_S) -> None:
        """Wait until a store serves and note its id.

        Errors: ChildFailed as Child.wait_ready.
        """
        store.store_id = int(store.child.wait_ready(deadline_s)["store_id"])

    def check_running(self) -> None:
        """Raise ChildFailed, with its last log lines, for a process that has ended."""
        for child in [*(member.child for member in self.pds), *(store.child for store in self.stores)]:
            if not child.is_running():
                raise ChildFailed(child.describe_end())

    def store_of(self, store_id: int) -> StoreProcess:
        """The process of the store with this id."""
        return next(store for store in self.stores if store.store_id == store_id)

    def pd_leader_number(self, patience_s: float) -> int:
        """The number of the PD member that leads, from 1.

        Errors: ProbeFailed if no member names one within ``patience_s`` seconds.
        """
        from flaredb.local.probe import Probe, asked_again

        with Probe(self.plan.pd_address, self.tls) as probe:
            name = asked_again(probe.pd_leader, patience_s)
        return next(number for number, member in enumerate(self.pds, 1) if member.name == name)

    def leader_number(self, key: bytes, patience_s: float) -> int:
        """The number of the store that leads the region of ``key``, according to PD; 0 if PD knows no leader.

        Errors: ProbeFailed if PD does not answer within ``patience_s`` seconds, in spite of retries.
        """
        leads = {region.leader_store_id for region in self.regions(patience_s) if region.contains(key)}
        return next((store.number for store in self.stores if store.store_id in leads), 0)

    def regions(self, patience_s: float) -> Sequence[RegionView]:
        """All regions, according to PD. Errors: as leader_number."""
        from flaredb.local.probe import Probe, asked_again

        with Probe(self.plan.pd_address, self.tls) as probe:
            return asked_again(probe.regions, patience_s)

    def _make_pd(self, index: int) -> PdProcess:
        name = pd_name(index)
        config = self._write(f"{name}.toml", self._pd_tables(index))
        child = self._processes.add_flaredb(name, ["pd", "--config", str(config)])
        return PdProcess(name, self.plan.pds[index], child)

    def _pd_tables(self, index: int) -> dict[str, Any]:
        ports, founders = self.plan.pds[index], self.plan.pds[: self.plan.founders]
        if index >= len(founders):
            group = {"join": ",".join(f"http://{founder.address}" for founder in founders)}
        elif len(founders) > 1:
            named = (f"{pd_name(number)}={founder.peer_url}" for number, founder in enumerate(founders))
            group = {"initial-cluster": ",".join(named)}
        else:
            group = {}
        kind_ports = self.plan.kind_ports[index] if self.plan.kind_ports else {}
        return (
            QUICK_PD
            | self._security("cacert-path")
            | {
                "name": pd_name(index),
                "data-dir": str(self.directory / pd_name(index)),
                "client-urls": f"http://{ports.address}",
                "peer-urls": ports.peer_url,
                **{f"{kind}-client-urls": f"http://{HOST}:{port}" for kind, port in kind_ports.items()},
                **group,
                "replication": {"max-replicas": self.plan.replicas},
                "bootstrap": {"split-keys": list(self.plan.split_keys), "stores": len(self.plan.stores)},
            }
        )

    def _store_tables(self, number: int, ports: StorePorts) -> dict[str, Any]:
        return self._security("ca-path") | {
            "server": {
                "addr": ports.address,
                "peer-addr": f"{HOST}:{ports.peer}",
                "status-addr": ports.status_address,
            },
            "storage": {"data-dir": str(self.directory / f"store-{number}")},
            "pd": {"endpoints": [ports.address for ports in self.plan.pds]},
        }

    def _security(self, ca_key: str) -> dict[str, Any]:
        return {} if self.certificates is None else {"security": self.certificates.settings(ca_key)}

    def _write(self, name: str, tables: Mapping[str, Any]) -> Path:
        path = self.directory / name
        path.write_text(dump_toml(tables), encoding="utf-8")
        return path


def pd_name(index: int) -> str:
    """Name of a PD member, and of its directory: pd, pd-2, pd-3."""
    return f"pd-{index + 1}" if index else "pd"
