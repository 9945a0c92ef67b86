"""Decides the commands of transactions on the leader, and proposes what they write.

Why a decision holds: the leader has applied an entry of its own term, so its engine has all that earlier leaders have
committed; the keys are latched from the decision until its entry is applied or lost; and an entry of a region
that was split meanwhile is refused as a whole. So nothing can change the rows that a decision was based on.
A restore takes no latches; commands on its keys are refused while its entries are not applied.
"""

from __future__ import annotations

from flaredb.engine.base import TooManyDeleted
from flaredb.model.commands import (
    CHANGE_SPANS,
    DELETE_RANGE,
    PUT,
    TXN_CFS,
    Operation,
    Request,
    TxnDelete,
    TxnWrite,
)
from flaredb.model.errors import RaftEntryTooLarge, RegionError, ServerIsBusy, StaleCommand
from flaredb.model.features import Feature
from flaredb.model.limits import ENTRY_ROOM_BYTES
from flaredb.store.admission import await_region
from flaredb.store.checks import LeaderUnknown
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.reads.moment import DELETED_MAX, Moment
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.proposals import Proposal
from flaredb.store.state import StoreState
from flaredb.store.txn.admission import answer_as_read
from flaredb.store.txn.deadlocks import waits_ended
from flaredb.store.txn.hot_keys import decide_successors
from flaredb.store.txn.latches import Pending, Walk
from flaredb.store.txn.referring import refers, rows_to_keep
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.store.txn.waiting import add_waited_time, command_waits, lock_in_way
from flaredb.store.writes.full_disks import check_space
from flaredb.store.writes.write import OPERATION_OVERHEAD_BYTES, propose_entry
from flaredb.txn.answers import PessimisticRollbackAnswer, PrewriteAnswer, ResolveLockAnswer
from flaredb.txn.commands import (
    CheckTxnStatus,
    ConditionalWrite,
    LockRange,
    PessimisticLock,
    PessimisticRollback,
    Prewrite,
    RangeCommand,
    ResolveLock,
)
from flaredb.txn.conditional import declined
from flaredb.txn.decide import decide, ts_read
from flaredb.txn.decision import Decision
from flaredb.txn.issued import refuse_ahead
from flaredb.txn.parts import InParts
from flaredb.txn.ranges import next_slice
from flaredb.txn.rows import encode_key
from flaredb.txn.span_changes import fragmenting
from flaredb.txn.span_view import SpanView, with_spans
from flaredb.wire.entries import WRITE_OVERHEAD_BYTES_MAX, encode_write

KEYS_PER_STEP = 256
"""Keys of a region that are decided in one step, which takes some milliseconds. Commands on more keys are decided in
several steps, so that other commands are not delayed."""

_WALKED = {
    ResolveLock: ResolveLockAnswer,
    PessimisticRollback: PessimisticRollbackAnswer,
}
"""Answers to commands on a whole region, sent once all of it is done."""


def decide_txns(store: StoreState, peer: Peer) -> None:
    """Decide the commands that have their latches. Their writes share log entries, whoever sent them."""
    txns = peer.txns
    assert txns is not None
    if not can_decide(peer):
        return
    txns.lead(peer.leadership)
    if txns.deletions and not txns.in_log:
        _delete(store, peer, txns)
    if txns.deletions or (txns.is_deleting and txns.in_log):
        return
    txns.end_hurry()
    for walk in list(txns.walks):
        if not walk.is_under_way:
            _go_on(store, peer, txns, walk)
    share_bytes = min(store.config.batch_entry_size_bytes, store.config.raftstore.raft_entry_max_size_bytes)
    batch: list[Pending] = []
    size_bytes = 0
    keys_left = KEYS_PER_STEP
    while txns.ready and keys_left > 0:
        pending = txns.ready.popleft()
        keys_left -= min(len(pending.keys), KEYS_PER_STEP)
        more_bytes = _decide(store, peer, txns, pending)
        if not more_bytes:
            continue
        if batch and size_bytes + more_bytes > share_bytes:
            _propose(store, peer, txns, batch, size_bytes)
            batch, size_bytes = [], 0
        # A replica without spans looks for a change of them in an entry's first operation only.
        batch.insert(len(batch) if pending.range is None else 0, pending)
        size_bytes += more_bytes
        if type(pending.command) is ConditionalWrite and pending.reads_wait_from:
            size_bytes += _add_successors(store, txns.queue_at(pending.keys[0]), batch, share_bytes - size_bytes)
    if batch:
        _propose(store, peer, txns, batch, size_bytes)


def _add_successors(store: StoreState, queue: list[Pending], batch: list[Pending], room_bytes: int) -> int:
    """Put the next writes of a hot key into the same entry. Returns their size. Reads wait for the first of them."""
    size_bytes = 0
    for pending, decision in decide_successors(queue, store.engine, store.read_times) if len(queue) > 1 else ():
        total_bytes = size_bytes + _entry_size_bytes(decision.operations)
        if total_bytes > room_bytes or not store.space.is_roomy_for_write(total_bytes, store.waiting_write_bytes):
            break
        pending.operations, size_bytes = decision.operations, total_bytes
        _set_answer(pending.request, decision.answer)
        batch.append(pending)
    return size_bytes


def can_decide(peer: Peer) -> bool:
    """True if this replica leads and its engine has everything that earlier leaders have committed."""
    return peer.is_leader and peer.node.apply_to_current_term()


def settle(store: StoreState, txns: RegionTxns) -> None:
    """Release the latches of what was applied. Pre: that is written to the engine."""
    txns.settle()
    waits_ended(store, txns)


def _decide(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending) -> int:
    """Decide a command, or a part of it. Returns the size of its entry; 0: there is none, or none yet."""
    command = pending.command
    if peer.proposals.restored and _meets_restore(peer, pending):
        if txns.drop_request(pending):
            store.answer(pending.request, ServerIsBusy("these keys are being restored", BUSY_BACKOFF_MS))
        return 0
    if _must_await_pd(store, peer, pending):
        _await_pd(store, peer, txns, pending)
        return 0
    if isinstance(command, PessimisticRollback):
        # The client no longer waits for the lock. If it were still granted, nobody would release it.
        for request in txns.give_up_locks(command):
            answer_as_read(peer, request, store.now_ms + store.config.read_timeout_ms)
        waits_ended(store, txns)
    pending.spans = peer.spans
    if refers(store, peer.region, txns, pending):
        return 0
    store.read_times.note(ts_read(command))
    pending.max_ts = store.read_times.max_ts
    if pending.awaited_since_ms:
        add_waited_time(store, pending)
    if type(command) is LockRange:
        command.is_behind_others = txns.has_older_waiter(command)
    elif type(command) is CheckTxnStatus:
        store.pushed_commits.restrain(command, store.now_ms)
    view = store.engine if peer.spans is None else SpanView(store.engine, peer.spans)
    if type(command) is ConditionalWrite and command.terms.has_conditions:
        decision = _decide_with_conditions(store, txns, pending)
    elif len(pending.keys) > KEYS_PER_STEP:
        if pending.under_decision is None:
            pending.under_decision = InParts(command, KEYS_PER_STEP)
        part = pending.under_decision.go_on(view, pending.max_ts, store.read_times.safe_point)
        if part is None:
            txns.ready.append(pending)
            return 0
        decision = part
    else:
        decision = decide(command, view, pending.max_ts, store.read_times.safe_point)
    lock = None if decision.operations else lock_in_way(decision.answer)
    if lock is not None:
        _set_answer(pending.request, decision.answer)
        if command_waits(store, txns, pending, lock):
            return 0
    if not decision.operations:
        store.pushed_commits.note(decision.answer, store.now_ms)
        if pending.walk is not None and decision.answer == _WALKED[type(command)]():
            txns.drop(pending)  # its locks went meanwhile
        elif txns.drop_request(pending):
            _answer(store, peer, pending.request, decision.answer)
        return 0
    if decision.required_ts > store.read_times.issued_ts:
        # It follows a version that is itself one above PD's newest. A chain of such commits would creep ahead.
        pending.under_decision, pending.pd_request = None, pending.pd_request or store.pd_time.request()
        if not store.pd_time.answered(pending.pd_request):
            _await_pd(store, peer, txns, pending)
        elif txns.drop_request(pending):  # a release before 0.5 has stored that version
            refusal = refuse_ahead(command, store.read_times.issued_ts, decision.blocks_reads_from)
            _answer(store, peer, pending.request, refusal)
        return 0
    size_bytes = _entry_size_bytes(decision.operations)
    size_bytes_max = store.config.raftstore.raft_entry_max_size_bytes
    if size_bytes > size_bytes_max + ENTRY_ROOM_BYTES:
        if txns.drop_request(pending):
            store.answer(pending.request, RaftEntryTooLarge(peer.region.id, size_bytes, size_bytes_max))
        return 0
    if not _has_space(store, peer, txns, pending, size_bytes):
        return 0
    store.read_times.note(decision.reads_at)
    if type(command) is Prewrite and type(decision.answer) is PrewriteAnswer:
        decision.answer.cluster_version = store.features.version
    pending.operations, pending.reads_wait_from = decision.operations, decision.blocks_reads_from
    _set_answer(pending.request, decision.answer)
    return size_bytes


def _decide_with_conditions(store: StoreState, txns: RegionTxns, pending: Pending) -> Decision:
    """Conditions are reads, so they take no latches. The command is declined where a read would have to wait."""
    if txns.is_committing(pending.command.terms):
        return declined()
    view = with_spans(Moment(store.engine, DELETED_MAX), pending.spans)
    try:
        return decide(pending.command, view, pending.max_ts, store.read_times.safe_point)
    except TooManyDeleted:
        return declined()


def _meets_restore(peer: Peer, pending: Pending) -> bool:
    if pending.range is None:
        return peer.proposals.is_restoring(peer.term, pending.keys)
    return any(term == peer.term for term, _, _ in peer.proposals.restored.values())


def _has_space(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending, size_bytes: int) -> bool:
    """False if the command is refused, or waits for another leader. A repeated one writes nothing, and so is not."""
    command = pending.request.command
    assert isinstance(command, TxnWrite)
    try:
        check_space(store, peer, command, size_bytes)
    except LeaderUnknown as error:
        if txns.drop_request(pending):
            await_region(store, pending.request, error)
    except RegionError as error:
        if txns.drop_request(pending):
            store.answer(pending.request, error)
    else:
        return True
    return False


def _must_await_pd(store: StoreState, peer: Peer, pending: Pending) -> bool:
    """True if the decision depends on what only PD's next response covers: the reads that earlier leaders served, the
    records that they removed, or single gets of the command's keys. Then PD is asked."""
    if not isinstance(pending.command, (Prewrite, PessimisticLock)):
        return False
    if _chooses_timestamp(pending.command) and store.single_gets.has_any(pending.keys):
        store.pd_time.request()
        return True
    return not store.pd_time.answered(store.pd_time.request_once(peer))


def _await_pd(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending) -> None:
    txns.await_timestamp(pending)
    store.pd_time.hold_region(peer.region.id)


def _chooses_timestamp(command: object) -> bool:
    return isinstance(command, Prewrite) and (command.use_async_commit or command.try_one_pc)


def _set_answer(request: Request, answer: object) -> None:
    assert isinstance(request.command, TxnWrite)
    request.command.answer = answer


def _answer(store: StoreState, peer: Peer, request: Request, answer: object) -> None:
    _set_answer(request, answer)
    answer_as_read(peer, request, store.now_ms + store.config.read_timeout_ms)


def _entry_size_bytes(operations: list[Operation]) -> int:
    size_bytes = WRITE_OVERHEAD_BYTES_MAX + len(operations) * OPERATION_OVERHEAD_BYTES
    for operation in operations:
        size_bytes += len(operation[2])
        if operation[0] == PUT or operation[0] == DELETE_RANGE or operation[0] == CHANGE_SPANS:
            size_bytes += len(operation[3])
    return size_bytes


def _propose(store: StoreState, peer: Peer, txns: RegionTxns, batch: list[Pending], size_bytes: int) -> None:
    # A deletion of rows must begin its entry, or it would be no gap for watches.
    may_fragment = store.features.has(Feature.FRAGMENTS) and not isinstance(batch[0].command, TxnDelete)
    operations = fragmenting(peer.spans) if may_fragment else []
    for pending in batch:
        operations += pending.operations
    version = peer.region.epoch.version
    if not propose_entry(peer, store.outbox, encode_write(version, operations)):
        for pending in batch:
            if txns.drop_request(pending):
                await_region(store, pending.request, StaleCommand())
        return
    for pending in batch:
        txns.proposed(pending)
    index = peer.last_index
    requests = [pending.request for pending in batch if pending.walk is None]
    proposal = Proposal(index, peer.term, version, store.now_ms, operations, requests, size_bytes, txns=batch)
    peer.proposals.add(proposal)


def _delete(store: StoreState, peer: Peer, txns: RegionTxns) -> None:
    """Propose the deletion of a range. Pre: no command of the region is in the log, so none is decided on old rows."""
    request = txns.deletions.pop(0)
    command = request.command
    assert isinstance(command, TxnDelete)
    kept = rows_to_keep(store, txns, request)
    if kept is None:
        return
    alone = Pending(request, command, [])
    alone.operations = [(DELETE_RANGE, cf, command.start, command.end) for cf in TXN_CFS]
    alone.operations += kept
    size_bytes = _entry_size_bytes(alone.operations)
    if size_bytes > store.config.raftstore.raft_entry_max_size_bytes + ENTRY_ROOM_BYTES:
        store.answer(request, ServerIsBusy("too many transactions still use the range", BUSY_BACKOFF_MS))
        return
    txns.waiting[alone] = None
    txns.is_deleting = True
    txns.overtake(command)
    for pending in txns.ready:
        pending.under_decision = None  # the range may have the rows that it was decided on
    _propose(store, peer, txns, [alone], size_bytes)


def _go_on(store: StoreState, peer: Peer, txns: RegionTxns, walk: Walk) -> None:
    """Find the next keys that a command on the whole region concerns; answer it if there are no more."""
    command = walk.request.command
    assert isinstance(command, TxnWrite)
    assert isinstance(command.command, RangeCommand)
    view, among = with_spans(store.engine, peer.spans), None if command.access is None else command.access.readable
    part = next_slice(command.command, view, walk.next_start, peer.region.end_key, among)
    if part.command is not None:
        walk.is_under_way = True
        txns.add(Pending(walk.request, part.command, part.command.keys, walk))
        walk.next_start = encode_key(part.command.keys[0])  # to look again: the part may never be applied
    elif part.next_start is not None:
        walk.next_start = part.next_start
    else:
        txns.walks.remove(walk)
        _answer(store, peer, walk.request, _WALKED[type(command.command)]())
