"""A real cluster for tests: PD and some stores, each a process on a free port, data in a temporary directory."""

from __future__ import annotations

import contextlib
import shutil
import signal
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Unpack

from flaredb.local.plan import with_kind_ports
from flaredb.model.errors import FlareDBError
from flaredb.model.keys import decode_memcomparable, encode_memcomparable
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    from flaredb.client.options import ConnectOptions
    from flaredb.client.raw.aio_client import Client as AsyncClient
    from flaredb.client.raw.sync_client import Client
    from flaredb.local.cluster import LocalCluster, PdProcess
    from flaredb.local.plan import StorePorts
    from flaredb.testing.partitions import Partitions
else:
    [AsyncClient] = lazy_types("flaredb.client.raw.aio_client", "Client")
    [ConnectOptions] = lazy_types("flaredb.client.options", "ConnectOptions")
    [Client] = lazy_types("flaredb.client.raw.sync_client", "Client")

START_DEADLINE_S = 30.0
START_TRIES = 3
PD_PATIENCE_S = 10.0
"""How long PD may take to answer a test's request; on a busy machine it may stand still for a moment."""


class ClusterError(FlareDBError):
    """A process of the cluster failed or did not get ready in time; the text has its last log lines."""


class Cluster:
    """A cluster whose stores a test can stop, pause, cut off and restart. Stores are numbered from 1.

    As a context manager it is ready on entry, in about a second, and leaves no process and no file behind.
    """

    def __init__(
        self,
        stores: int = 3,
        *,
        pds: int = 1,
        split_keys: Sequence[str] = (),
        config: Mapping[str, Any] | None = None,
        directory: Path | str | None = None,
        partitions: bool = False,
        tls: bool = False,
    ) -> None:
        """``pds``: members of PD; of three one may be down. ``split_keys``: where the first regions begin, as
        `flaredb demo --split-keys` takes them. ``config``: tables for every store's file, such as {"coprocessor":
        {"region-split-size": "1MiB"}}. ``directory``: where data and logs are kept; None: a temporary one that is
        deleted. ``partitions``: stores talk through this process, so that ``partition`` and ``isolate`` can cut them
        off. ``tls``: all connections use TLS; ``url`` names the certificates for clients.
        """
        if stores < 1:
            raise ValueError(f"a cluster has at least one store, not {stores}")
        if pds < 1:
            raise ValueError(f"a cluster has at least one member of PD, not {pds}")
        if partitions and tls:
            raise ValueError("the relays that cut the network cannot read TLS: leave out partitions or tls")
        self._store_count = stores
        self._pd_count = pds
        self._split_keys = tuple(split_keys)
        self._config = config
        self._kept_directory = Path(directory) if directory is not None else None
        self._open = contextlib.ExitStack()
        self._local: LocalCluster | None = None
        self._paused: set[int] = set()
        self._has_partitions = partitions
        self._has_tls = tls
        self._partitions: Partitions | None = None

    # ------------------------------------------------------------ start and end

    def start(self) -> None:
        """Start all processes; returns once every region takes writes. Errors: ClusterError.

        Another process may take a free port before the cluster binds it. Then this tries again with other ports.
        """
        from flaredb.local.processes import ChildFailed

        tries = START_TRIES if self._kept_directory is None else 1
        for tries_left in reversed(range(tries)):
            try:
                self._start_once()
            except ChildFailed as error:
                if not tries_left or not error.port_was_taken:
                    raise ClusterError(str(error)) from error
            else:
                return

    def _start_once(self) -> None:
        from flaredb.local.cluster import LocalCluster
        from flaredb.local.plan import private_plan
        from flaredb.local.ports import PortPicker
        from flaredb.local.processes import Processes

        assert self._local is None, "the cluster runs already"
        try:
            directory = self._directory()
            processes = self._open.enter_context(Processes(directory))
            picker = PortPicker()
            plan = with_kind_ports(private_plan(self._store_count, self._split_keys, picker, self._pd_count), picker)
            self._local = LocalCluster(directory, plan, processes, self._config, self._relays(), has_tls=self._has_tls)
            self._local.start()
            self._local.wait_serving(START_DEADLINE_S)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop all processes and delete the temporary directory."""
        self._local = self._partitions = None
        self._open.close()

    def __enter__(self) -> Cluster:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    # ------------------------------------------------------------ state

    @property
    def address(self) -> str:
        """host:port of PD, the address that clients need; with several members, separated by commas."""
        return self._running().plan.pd_address

    @property
    def raw_address(self) -> str:
        """As ``address``, for TiKV's raw clients only: they need it if the cluster's database is used too."""
        return self._running().plan.kind_address("raw")

    @property
    def txn_address(self) -> str:
        """As ``address``, for TiKV's transactional clients only: exact also if the cluster has raw data."""
        return self._running().plan.kind_address("txn")

    @property
    def url(self) -> str:
        """The address as a URL, for FLAREDB_URL; with TLS it names the certificates too."""
        return self._running().url

    @property
    def stores(self) -> list[int]:
        """The stores' numbers."""
        return [store.number for store in self._running().stores]

    @property
    def pds(self) -> list[int]:
        """The numbers of PD's members."""
        return list(range(1, len(self._running().pds) + 1))

    def pd_leader(self) -> int:
        """Number of the PD member that leads. Errors: flaredb.local.probe.ProbeFailed if none is named in time."""
        return self._running().pd_leader_number(PD_PATIENCE_S)

    def connect(self, **options: Unpack[ConnectOptions]) -> Client:
        """A synchronous client of this cluster, with flaredb.Client's named arguments; close it."""
        from flaredb.client.raw.sync_client import Client

        return Client(self.url, **options)

    def aio_connect(self, **options: Unpack[ConnectOptions]) -> AsyncClient:
        """An asyncio client of this cluster, with flaredb.Client's named arguments; close it."""
        from flaredb.client.raw.aio_client import Client

        return Client(self.url, **options)

    def leader(self, key: bytes, *, data: Literal["database", "raw"] | None = None) -> int:
        """Number of the store that leads the key's region, as PD knows it; 0 if it knows none.

        A key of the database and the same raw key can lie in different regions. ``data`` says which is meant; by
        default it is the one that has a value, or else the kind of data that the cluster holds.

        Errors: flaredb.local.probe.ProbeFailed if PD does not answer within PD_PATIENCE_S.
        """
        if data not in (None, "database", "raw"):
            raise ValueError(f'data must be "database" or "raw", not {data!r}')
        is_database = self._is_database_key(key) if data is None else data == "database"
        return self._running().leader_number(encode_memcomparable(key) if is_database else key, PD_PATIENCE_S)

    def store_id(self, number: int) -> int:
        """The id that PD has given to a store."""
        return int(self._store(number).store_id)

    def log(self, number: int) -> str:
        """Everything that a store has logged; number 0 is PD."""
        local = self._running()
        child = local.pd if number == 0 else self._store(number).child
        return child.log_path.read_text(encoding="utf-8", errors="replace")

    # ------------------------------------------------------------ faults and repair

    def kill(self, number: int) -> None:
        """SIGKILL a store. Unlike in a power cut, what the operating system has not written to disk yet survives."""
        self._paused.discard(number)
        self._store(number).child.kill()

    def stop(self, number: int) -> None:
        """SIGTERM a store and wait for its end. It transfers its leaderships first."""
        self._paused.discard(number)
        self._running().stop_store(self._store(number))

    def restart(self, number: int) -> None:
        """Start a store again on its data; stops it first if it runs. Returns once it serves. Errors: ClusterError."""
        store = self._store(number)
        if store.child.is_running():
            self.stop(number)
        store.child.start()
        self._wait_ready(lambda: self._running().learn_store(store, START_DEADLINE_S))

    def pause(self, number: int) -> None:
        """SIGSTOP a store. Its connections stay open but silent, as those of a frozen machine do."""
        self._store(number).child.send(signal.SIGSTOP)
        self._paused.add(number)

    def resume(self, number: int) -> None:
        """SIGCONT a paused store."""
        self._store(number).child.send(signal.SIGCONT)
        self._paused.discard(number)

    def kill_pd(self, number: int = 0) -> None:
        """SIGKILL a member of PD; 0: all. Stores and clients go on with the regions that they know."""
        for member in self._pd_members(number):
            member.child.kill()

    def restart_pd(self, number: int = 0) -> None:
        """Start a member of PD again after kill_pd; 0: all that have ended. Returns once they serve.

        Errors: ClusterError.
        """
        started = [member.child for member in self._pd_members(number) if not member.child.is_running()]
        for child in started:
            child.start()
        for child in started:
            self._wait_ready(lambda: child.wait_ready(START_DEADLINE_S))  # noqa: B023

    def partition(self, first: int, second: int) -> None:
        """Cut the network between two stores; PD and clients still reach both. Needs ``partitions=True``."""
        self._network().cut(self.store_id(first), self.store_id(second))

    def isolate(self, number: int) -> None:
        """Cut the network between a store and all other stores, as partition does."""
        for other in self.stores:
            if other != number:
                self.partition(number, other)

    def heal(self) -> None:
        """End partitions, resume paused stores, and start PD and the stores that have ended. Errors: ClusterError."""
        local = self._running()
        if self._partitions is not None:
            self._partitions.heal()
        for number in sorted(self._paused):
            self.resume(number)
        self.restart_pd()
        for store in local.stores:
            if not store.child.is_running():
                self.restart(store.number)

    # ------------------------------------------------------------ inside

    def _running(self) -> LocalCluster:
        if self._local is None:
            raise ClusterError("the cluster does not run: use it as a context manager, or call start()")
        return self._local

    def _is_database_key(self, key: bytes) -> bool:
        """Stores may be down, so they are asked only if it matters. Without their answer, the bounds decide."""
        from flaredb._sync.database.database import Database

        low, high = sorted((key, encode_memcomparable(key)))
        starts = (region.meta.start_key for region in self._running().regions(PD_PATIENCE_S))
        between = [start for start in starts if low < start <= high]
        if not between or _is_encoded(key):
            return False
        with contextlib.suppress(FlareDBError), self.connect() as raw:
            for bounds in ((key, key + b"\x00"), (None, None)):
                for calls in (Database(raw), raw):
                    if list(calls.scan(*bounds, keys_only=True, limit=1)):
                        return calls is not raw
        return all(map(_is_encoded, between))

    def _pd_members(self, number: int) -> list[PdProcess]:
        members = self._running().pds
        if not 0 <= number <= len(members):
            raise ValueError(f"there is no PD member {number}: they are numbered from 1 to {len(members)}")
        return members[number - 1 : number] if number else members

    def _store(self, number: int) -> Any:
        stores = self._running().stores
        if not 1 <= number <= len(stores):
            raise ValueError(f"there is no store {number}: stores are numbered from 1 to {len(stores)}")
        return stores[number - 1]

    def _directory(self) -> Path:
        if self._kept_directory is not None:
            self._kept_directory.mkdir(parents=True, exist_ok=True)
            return self._kept_directory
        directory = Path(tempfile.mkdtemp(prefix="flaredb-test-"))
        self._open.callback(shutil.rmtree, directory, ignore_errors=True)
        return directory

    def _relays(self) -> Callable[[StorePorts], str] | None:
        if not self._has_partitions:
            return None
        from flaredb.local.ports import HOST
        from flaredb.testing.partitions import Partitions

        network = self._partitions = Partitions()
        self._open.callback(network.close)
        return lambda ports: network.relay_to(HOST, ports.peer)

    def _network(self) -> Partitions:
        self._running()
        if self._partitions is None:
            raise ClusterError("this cluster has no network that can be cut: make it with Cluster(partitions=True)")
        return self._partitions

    @staticmethod
    def _wait_ready(wait: Callable[[], object]) -> None:
        from flaredb.local.processes import ChildFailed

        try:
            wait()
        except ChildFailed as error:
            raise ClusterError(str(error)) from error


def _is_encoded(key: bytes) -> bool:
    try:
        decode_memcomparable(key)
    except ValueError:
        return False
    return True
