"""For asyncio: ``async with flaredb.aio.open("./data") as db: await db.put(b"k", b"v")``, and the raw ``connect``."""

import importlib
from typing import TYPE_CHECKING, Any

from flaredb import _Exports
from flaredb.client.raw.aio_client import Client, connect

if TYPE_CHECKING:
    from flaredb.client.database.aio_database import Database
    from flaredb.client.database.aio_opening import open as open
    from flaredb.client.raw.aio_typed import TypedDatabase
    from flaredb.client.tables.aio_reads import Index, TableReads
    from flaredb.client.tables.aio_table import Table
    from flaredb.client.tables.aio_updates import IndexWrites
    from flaredb.client.tables.aio_writes import TableWrites
    from flaredb.client.txn.aio_transaction import Snapshot, Transaction
    from flaredb.client.views.aio_transaction import TypedSnapshot, TypedTransaction
    from flaredb.client.views.aio_view import View
    from flaredb.client.views.aio_watch import TypedWatch

# Type checkers read this list. It lacks open, which "import *" would put in place of the built-in one.
__all__ = [
    "Client",
    "Database",
    "Index",
    "IndexWrites",
    "Snapshot",
    "Table",
    "TableReads",
    "TableWrites",
    "Transaction",
    "TypedDatabase",
    "TypedSnapshot",
    "TypedTransaction",
    "TypedWatch",
    "View",
    "connect",
]

_HOMES = {
    "Database": "flaredb.client.database.aio_database",
    "open": "flaredb.client.database.aio_opening",
    "Snapshot": "flaredb.client.txn.aio_transaction",
    "Table": "flaredb.client.tables.aio_table",
    "Index": "flaredb.client.tables.aio_reads",
    "IndexWrites": "flaredb.client.tables.aio_updates",
    "TableReads": "flaredb.client.tables.aio_reads",
    "TableWrites": "flaredb.client.tables.aio_writes",
    "Transaction": "flaredb.client.txn.aio_transaction",
    "TypedDatabase": "flaredb.client.raw.aio_typed",
    "TypedSnapshot": "flaredb.client.views.aio_transaction",
    "TypedTransaction": "flaredb.client.views.aio_transaction",
    "TypedWatch": "flaredb.client.views.aio_watch",
    "View": "flaredb.client.views.aio_view",
}


if not TYPE_CHECKING:  # or type checkers would accept any name
    __all__ = _Exports([*__all__, "open"])

    def __getattr__(name: str) -> Any:
        if name in _HOMES:
            return getattr(importlib.import_module(_HOMES[name]), name)
        raise AttributeError(f"module 'flaredb.aio' has no attribute {name!r}")

    def __dir__() -> list[str]:
        return [*__all__.public, *(name for name in globals() if name.startswith("__"))]
