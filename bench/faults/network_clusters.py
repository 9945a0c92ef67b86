"""FlareDB and etcd on the hosts of network_links.py, with all leaders on the first, and the same calls for both."""

import asyncio
import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

from bench.faults.network_links import SERVERS, Network, ip
from bench.harness.demo import await_true, hold_still
from bench.harness.etcd_client import EtcdByBytes
from bench.harness.etcd_cluster import etcd_binary

import flaredb.aio
from flaredb.local.certificates import LocalCertificates
from flaredb.local.processes import Child, Processes
from flaredb.model.address import Address
from flaredb.security.certificates import create_node
from flaredb.security.dialling import http_connection
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.settings.toml_file import dump_toml
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

LEADER, _, FOLLOWER, SPARE = SERVERS
MEMBERS = SERVERS[:3]
CLIENT_PORT, PEER_PORT, STORE_PORT, STATUS_PORT = 22379, 22380, 22160, 22180
SECOND_REGION = b"z"
WAIT_S = 300.0
FIRST_TERM = 6
"""The term of a new region's first leader."""


def await_answer(condition: Callable[[], object], what: str, seconds_max: float = WAIT_S) -> None:
    """As await_true, for a condition that asks processes which may not respond yet."""

    def is_met() -> bool:
        with suppress(OSError, LookupError, PdRefused, PdUnreachable):
            return bool(condition())
        return False

    await_true(is_met, seconds_max, what)


class Cluster(ABC):
    """Three replicas and one client. The caller closes ``processes``."""

    name: str
    client: Any
    """Has get, put, put_many and close."""

    def __init__(self, network: Network, directory: Path, processes: Processes, has_tls: bool, tick_ms: int) -> None:
        """``tick_ms``: a tenth of the election timeout; 0 for the default."""
        self.network, self._directory, self._processes, self._tick_ms = network, directory, processes, tick_ms
        self.replicas: dict[int, Child] = {}
        """The process that holds the data, by host."""
        self._certificates, self._tls = LocalCertificates(directory / "certs"), NO_TLS
        if has_tls:
            self._certificates.make()
            create_node(self._certificates.directory, list(map(ip, SERVERS)), overwrite=True)
            self._tls = Tls(self._certificates.client)

    def start_replica(self, host: int) -> None:
        """Start the process on its host."""
        with self.network.on(host):
            self.replicas[host].start()

    def _url(self, host: int, port: int) -> str:
        return f"{'https' if self._tls else 'http'}://{ip(host)}:{port}"

    def _initial_cluster(self) -> str:
        return ",".join(f"m{host}={self._url(host, PEER_PORT)}" for host in MEMBERS)

    def _page(self, host: int, port: int, path: str, body: str | None = None) -> Any:
        """Asks from the host itself, so that no link carries it."""
        with self.network.on(host), closing(http_connection(Address(ip(host), port), WAIT_S, self._tls)) as connection:
            connection.request("GET" if body is None else "POST", path, body)
            response = connection.getresponse()
            if response.status != 200:
                raise LookupError(f"{path}: {response.read()!r}")
            return json.load(response)

    @abstractmethod
    async def start(self) -> None:
        """Start the processes and the client."""

    @abstractmethod
    def place_leaders(self) -> None:
        """Return once the host LEADER leads everything."""

    @abstractmethod
    def elections(self) -> int:
        """A number that grows with each election."""

    @abstractmethod
    def applied(self, host: int) -> int:
        """The index up to which a replica has applied the log of the keys below SECOND_REGION."""

    @abstractmethod
    async def scan(self, start: bytes, end: bytes) -> list[bytes]:
        """The values of a range."""

    @abstractmethod
    async def increment(self, key: bytes) -> None:
        """Add one to a counter."""

    @abstractmethod
    async def transact(self, *keys: bytes) -> None:
        """Read the keys and write them, atomically."""


class Flare(Cluster):
    """A store and a member of PD on each host, and two regions. PD moves nothing by itself."""

    name = "FlareDB"

    async def start(self) -> None:
        addresses = [f"{ip(host)}:{CLIENT_PORT}" for host in MEMBERS]
        for host in MEMBERS:
            tables: dict[str, Any] = {
                "name": f"m{host}",
                "client-urls": self._url(host, CLIENT_PORT),
                "peer-urls": self._url(host, PEER_PORT),
                "initial-cluster": self._initial_cluster(),
                "schedule": {"max-merge-region-size": 0},
                "bootstrap": {"stores": len(MEMBERS), "split-keys": [SECOND_REGION.decode()]},
            }
            if self._tick_ms:
                tables |= {"tick-interval": f"{self._tick_ms}ms", "election-interval": f"{10 * self._tick_ms}ms"}
            with self.network.on(host):
                self._add("pd", host, tables, "cacert-path").start()
        for host in SERVERS:
            tables = {
                "server": {"addr": f"{ip(host)}:{STORE_PORT}", "status-addr": f"{ip(host)}:{STATUS_PORT}"},
                "pd": {"endpoints": addresses},
                "raftstore": {"raft-base-tick-interval": f"{self._tick_ms}ms"} if self._tick_ms else {},
            }
            self.replicas[host] = self._add("server", host, tables, "ca-path")
        for host in MEMBERS:
            self.start_replica(host)
        for child in self._processes.running():
            child.wait_ready(WAIT_S)
        files = "&".join(f"{name}={quote(getattr(self._tls.files, name))}" for name in ("ca", "cert", "key"))
        self.url = f"flaredb://{','.join(addresses)}" + (f"/?{files}" if self._tls else "")
        self.pd = Pd(self.url, timeout_s=30)
        await_answer(self.pd.regions, "the first regions")
        hold_still(self.pd)
        self.pd.delete("/schedulers/balance-hot-region-scheduler")
        self.client = flaredb.aio.open(self.url, timeout=WAIT_S)

    def _add(self, command: str, host: int, tables: dict[str, Any], ca_key: str) -> Child:
        path = self._directory / f"{command}-{host}.toml"
        path.write_text(dump_toml(tables | {"security": self._certificates.settings(ca_key) if self._tls else {}}))
        arguments = [command, "--config", str(path), "--data-dir", str(path.with_suffix(""))]
        return self._processes.add_flaredb(path.stem, arguments if self._tls else [*arguments, "--insecure"])

    def store_id(self, host: int) -> int:
        """Waits until the store serves."""
        return int(self.replicas[host].wait_ready(WAIT_S)["store_id"])

    def regions(self) -> list[Region]:
        """In the order of their keys."""
        return sorted(self.pd.regions(), key=lambda region: region.start_key)

    def lead(self, region_id: int, host: int) -> None:
        """Return once the host leads the region."""
        order = {"name": "transfer-leader", "region_id": region_id, "to_store_id": self.store_id(host)}

        def leads() -> bool:
            if (region := self.pd.region(region_id)) and region.leader_store_id == self.store_id(host):
                return True
            if not self.pd.operators():
                self.pd.post("/operators", order)
            return False

        await_answer(leads, f"host {host} leads region {region_id}")

    def place_leaders(self) -> None:
        def leads_pd() -> bool:
            self.pd.post(f"/leader/transfer/m{LEADER}")
            return self.pd.leader().name == f"m{LEADER}"

        await_answer(leads_pd, "PD's leader is in place")
        for region in self.regions():
            self.lead(region.id, LEADER)

    def elections(self) -> int:
        logs = [self._processes.children[f"pd-{host}"].log_path.read_text() for host in MEMBERS]
        terms = [int(self._page(LEADER, STATUS_PORT, f"/region/{region.id}")["term"]) for region in self.regions()]
        return sum(log.count("this member leads PD") for log in logs) + sum(term - FIRST_TERM for term in terms)

    def applied(self, host: int) -> int:
        return int(self._page(host, STATUS_PORT, f"/region/{self.regions()[0].id}")["apply_state"]["applied_index"])

    async def scan(self, start: bytes, end: bytes) -> list[bytes]:
        return [value async for _, value in self.client.scan(start, end)]

    async def increment(self, key: bytes) -> None:
        await self.client.increment(key)

    async def transact(self, *keys: bytes) -> None:
        async with self.client.transaction() as txn:
            await txn.get_many(keys)
            await txn.put_many(dict.fromkeys(keys, b"1"))


class Etcd(Cluster):
    """Default settings, except that it accepts FlareDB's largest values. The client talks to the leader."""

    name = "etcd"

    async def start(self) -> None:
        for host in MEMBERS:
            clients, peers, files = self._url(host, CLIENT_PORT), self._url(host, PEER_PORT), self._certificates.node
            argv = [str(etcd_binary()), f"--name=m{host}", f"--data-dir={self._directory}/etcd-{host}"]
            argv += [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"]
            argv += [f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"]
            argv += [f"--initial-cluster={self._initial_cluster()}", f"--max-request-bytes={10 << 20}"]
            if self._tick_ms:
                argv += [f"--heartbeat-interval={self._tick_ms}", f"--election-timeout={10 * self._tick_ms}"]
            for prefix in ("--", "--peer-") if self._tls else ():
                argv += [f"{prefix}trusted-ca-file={files.ca}", f"{prefix}cert-file={files.cert}"]
                argv += [f"{prefix}key-file={files.key}"]
            self.replicas[host] = self._processes.add(f"etcd-{host}", argv)
            self.start_replica(host)
        self.client = EtcdByBytes(f"{ip(LEADER)}:{CLIENT_PORT}", self._tls.pem() if self._tls else None)

    def _status(self, host: int) -> Any:
        return self._page(host, CLIENT_PORT, "/v3/maintenance/status", "{}")

    def place_leaders(self) -> None:
        def leads() -> bool:
            hosts = {self._status(host)["header"]["member_id"]: host for host in MEMBERS}
            own = self._status(LEADER)
            order = json.dumps({"targetID": own["header"]["member_id"]})
            self._page(hosts[own["leader"]], CLIENT_PORT, "/v3/maintenance/transfer-leadership", order)
            return hosts[own["leader"]] == LEADER

        await_answer(leads, "etcd's leader is in place")

    def elections(self) -> int:
        return int(self._status(LEADER)["raftTerm"])

    def applied(self, host: int) -> int:
        return int(self._status(host)["raftAppliedIndex"])

    async def scan(self, start: bytes, end: bytes) -> list[bytes]:
        return list(await self.client.scan(start, end))

    async def increment(self, key: bytes) -> None:
        await self.transact(key)

    async def transact(self, *keys: bytes) -> None:
        values = await asyncio.gather(*map(self.client.get, keys))
        await self.client.swap_all([(key, value, b"1") for key, value in zip(keys, values, strict=True)])
