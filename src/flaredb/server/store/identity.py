"""Finds PD when a store starts, and checks that it belongs to the cluster of the store's data.

A store that has an id can serve from its disk, so it does not wait for PD.
"""

import asyncio
import logging

from flaredb.engine.base import Engine
from flaredb.model.errors import ConfigError
from flaredb.model.ids import ClusterId, StoreId
from flaredb.rpc.pd import PdClient, PdClusterMismatch, PdUnavailable
from flaredb.server.observe.logs import log_event

PD_WAIT_MS = 1_000
PD_TIMEOUT_SECONDS = 3.0
"""Limit for the whole attempt, if PD's machine does not respond at all."""

log = logging.getLogger(__name__)


async def find_pd(client: PdClient, engine: Engine, ident: tuple[ClusterId, StoreId] | None) -> bool:
    """Connect to PD. False if PD is unavailable and the store has an id, so that it can serve without PD.

    Errors: ConfigError if PD belongs to another cluster than the data.
    """
    if ident is None:
        await _wait_for_pd(client)
        return True
    try:
        async with asyncio.timeout(PD_TIMEOUT_SECONDS):
            await client.connect(PD_WAIT_MS)
    except PdUnavailable, TimeoutError:
        log_event(log, logging.WARNING, "PD does not answer: serving with what is on disk", store_id=ident[1])
        return False
    except PdClusterMismatch as error:
        raise ConfigError(
            f"{engine.path} holds store {ident[1]} of cluster {ident[0]}, but {error.found}. If --pd-endpoints names "
            "the wrong PD, correct it. If PD was started on an empty data directory, stop it and start it on its "
            "former one or a backup of that. Keep this data directory in any case"
        ) from error
    return True


async def _wait_for_pd(client: PdClient) -> None:
    while True:
        try:
            return await client.connect()
        except PdUnavailable as error:
            log_event(log, logging.WARNING, "an empty store waits for PD, which gives it its id", error=str(error))
