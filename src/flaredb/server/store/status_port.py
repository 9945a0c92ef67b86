"""The status port of a store: bound at start, so that a port in use is reported at once, and loaded on first use."""

from typing import TYPE_CHECKING, Any, Protocol

from flaredb.model.address import Address
from flaredb.server.grpc.port_mux import PortMux
from flaredb.server.http_rights import PageRefusal, refuse_no_page
from flaredb.server.listening import ANY_CONNECTIONS, ConnectionLimits
from flaredb.server.observe.counters import Counters
from flaredb.server.observe.prometheus import Metric
from flaredb.server.settings.addresses import read_address

if TYPE_CHECKING:
    from aiohttp import web

    from flaredb.server.store.loop import StoreLoop

CONNECTIONS_MAX = 1_024
SETTING = "server.status-addr"


class Sources(Protocol):
    """Data for the status pages. Called on the event loop's thread; each call is short."""

    @property
    def counters(self) -> Counters:
        """The counters of the process."""
        ...

    @property
    def loop(self) -> StoreLoop:
        """It has the store's core."""
        ...

    def measure(self) -> list[Metric]:
        """The metrics that are not in ``counters``. Called at each scrape."""
        ...

    def region_ids(self, sound: bool = False) -> list[int]:
        """Ids of the regions with a replica here, ascending. With ``sound`` only those whose replica is complete and
        agrees with its leader."""
        ...

    def region_status(self, region_id: int) -> dict[str, Any] | None:
        """Region, epoch, peers, leader, role, term, raft_state, apply_state; None if there is no replica here."""
        ...

    def config(self) -> dict[str, Any]:
        """The settings in force, as tables of a configuration file."""
        ...

    def identity(self) -> str:
        """As in "store 1 of cluster 7"."""
        ...

    def ready(self) -> dict[str, bool]:
        """The conditions for serving, in words, and whether each is met."""
        ...


def open_status_port(
    address: str,
    sources: Sources,
    connections: ConnectionLimits = ANY_CONNECTIONS,
    advertised: str = "",
    refusal_of_page: PageRefusal = refuse_no_page,
) -> PortMux:
    """Serve GET /metrics, /status, /ready, /config, /regions, /region/{id}, /slow, /clients, /contention,
    /lock-holders, /ca-key-path and /engine_type, and PUT /log-level.

    ``address`` is host:port to bind, port 0 any free one. ``advertised`` is the address that others use, if it differs.
    Errors: ConfigError naming address and setting if that is not possible.
    """

    def load() -> web.Application:
        from flaredb.server.store.status import make_app

        own_hosts = [Address.given(text).host for text in (address, advertised)]
        return make_app(sources, own_hosts, connections.access.security, refusal_of_page)

    port = PortMux(load, connections=connections)
    port.bind(read_address(address, SETTING), SETTING)
    port.serve()
    return port
