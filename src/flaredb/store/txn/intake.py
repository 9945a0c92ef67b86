"""Takes the commands of transactions into their region."""

from __future__ import annotations

from flaredb.model.commands import Request, TxnWrite
from flaredb.store.footprints import footprint_of
from flaredb.store.replicas.peer import Peer
from flaredb.store.txn.latches import Pending, WaitReason, Walk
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
        txns.wait(Walk(request, command.command, [], next_start=peer.region.start_key), WaitReason.PARTS)


def collect_deletion(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Queue the deletion of a range."""
    if not request.deadline_ms:
        request.deadline_ms = deadline_ms
    txns_of(peer).wait(Pending(request, request.command, []), WaitReason.EMPTY_LOG)


def answer_as_read(peer: Peer, request: Request, deadline_ms: int) -> None:
    """Answer a command that writes nothing. The answer is sent once it is certain, as for a read, that this store still
    led."""
    request.deadline_ms = deadline_ms
    peer.reads.add(request)
