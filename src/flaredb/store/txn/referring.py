"""Hands requests to the server's lock resolver if they cannot be decided by the rows of one region.

See docs/design/txn.md#outcomes.
"""

from flaredb.engine.base import TooManyDeleted
from flaredb.model.commands import Operation, Request, TxnDelete, TxnWrite
from flaredb.model.errors import StaleCommand
from flaredb.model.region import Region
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.state import StoreState
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.answers import LockInfo
from flaredb.txn.confined import foreign_locks
from flaredb.txn.doubts import InDoubt, doubted_locks
from flaredb.txn.evidence_keys import EvidenceSearch, all_evidence, locks_in, restore_evidence
from flaredb.txn.range_view import with_ranges
from flaredb.txn.rows import encode_key

REFERRALS_MAX = 8
"""How often one request goes to the lock resolver. Then its client must repeat it."""

SEARCH_MS = 30_000
"""How long a leader notes the writes to a range while the lock resolver searches the cluster's locks."""


def referral(store: StoreState, region: Region, pending: Pending, asked: TxnWrite) -> InDoubt | StaleCommand | None:
    """The response that sends a command, which has its latches, to the lock resolver. None: it can be decided here."""
    engine = store.engine
    view = with_ranges(engine, pending.range_records)
    locks = foreign = [] if asked.access is None else foreign_locks(pending.command, view, asked.access.writable)
    if not foreign and asked.is_guarded:
        locks = doubted_locks(pending.command, view, lambda key: engine if region.contains(encode_key(key)) else None)
    return _refer(pending.request, asked, locks, is_foreign=bool(foreign)) if locks else None


def rows_to_keep(store: StoreState, txns: RegionTxns, request: Request) -> list[Operation] | InDoubt | StaleCommand:
    """The operations that follow the deletion of a range, or the response that refers or refuses it.

    Pre: no command of the region is in the log.
    """
    command = request.command
    assert isinstance(command, TxnDelete)
    if not command.is_guarded:
        return []
    if command.referrals and not txns.take_back(command):
        return StaleCommand("another attempt may have deleted the range meanwhile; retry the command")
    search, command.evidence_search = command.evidence_search, None
    if txns.end_search(search):
        return restore_evidence(search.evidence(store.engine), store.read_times.safe_point)
    try:
        evidence = all_evidence(EngineView(store.engine, DELETED_MAX), command.start, command.end)
    except TooManyDeleted:
        evidence = None
    # Locks that come later stay, without their values: waiting for a moment without any could take for ever.
    locks = [] if command.referrals else locks_in(store.engine, command.start, command.end)
    if evidence is None:
        command.evidence_search = EvidenceSearch(command.start, command.end, until_ms=store.now_ms + SEARCH_MS)
        txns.begin_search(command.evidence_search)
    elif not locks:
        return restore_evidence(evidence, store.read_times.safe_point)
    txns.note_referred(command, store.now_ms + 2 * SEARCH_MS)
    return _refer(request, command, locks)


def _refer(
    request: Request, command: TxnWrite | TxnDelete, locks: list[LockInfo], *, is_foreign: bool = False
) -> InDoubt | StaleCommand:
    command.referrals += 1
    request.deadline_ms = 0
    if command.referrals > REFERRALS_MAX:
        return StaleCommand("other transactions are still being finished; retry the command")
    return InDoubt(request, locks, is_foreign=is_foreign)
