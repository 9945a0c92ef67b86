"""Writes: the requests of one region in one step become one log entry.

A write is collected once its request is checked, and proposed at the end of the step. Every replica applies it in log
order (applier.py). The client gets its answer from the step in which the leader applies it.
"""

from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    SWAP_EXPIRING,
    TIMED_FROM,
    TXN_CFS,
    LongWrite,
    Operation,
    Request,
    Write,
)
from flaredb.model.errors import RaftEntryTooLarge, ServerIsBusy
from flaredb.model.limits import ENTRY_ROOM_BYTES, MIB
from flaredb.raft import ProposalDropped
from flaredb.store.config import BUSY_BACKOFF_MS, StoreConfig
from flaredb.store.expiry.timekeeping import prolonged
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.outbox import Outbox
from flaredb.store.replication.proposals import Proposal
from flaredb.store.watches.gaps import restore_mark
from flaredb.store.writes.queue import WriteQueue
from flaredb.wire.entries import WRITE_OVERHEAD_BYTES_MAX, encode_write
from flaredb.wire.long_writes import encode_long_write

OPERATION_OVERHEAD_BYTES = 16
"""What an operation's framing adds to its keys and values in an entry, at most."""


def entry_size_bytes(command: Write | LongWrite) -> int:
    """Size of the log entry that holds just this write, rounded up."""
    count = len(command.operations) if type(command) is Write else command.count  # type: ignore[union-attr]
    return command.size_bytes + count * OPERATION_OVERHEAD_BYTES + WRITE_OVERHEAD_BYTES_MAX


def checked_size_bytes(config: StoreConfig, peer: Peer, command: Write | LongWrite, parked_bytes: int = 0) -> int:
    """The size of a write's entry. Errors: see ``check_room``."""
    size_bytes = entry_size_bytes(command)
    check_room(config, peer, size_bytes, _expected_size_bytes(command) if size_bytes > MIB else 0, parked_bytes)
    return size_bytes


def _expected_size_bytes(command: Write | LongWrite) -> int:
    """Size of the value that a compare-and-swap expects."""
    if isinstance(command, LongWrite) or command.operations[0][0] not in (COMPARE_AND_SWAP, SWAP_EXPIRING):
        return 0
    return len(command.operations[0][3] or b"")


def check_room(
    config: StoreConfig, peer: Peer, size_bytes: int, expected_bytes: int = 0, parked_bytes: int = 0
) -> None:
    """Raise RaftEntryTooLarge for a write that does not fit an entry, ServerIsBusy if too much waits to be applied.

    ``expected_bytes`` may come on top of the largest entry, up to the same size, so that every value can be replaced.
    ``parked_bytes``: the writes of the region that wait for room on its links, if this one would wait behind them.
    """
    limits = config.raftstore
    entry_bytes_max = limits.raft_entry_max_size_bytes
    excess_bytes = size_bytes - entry_bytes_max - ENTRY_ROOM_BYTES
    if excess_bytes > 0 and excess_bytes > min(expected_bytes, entry_bytes_max):
        raise RaftEntryTooLarge(peer.region.id, size_bytes, entry_bytes_max)
    waiting_bytes = peer.writes.size_bytes + peer.proposals.size_bytes + parked_bytes
    if waiting_bytes and waiting_bytes + size_bytes > limits.region_max_waiting_writes_size_bytes:
        raise ServerIsBusy(
            f"{waiting_bytes} bytes of writes of region {peer.region.id} wait to be applied; with {size_bytes} more "
            f"they exceed raftstore.region-max-waiting-writes-size = {limits.region_max_waiting_writes_size_bytes}",
            BUSY_BACKOFF_MS,
        )
    unapplied = peer.last_index - peer.applied_index
    if unapplied >= limits.region_max_unapplied_entries:
        raise ServerIsBusy(
            f"{unapplied} entries of region {peer.region.id} wait to be applied, which is all that "
            "raftstore.region-max-unapplied-entries allows",
            BUSY_BACKOFF_MS,
        )


def propose_writes(
    config: StoreConfig, peer: Peer, queue: WriteQueue, outbox: Outbox, now_ms: int, wall_ms: int, doubt_ms: int
) -> list[Request]:
    """Propose the queued writes. Returns those that Raft dropped; they can be tried again once a leader is known."""
    size_bytes, requests = queue.size_bytes, queue.take()
    if len(requests) == 1:
        return [] if _propose(peer, outbox, requests, size_bytes, now_ms, wall_ms, doubt_ms) else requests
    batch: list[Request] = []
    size_bytes = 0
    is_alone = False
    share_bytes = min(config.batch_entry_size_bytes, config.raftstore.raft_entry_max_size_bytes)
    for at, request in enumerate(requests):
        command = request.command
        assert isinstance(command, (Write, LongWrite))
        more_bytes = entry_size_bytes(command)
        # A restore's entry cuts all between its keys out of the range tombstones, so two restores must not share one.
        was_alone, is_alone = is_alone, not isinstance(command, Write) or command.operations[-1][1] in TXN_CFS
        if batch and (is_alone or was_alone or size_bytes + more_bytes > share_bytes):
            if not _propose(peer, outbox, batch, size_bytes, now_ms, wall_ms, doubt_ms):
                return batch + requests[at:]
            batch, size_bytes = [], 0
        batch.append(request)
        size_bytes += more_bytes
    if batch and not _propose(peer, outbox, batch, size_bytes, now_ms, wall_ms, doubt_ms):
        return batch
    return []


def propose_entry(peer: Peer, outbox: Outbox, payload: bytes) -> bool:
    """Propose a log entry. False if Raft has dropped it."""
    append = peer.node.propose_steady(payload)
    if append is not None:
        outbox.add_appends(peer, append, payload)
        return True
    try:
        peer.node.propose(b"", payload)
    except ProposalDropped:
        return False
    return True


def may_have_expiring(peer: Peer) -> bool:
    """True if an entry that is not applied yet may let a row expire: one of this leader's, or any of an earlier one."""
    term, index = peer.expiring_proposal
    if term != peer.term:
        index = peer.last_index
        peer.expiring_proposal = (peer.term, index)
    return index > peer.applied_index


def _propose(
    peer: Peer, outbox: Outbox, requests: list[Request], size_bytes: int, now_ms: int, wall_ms: int, doubt_ms: int
) -> bool:
    operations: list[Operation] = []
    lets_expire = restores = False
    for request in requests:
        command = request.command
        if type(command) is LongWrite:
            lets_expire = command.is_timed
            break
        more = command.operations  # type: ignore[union-attr]
        operations += more
        if more[0][0] >= TIMED_FROM:
            lets_expire = True
        elif more[-1][1] and more[-1][1] in TXN_CFS:  # a restore writes them after the raw rows
            restores = True
    if not (lets_expire or peer.stats.has_expiring or may_have_expiring(peer)):
        wall_ms = 0
    elif not wall_ms:
        wall_ms = 1  # the time is unknown and none of them uses it, but only an entry with a time may have all kinds
    elif doubt_ms and type(command) is LongWrite:
        wall_ms += doubt_ms * lets_expire  # it only puts, so the time counts for nothing but new expiries
    elif doubt_ms:
        operations = prolonged(operations, doubt_ms)
    if restores:
        operations.append(restore_mark(operations))
    version = peer.region.epoch.version
    if type(command) is LongWrite:
        payload = encode_long_write(version, command, wall_ms)
    else:
        payload = encode_write(version, operations, wall_ms)
    if not propose_entry(peer, outbox, payload):
        return False
    index, term = peer.last_index, peer.term
    if lets_expire:
        peer.expiring_proposal = (term, index)
    proposal = Proposal(index, term, version, now_ms, operations, requests, size_bytes, wall_ms)
    peer.proposals.add(proposal)
    if restores:
        peer.proposals.note_restore(proposal, peer.txns)
    return True
