"""The slowest requests of all stores."""

from typing import Any

from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import ask_stores, items_in, status_addresses


def slow_requests(pd: Pd, most: int) -> list[dict[str, Any]]:
    """At most ``most`` requests of the last minutes, slowest first. Errors: PdUnreachable, PdRefused.

    Stores that do not answer, or are TiKV's, are left out.
    """
    pages = ask_stores(status_addresses(pd.stores_if_any(), pd.hosts), "/slow", pd.tls)
    found = [{**call, "store_id": store_id} for store_id, page in pages.items() for call in items_in(page)]
    return sorted(found, key=lambda call: -float(call["took_ms"]))[:most]
