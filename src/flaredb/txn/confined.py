"""Keeps a client that has rights on some keys from ending the transactions of others (docs/design/deploy.md#rights).

A command names a transaction by its start_ts, which anybody can guess. So the locks that it would touch decide: a
client may end only those whose transaction, as far as the lock shows, lies in the keys that it may write.
"""

from collections.abc import Container

from flaredb.model.grants import Prefixes
from flaredb.model.keys import plain_key_from
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import CheckTxnStatus, CollectGarbage, PessimisticLock, Prewrite, ResolveLock, WriteCommand
from flaredb.txn.decide import keys_of
from flaredb.txn.range_records import END, RangeRecord
from flaredb.txn.range_view import range_records_in
from flaredb.txn.rows import decode_lock, encode_key
from flaredb.txn.view import View


def is_within(lock: LockInfo, keys: Prefixes) -> bool:
    """True if all keys that the lock names are among ``keys``."""
    return keys.has(lock.key) and keys.has(lock.primary) and keys.first_missing(lock.secondaries) is None


def bounds_of(record: RangeRecord) -> tuple[bytes, bytes]:
    """The users' keys [start, end) of a range record."""
    return plain_key_from(record.start), b"" if record.end == END else plain_key_from(record.end)


def foreign_locks(command: WriteCommand, view: View, writable: Prefixes) -> list[LockInfo]:
    """The locks that ``command`` could change although they reach beyond ``writable``."""
    txns: Container[int]
    if isinstance(command, ResolveLock):
        txns = command.txns
    elif isinstance(command, CollectGarbage):
        return []
    else:
        txns = (command.lock_ts if isinstance(command, CheckTxnStatus) else command.start_ts,)
    found = [
        record.info()
        for record in range_records_in(view).locks()
        if record.start_ts in txns and not (writable.has(record.primary) and writable.covers(*bounds_of(record)))
    ]
    if not isinstance(command, Prewrite | PessimisticLock):
        keys = keys_of(command)
        for key, row in zip(keys, view.multi_get("txn-lock", [encode_key(key) for key in keys]), strict=True):
            if row is not None and (lock := decode_lock(row)).start_ts in txns:
                info = lock.info(key)
                if not is_within(info, writable):
                    found.append(info)
    return found
