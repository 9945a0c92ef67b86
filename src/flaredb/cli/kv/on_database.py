"""Data commands on a database: its calls, with the options that commands give to a raw client."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.cli.kv.kinds import check_no_family
from flaredb.client.database.aio_database import Database

if TYPE_CHECKING:
    from flaredb.client.aio_calls import AsyncCalls


class OnDatabase:
    """Each call is a transaction."""

    def __init__(self, client: AsyncCalls) -> None:
        self._database = Database(client)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self._database, name)

        def call(*arguments: Any, cf: str | None = None, **options: Any) -> Any:
            check_no_family(cf)
            return method(*arguments, **options)

        return call
