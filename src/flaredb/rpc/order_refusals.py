"""Refuses PD's orders that this version does not carry out, such as merges.

The protocol has no answer to an order. PD waits for heartbeats that show its effect, up to ten minutes for a merge, and
gives the region no other orders meanwhile, which blocks drains and repairs. Therefore the store cancels the order
through PD's HTTP API, like ``pd-ctl operator remove``.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from flaredb.model.address import Address
from flaredb.model.ids import RegionId
from flaredb.model.pd_errors import PdError
from flaredb.rpc.background import Background
from flaredb.rpc.log_event import log_event
from flaredb.security.tls import NO_TLS, Tls
from flaredb.wire.pd_orders import UnknownOrder

DELAY_SECONDS = 1.0
"""Delay before an order is cancelled. PD may repeat it at once, so this limits the rate."""

TIMEOUT_SECONDS = 3.0
UNDER_WAY_MAX = 64
LOGGED_MAX = 16
ADVICE = {
    "merge": "only FlareDB's PD merges regions here: pd-ctl config set merge-schedule-limit 0 stops these orders",
}

log = logging.getLogger(__name__)


class OrderRefusals:
    """Cancels orders in the background, one at a time for each region."""

    def __init__(self, find_leader: Callable[[], Awaitable[str]], tls: Tls = NO_TLS) -> None:
        """``find_leader`` returns host:port of PD's leader."""
        self._find_leader = find_leader
        self._tls = tls
        self._regions: set[RegionId] = set()
        self._background = Background(log)
        self._logged: set[str] = set()

    def refuse(self, order: UnknownOrder) -> None:
        """Cancel the order soon, without blocking. Each kind of order is logged once."""
        if order.name not in self._logged and len(self._logged) < LOGGED_MAX:
            self._logged.add(order.name)
            log_event(
                log,
                logging.WARNING,
                "PD gives an order that this version does not carry out",
                region_id=order.region_id,
                reason=order.name,
                advice=ADVICE.get(order.name, "it is cancelled"),
            )
        if order.region_id not in self._regions and len(self._regions) < UNDER_WAY_MAX:
            self._regions.add(order.region_id)
            self._background.run("cancelling an order of PD", self._cancel(order.region_id))

    async def stop(self) -> None:
        """Stop cancelling orders."""
        await self._background.stop()

    async def _cancel(self, region_id: RegionId) -> None:
        try:
            await asyncio.sleep(DELAY_SECONDS)
            address = await self._find_leader()
            await asyncio.to_thread(cancel_operator, address, region_id, self._tls)
        except (PdError, OSError) as error:
            log_event(
                log, logging.DEBUG, "an order of PD could not be cancelled", region_id=region_id, error=str(error)
            )
        finally:
            self._regions.discard(region_id)


def cancel_operator(address: str, region_id: RegionId, tls: Tls = NO_TLS) -> bool:
    """Cancel PD's operator for a region; False if there is none. Blocks. Errors: OSError."""
    import http.client  # here, because few processes need it

    from flaredb.security.dialling import http_connection

    connection = http_connection(Address.parse(address), TIMEOUT_SECONDS, tls)
    try:
        connection.request("DELETE", f"/pd/api/v1/operators/{region_id}")
        return connection.getresponse().status == http.client.OK
    except http.client.HTTPException as error:
        raise OSError(f"PD {address} does not answer as an HTTP server: {error!r}") from error
    finally:
        connection.close()
