"""PD and the only store of a database directory, on one event loop."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from flaredb.client.directory import layout
from flaredb.client.directory.locks import Locks
from flaredb.local.certificates import LocalCertificates
from flaredb.local.ports import HOST
from flaredb.server.pd.node import PdNode
from flaredb.server.process import run_server
from flaredb.server.settings.fitting import load_fitted_settings
from flaredb.server.settings.memory import BUDGET_BYTES_MIN
from flaredb.server.settings.settings import PdSettings, StoreSettings, load_pd_settings
from flaredb.server.store.node import StoreNode

ANY_PORT = f"{HOST}:0"
LOOK_S = 0.002
CERTIFICATES = LocalCertificates(Path(layout.CERTS))


class LoneNode:
    """Both servers as one ``server.process.Node``."""

    exit_status = 0

    def __init__(self, settings: PdSettings, locks: Locks) -> None:
        self._locks = locks
        self._pd = PdNode(settings)
        self._store: StoreNode | None = None

    async def start(self) -> None:
        """Start both, and publish the address once every region has a leader."""
        await self._pd.start()
        self._store = StoreNode(_store_settings(self._pd.address))
        await self._store.start()
        while not all(self._store.ready().values()):
            await asyncio.sleep(LOOK_S)
        if not layout.read_marker(Path()).has_served:
            layout.write_marker(Path())
        self._locks.publish(self._pd.address)

    async def hand_over(self) -> None:
        """There is nobody to hand over to."""

    async def stop(self) -> None:
        """Stop both."""
        self._locks.withdraw()
        if self._store is not None:
            await self._store.stop()
        await self._pd.stop()


def serve(locks: Locks) -> int:
    """Serve the working directory until a signal comes. Returns the exit status. Errors: FlareDBError, OSError."""
    # With the same certificates, a client could take a copy of its database that has got its former port for its own.
    CERTIFICATES.renew()
    settings = _pd_settings()
    return run_server(partial(LoneNode, settings, locks), settings)


def _pd_settings() -> PdSettings:
    tables = {
        "data-dir": layout.PD,
        "client-urls": f"https://{ANY_PORT}",
        "peer-urls": f"https://{ANY_PORT}",
        "tso-save-interval": "200ms",  # a restart waits for the saved bound, and takes longer than this anyway
        "tick-interval": "1s",  # ticks serve elections, which a lone member wins at once
        "election-interval": "10s",
        "replication": {"max-replicas": 1},
        "security": CERTIFICATES.settings("cacert-path"),
    }
    return load_pd_settings(None, tables)


def _store_settings(pd_address: str) -> StoreSettings:
    tables = {
        "memory-usage-limit": BUDGET_BYTES_MIN,  # the machine is the application's
        "server": {"addr": ANY_PORT, "peer-addr": ANY_PORT, "status-addr": ANY_PORT},
        "storage": {"data-dir": layout.STORE, "replace-damaged": False},
        "pd": {"endpoints": [pd_address]},
        "coprocessor": {"region-split-size-limit": "256MiB"},
        "security": CERTIFICATES.settings("ca-path"),
    }
    return load_fitted_settings(None, tables)
