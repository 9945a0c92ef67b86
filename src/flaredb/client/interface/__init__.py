"""All that tables, views, recipes and integrations use of the client, besides its public classes and errors.

The import linter lets them import no other module of the client. So before you change a name that is listed here, look
at its users, and before you add one, see whether a public call would do. The interface has several modules, so that a
program loads only what it uses:

    this one          checks of arguments, results, error texts and clocks
    aio_calls         what works on any client, database, transaction or snapshot
    aio_transactions  the classes of transactions, for the layers that a database itself imports
    aio_clients       single calls on a database or raw client that have no public form
    plans             what is needed to write a plan that runs inside one transaction
    events            the changes that a watch reports
    threads           waits of synchronous code
    tracing           wrappers that make spans of calls

The three named ``aio_`` have twins in ``_sync/interface/``.
"""

from flaredb.client.calls.clients import client_of
from flaredb.client.calls.usage import checked_pairs, refuses_lone_bound
from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import partial_write, shown
from flaredb.client.core.limits import (
    Buffer,
    Timeout,
    as_bytes,
    check_deleted_range,
    check_exact_ttl,
    check_key,
    check_number,
    check_pair,
    check_range,
    empty_bound,
    in_seconds,
    overlap,
    prefix_end,
)
from flaredb.client.core.results import REQUIRED, Row, or_default
from flaredb.client.core.scan_spec import ScanSpec, check_flag, check_scan
from flaredb.client.core.steps import Plan
from flaredb.client.core.tickets import BegunWork
from flaredb.client.core.txn.state.adds import Summing, cannot_add, decimal_sum
from flaredb.client.database.isolation import Isolation
from flaredb.client.directory.naming import is_spelled_as_path, path_of
from flaredb.client.pages import PageQuery
from flaredb.client.runtime.clock import now_ms, now_s, wall_s

__all__ = [  # noqa: RUF022
    # Arguments are checked as the client checks its own.
    "Buffer",
    "Isolation",
    "Timeout",
    "as_bytes",
    "check_deleted_range",
    "check_exact_ttl",
    "check_flag",
    "check_key",
    "check_number",
    "check_pair",
    "check_range",
    "check_scan",
    "checked_pairs",
    "empty_bound",
    "in_seconds",
    "is_spelled_as_path",
    "path_of",
    "refuses_lone_bound",
    # Ranges of keys.
    "PageQuery",
    "ScanSpec",
    "overlap",
    "prefix_end",
    # Results, plans that return them, and errors.
    "Plan",
    "REQUIRED",
    "Row",
    "or_default",
    "partial_write",
    "shown",
    # Increments of values that a codec has encoded.
    "Summing",
    "cannot_add",
    "decimal_sum",
    # Clocks, and the state of a running call.
    "BegunWork",
    "Deadline",
    "client_of",
    "now_ms",
    "now_s",
    "wall_s",
]
