"""Table of the transactional calls, as ``raw_calls`` has the raw ones."""

from typing import Any

from flaredb.model.errors import RegionError
from flaredb.wire import txn_replies as replies
from flaredb.wire import txn_requests as requests
from flaredb.wire.raw_calls import RAW_CALLS, RawCall
from flaredb.wire.replies import encode_done


class TxnCall(RawCall):
    """A transactional call, whose clients read encoded region bounds only."""

    __slots__ = ()

    def answer(self, result: Any) -> bytes:
        """As RawCall.answer."""
        return self.answer_error(result, for_txn=True) if isinstance(result, RegionError) else super().answer(result)


TXN_CALLS: dict[str, RawCall] = {
    call.name: call
    for call in (
        TxnCall("KvGet", requests.read_get, replies.encode_get),
        TxnCall("KvBatchGet", requests.read_batch_get, replies.encode_batch_get),
        TxnCall("KvScan", requests.read_scan, replies.encode_pairs),
        TxnCall("KvPrewrite", requests.read_prewrite, replies.encode_prewrite),
        TxnCall("KvCommit", requests.read_commit, replies.encode_commit),
        TxnCall("KvBatchRollback", requests.read_batch_rollback, replies.encode_batch_rollback),
        TxnCall("KvCleanup", requests.read_cleanup, replies.encode_cleanup),
        TxnCall("KvCheckTxnStatus", requests.read_check_txn_status, replies.encode_txn_status),
        TxnCall("KvCheckSecondaryLocks", requests.read_check_secondary_locks, replies.encode_secondary_locks),
        TxnCall("KvScanLock", requests.read_scan_lock, replies.encode_scan_lock),
        TxnCall("KvResolveLock", requests.read_resolve_lock, replies.encode_resolve_lock),
        TxnCall("KvTxnHeartBeat", requests.read_heart_beat, replies.encode_heart_beat),
        TxnCall("KvPessimisticLock", requests.read_pessimistic_lock, replies.encode_pessimistic_lock),
        TxnCall("KVPessimisticRollback", requests.read_pessimistic_rollback, replies.encode_pessimistic_rollback),
        TxnCall("KvDeleteRange", requests.read_delete_range, encode_done),
    )
}

DATA_CALLS = RAW_CALLS | TXN_CALLS
"""All calls that the store answers from the rows of a region."""
