"""The part of a client that only transactions need, made by the first one; and what their arguments mean."""

from datetime import datetime

from flaredb.client.core.retry import Core
from flaredb.client.core.txn.reads.past import UnixTime
from flaredb.client.core.txn.shared.loop_state import LoopState
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.runtime import forks
from flaredb.client.runtime.thread_context import LoopLocalCaches, SyncCore, loop_local


class SyncTxnCore(LoopLocalCaches, TxnCore):
    """The TxnCore of a synchronous client, in which each event loop has its own LoopState."""

    has_direct_path = True
    local = loop_local("local", LoopState)


def timestamp_at(at: datetime | int | None) -> UnixTime | int | None:
    """The moment or timestamp that a snapshot is asked for; None for the present. Errors: TypeError."""
    if isinstance(at, datetime):
        return UnixTime(round(at.timestamp() * 1_000_000))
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
