"""Generated from txn/aio_begin.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import TYPE_CHECKING, TypeVar

from flaredb.client.core.limits import Timeout
from flaredb.client.txn.sync_runner import SyncRunner
from flaredb.lazy_types import lazy_types

if TYPE_CHECKING:
    # Programs without transactions start without their code.
    from flaredb.client.txn.sync_transaction import Snapshot, Transaction
else:
    [Snapshot, Transaction] = lazy_types("flaredb.client.txn.sync_transaction", "Snapshot", "Transaction")

T = TypeVar("T")


class SyncBegin(SyncRunner):
    """Begins transactions and snapshots. Subclasses run the plans."""

    def transaction(self, *, pessimistic: bool = False, timeout: Timeout = None) -> Transaction:
        """A transaction for a ``with`` block. It commits at the end, and rolls back if the block raises.

        Its reads see one moment, that of the first read, and its own writes. Its writes are applied together, or not at
        all. If another transaction has changed one of the keys that it writes, the commit raises ConflictError;
        run_transaction retries in that case. With ``pessimistic`` each write and get_for_update locks its key at once,
        and waits for others that hold it. ``timeout``: the default timeout of its calls and of its commit.
        """
        from flaredb.client.txn.sync_transaction import Transaction

        return Transaction(self, pessimistic, timeout)

    def run_transaction(
        self,
        work: Callable[[Transaction], T],
        *,
        pessimistic: bool = False,
        timeout: Timeout = None,
    ) -> T:
        """Call ``work`` with a transaction, commit it, and return the result of ``work``.

        After a conflict or deadlock it starts again, until ``timeout`` seconds have passed; then the last error is
        raised. So ``work`` must have no side effects outside its transaction. After two conflicts it locks the
        conflicting keys and ranges before it retries, so that it cannot starve.

        Without ``timeout`` it has 30 seconds, which start again whenever the read of a long range makes progress.
        """
        from flaredb.client.txn.sync_transaction import run

        return run(self, work, pessimistic, timeout)

    def snapshot(self, at: datetime | int | None = None, *, timeout: Timeout = None) -> Snapshot:
        """A snapshot of the present, or of ``at``. Use it in a ``with`` block, which ends it.

        ``at``: a datetime (without a time zone: local time) or a timestamp, such as ``commit_ts`` of a transaction. Old
        versions are kept for a limited time, at least 10 minutes by default, and as long as a snapshot needs them.
        ``timeout``: the default timeout of its calls. Without ``with`` the present moment is that of the first read.
        Errors: TypeError if ``at`` has any other type.
        """
        from flaredb.client.txn.sync_transaction import Snapshot

        return Snapshot(self, at, timeout)
