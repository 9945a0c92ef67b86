"""Takes the commands of transactions into their region."""

from flaredb.engine.base import BadBlock, TooManyDeleted
from flaredb.model.commands import Request, TxnWrite
from flaredb.store.footprints import footprint_of
from flaredb.store.reads.engine_view import DELETED_MAX, EngineView
from flaredb.store.reads.skipping import SkippingView
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.latches import Pending, WaitReason, Walk
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.commands import ConditionalWrite
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.range_view import with_ranges
from flaredb.txn.taking import with_first_entry


def txns_of(peer: Peer) -> RegionTxns:
    """What waits in the region. It is made when it is first needed."""
    if peer.txns is None:
        peer.txns = RegionTxns()
    return peer.txns


def collect_txn(store: StoreState, peer: Peer, request: Request, deadline_ms: int) -> None:
    """Queue a command whose request was checked. It is decided at the end of the step, or when it has its latches."""
    command = request.command
    assert isinstance(command, TxnWrite)
    command.answer = None
    if not request.deadline_ms:
        request.deadline_ms = deadline_ms
    txns = txns_of(peer)
    footprint = footprint_of(request)
    if type(command.command) is ConditionalWrite and (take := command.command.clauses.take) is not None:
        write = _choose_entry(store, peer, command.command, txns.latched_between(take.start, take.end))
        txns.add(Pending(request, write, list(dict.fromkeys(each.key for each in write.mutations))))
    elif footprint.keys:
        txns.add(Pending(request, command.command, list(dict.fromkeys(footprint.keys)), range=footprint.latched_range))
    else:
        txns.wait(Walk(request, command.command, [], next_start=peer.region.start_key), WaitReason.PARTS)


def _choose_entry(store: StoreState, peer: Peer, write: ConditionalWrite, latched: set[bytes]) -> ConditionalWrite:
    """The entry is latched in the same step, so the next write of this kind chooses another."""
    newest_ts = max(store.read_times.issued_ts, store.read_times.max_ts) + 1
    try:
        view = with_ranges(rows_for_conditions(store, write.start_ts, peer.range_records), peer.range_records)
        return with_first_entry(write, view, newest_ts, latched)
    except TooManyDeleted, BadBlock:  # the client's own scan has that dealt with
        return write


def rows_for_conditions(store: StoreState, start_ts: int, range_records: RangeRecords | None) -> SkippingView:
    """A row that was gone at ``start_ts``, and has not been written since, is gone at the commit timestamp too."""
    engine_view = EngineView(store.engine, DELETED_MAX)
    return SkippingView(store.engine, engine_view, store.sparse_ranges, start_ts, lambda: range_records)


def collect_deletion(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Queue the deletion of a range."""
    if not request.deadline_ms:
        request.deadline_ms = deadline_ms
    txns_of(peer).wait(Pending(request, request.command, []), WaitReason.EMPTY_LOG)


def answer_as_read(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Answer a command that writes nothing. The answer is sent once it is certain, as for a read, that this store still
    led."""
    request.deadline_ms = deadline_ms
    if type(request.command) is TxnWrite and type(request.command.command) is ConditionalWrite:
        request.stamp = None  # it was decided at a timestamp that the store has chosen (reads/leases.py)
    peer.reads.add(request)
