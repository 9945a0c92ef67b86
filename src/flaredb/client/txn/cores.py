"""The part of a client that only transactions need, made by the first one; and what their arguments mean."""

from __future__ import annotations

from datetime import datetime

from flaredb.client import forks
from flaredb.client.core.region_cache import RegionCache
from flaredb.client.core.retry import Core
from flaredb.client.core.txn.reads.past import Moment
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import Barrier
from flaredb.client.thread_context import SyncCore, loop_local
from flaredb.model.timestamps import NO_OFFSET


class SyncTxnCore(TxnCore):
    """Like SyncCore. ``kept`` is shared, so that a transaction has heartbeats wherever it began."""

    cache = loop_local("cache", RegionCache)
    swapped = loop_local("swapped", dict)
    _finished = loop_local("_finished", dict)
    read_leases = loop_local("read_leases", dict)
    latches = loop_local("latches", lambda: None)
    contention = loop_local("contention", lambda: None)
    is_keeping = loop_local("is_keeping", bool)
    barrier = loop_local("barrier", Barrier)
    settling = loop_local("settling", int)
    locking = loop_local("locking", dict)
    unadmitted = loop_local("unadmitted", set)
    single_read_credit = loop_local("single_read_credit", lambda: [0, 0])
    store_delay_ms = loop_local("store_delay_ms", lambda: lambda: 0)
    long_queues = loop_local("long_queues", dict)
    commits = loop_local("commits", int)
    offset = loop_local("offset", lambda: lambda: NO_OFFSET)
    is_restored = loop_local("is_restored", lambda: lambda: False)
    forked_ts = loop_local("forked_ts", lambda: lambda: 0)
    unguarded_ms = loop_local("unguarded_ms", lambda: lambda: 0)


def timestamp_at(at: datetime | int | None) -> Moment | int | None:
    """The moment or timestamp that a snapshot is asked for; None for the present. Errors: TypeError."""
    if isinstance(at, datetime):
        return Moment(round(at.timestamp() * 1_000_000))
    if at is None or (isinstance(at, int) and not isinstance(at, bool)):
        return at
    raise TypeError(
        "at must be a datetime, a timestamp such as commit_ts of a transaction (an int), or None for the present, "
        f"not {type(at).__name__}; for seconds since 1970 use datetime.fromtimestamp"
    )


def txn_core(core: Core) -> TxnCore:
    """The TxnCore of the client whose core is ``core``. Safe in any thread."""
    forks.notice()
    if core.txn is None:
        vars(core).setdefault("txn", (SyncTxnCore if isinstance(core, SyncCore) else TxnCore)(core))  # atomic
    found = core.txn
    assert isinstance(found, TxnCore)
    return found
