"""Takes the commands of transactions into their region, and refuses those that waited too long."""

from __future__ import annotations

from flaredb.model.commands import Request, TxnWrite
from flaredb.store.footprints import footprint_of
from flaredb.store.replicas.peer import Peer
from flaredb.store.txn.latches import Pending, Walk
from flaredb.store.txn.region_txns import RegionTxns


def txns_of(peer: Peer) -> RegionTxns:
    """What waits in the region. It is made when it is first needed."""
    if peer.txns is None:
        peer.txns = RegionTxns()
    return peer.txns


def collect_txn(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Queue a command whose request was checked. It is decided at the end of the step, or when it has its latches."""
    command = request.command
    assert isinstance(command, TxnWrite)
    command.answer = None
    if not request.deadline_ms:
        request.deadline_ms = deadline_ms
    txns = txns_of(peer)
    footprint = footprint_of(request)
    if footprint.keys:
        txns.add(Pending(request, command.command, list(dict.fromkeys(footprint.keys)), range=footprint.latched_range))
    else:
        txns.walks.append(Walk(request, peer.region.start_key))


def collect_deletion(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Queue the deletion of a range."""
    if not request.deadline_ms:
        request.deadline_ms = deadline_ms
    txns_of(peer).deletions.append(request)


def answer_as_read(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Answer a command that writes nothing. The answer is sent once it is certain, as for a read, that this store still
    led."""
    request.deadline_ms = deadline_ms
    peer.reads.add(request)


def take_late_txns(txns: RegionTxns, now_ms: int) -> tuple[list[Request], list[Request]]:
    """Remove the requests whose deadline has passed. Returns those that can be answered, because the lock in their way
    is known, and those that cannot."""
    txns.expire_searches(now_ms)
    txns.release_patient_reads(now_ms)
    answered, late = [], txns.take_late_reads(now_ms)
    for pending in list(txns.waiting):
        if pending.awaited_lock and pending.awaited_until_ms <= now_ms:
            txns.drop(pending)
            txns.expect_return(pending, now_ms)
            answered.append(pending.request)
        elif not pending.awaited_lock and pending.walk is None and pending.request.deadline_ms <= now_ms:
            txns.drop(pending)
            late.append(pending.request)
    late += [request for request in txns.deletions if request.deadline_ms <= now_ms]
    txns.deletions = [request for request in txns.deletions if request.deadline_ms > now_ms]
    for walk in [walk for walk in txns.walks if walk.request.deadline_ms <= now_ms]:
        txns.walks.remove(walk)
        late.append(walk.request)
    return answered, late
