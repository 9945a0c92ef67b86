"""Changes of PD's members, made by the leader: join, promote, leave, and who should lead.

A new member begins as a learner, so it does not count for the quorum while it has nothing. It gets its rows by a
snapshot, and is promoted once it has caught up.
"""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from flaredb.engine.base import Engine
from flaredb.model.address import without_port
from flaredb.model.commands import ChangeMembers, Operation, Request
from flaredb.model.errors import RegionError
from flaredb.model.ids import PeerId, StoreId
from flaredb.model.orders import ChangeKind, ChangePeers, PeerChange, RegionOrder, TransferLeader
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.messages import PdBusy, PdError, PdErrorKind
from flaredb.pd_member.leader_zones import ZoneReturn, is_in_zones
from flaredb.pd_member.members import member_key, read_members
from flaredb.pd_member.messages import (
    AddMember,
    MemberCall,
    PutMember,
    RemoveMember,
    SetPriority,
    TransferLeadership,
)
from flaredb.pd_member.region_writer import RegionWriter
from flaredb.pd_member.rows import delete_operation, put_operation
from flaredb.pd_member.start import outdated
from flaredb.store.health.speed import StoreSpeed
from flaredb.store.messages import Input, OrderReceived, RequestsReceived
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.transfer_leader import refusal
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.records import dump_record

POLL_MS = 500
"""How often to check whether a member with a higher priority could lead."""

PROMOTE_MS = 20
"""The least time between two attempts to promote a learner. Until it votes, PD survives fewer failures."""

IN_FLIGHT_ENTRIES_MAX = 8
"""A learner that lacks no more has caught up. PD writes all the time, so a distant one never has the newest entry."""

MEMBERS_MAX = 9
"""Upper limit: more members make each write slower, and hardly make PD safer."""

Answer = Callable[[Any], None]


class Membership:
    """Membership changes of one leadership."""

    def __init__(
        self, own_id: int, engine: Engine, writer: RegionWriter, rng: Random, speed: StoreSpeed, zone_return: ZoneReturn
    ) -> None:
        self.inputs: list[Input] = []
        """Inputs for the region's store. The member takes them."""

        self._own_id = own_id
        self._engine = engine
        self._writer = writer
        self._rng = rng
        self._speed = speed
        self._next_poll_ms = self._next_promotion_ms = 0
        self._zone_return = zone_return
        zone_return.begin_leadership()

    def handle(self, call: MemberCall, peer: Peer, answer: Answer) -> None:
        """Carry out a call; ``answer`` gets its result or a PdError. Pre: this member leads."""
        if isinstance(call, PutMember):
            self._put(call.member, peer, answer)
        elif isinstance(call, AddMember):
            self._add(call.peer_url, peer, answer)
        elif isinstance(call, RemoveMember):
            self._remove(call.member_id, peer, answer)
        elif isinstance(call, SetPriority):
            self._set_priority(call.member_id, call.priority, peer, answer)
        else:
            assert isinstance(call, TransferLeadership), f"unknown call {call!r}"
            answer(self._transfer(call.member_id, peer))

    def write_own(self, record: MemberRecord) -> None:
        """Write this member's own record if it has changed. Its priority is set by others, and stays."""
        known = self._find(record.id)
        record = replace(record, priority=known.priority if known is not None else 0)
        if record != known:
            self._writer.stage([_put(record)])

    def has_moved(self, me: MemberRecord) -> bool:
        """True if no earlier leader has known this member where it runs now. Then the whole group may be a copy."""
        known = self._find(me.id)
        return known is None or me.is_elsewhere(known)

    def await_reports(self, me: MemberRecord) -> None:
        """Send clients to no other member until it has told its URLs again. After a move, nobody dials it either."""
        has_new_url = (self._find(me.id) or me).peer_url != me.peer_url
        for record in read_members(self._engine):
            if record.id != self._own_id:
                hidden = replace(
                    record,
                    peer_url=without_port(record.peer_url) if has_new_url and record.name else record.peer_url,
                    client_urls=tuple(map(without_port, record.client_urls)),
                    raw_url=without_port(record.raw_url),
                    txn_url=without_port(record.txn_url),
                    is_unreported=True,
                )
                self._writer.stage([_put(hidden)])

    def poll(self, peer: Peer, now_ms: int, leader_zones: Sequence[str]) -> None:
        """Promote a learner that has caught up, or let a member lead that has a higher priority or a better zone."""
        if now_ms < self._next_promotion_ms:
            return
        for meta in peer.region.peers:
            if meta.role is PeerRole.LEARNER and self._has_caught_up(peer, meta):
                self._next_promotion_ms = now_ms + PROMOTE_MS
                self._change(peer, ChangeKind.ADD_NODE, meta.id, lambda _result: None)
                return
        if now_ms < self._next_poll_ms:
            return
        self._next_poll_ms = now_ms + POLL_MS
        records = read_members(self._engine)
        own = next((record.priority for record in records if record.id == self._own_id), 0)
        for record in sorted(records, key=lambda record: -record.priority):
            if record.priority > own and self._transfer(record.id, peer) is None:
                return
        near = {record.id for record in records if record.priority == own and is_in_zones(record, leader_zones)}
        others = () if self._own_id in near else peer.region.peers
        able = [meta.id for meta in others if meta.id in near and self._refusal(peer, meta) is None]
        chosen = self._zone_return.choose(able, now_ms)
        if chosen is not None:
            self._transfer(chosen, peer)

    # ------------------------------------------------ calls

    def _put(self, record: MemberRecord, peer: Peer, answer: Answer) -> None:
        if peer.region.peer(PeerId(record.id)) is None:
            answer(_refused(f"{record.name} is not a member of PD: it was removed, or belongs to another group"))
            return
        known = self._find(record.id)
        if known is not None and known.outdates(record.generation, record.token):
            answer(_refused(outdated(record.name)))
            return
        for other in read_members(self._engine):
            if other.id != record.id and record.name and other.name == record.name:
                answer(_refused(f'another member of PD is called "{record.name}": give each a name of its own'))
                return
        self.write_own(record)
        self._writer.when_applied(lambda: answer(None))

    def _add(self, peer_url: str, peer: Peer, answer: Answer) -> None:
        records = read_members(self._engine)
        known = next((record for record in records if record.peer_url == peer_url), None)
        if known is not None and known.name:
            answer(_refused(f'{peer_url} is the peer URL of member "{known.name}": remove that member first'))
            return
        if known is None and len(peer.region.peers) >= MEMBERS_MAX:
            answer(_refused(f"PD has {len(peer.region.peers)} members, which is the maximum"))
            return
        # One that was added but has never started goes on where it stopped.
        record = known or MemberRecord(self._rng.getrandbits(62) + 1, peer_url=peer_url)
        if known is None:
            self._writer.stage([_put(record)])
        if peer.region.peer(PeerId(record.id)) is not None:
            answer(record)
            return

        def added(result: Any) -> None:
            answer(_explain(result) if isinstance(result, RegionError) else record)

        self._writer.when_applied(lambda: self._change(peer, ChangeKind.ADD_LEARNER_NODE, record.id, added))

    def _remove(self, member_id: int, peer: Peer, answer: Answer) -> None:
        """Remove a member. The leader does not remove itself: it transfers leadership, and the caller asks again."""
        meta = peer.region.peer(PeerId(member_id))
        if meta is None and self._find(member_id) is None:
            answer(PdError(PdErrorKind.REGION_NOT_FOUND, f"PD has no member {member_id}"))
            return
        if meta is not None and len(peer.region.peers) == 1:
            answer(_refused("it is the last member of PD"))
            return

        def delete_row() -> None:
            self._writer.stage([delete_operation(member_key(member_id))])
            self._writer.when_applied(lambda: answer(None))

        def removed(result: Any) -> None:
            if isinstance(result, RegionError):
                answer(_explain(result))
            else:
                delete_row()

        if meta is None:
            delete_row()
        else:
            self._change(peer, ChangeKind.REMOVE_NODE, member_id, removed)

    def _set_priority(self, member_id: int, priority: int, peer: Peer, answer: Answer) -> None:
        if peer.region.peer(PeerId(member_id)) is None:
            answer(PdError(PdErrorKind.REGION_NOT_FOUND, f"PD has no member {member_id}"))
            return
        record = self._find(member_id) or MemberRecord(member_id)
        self._writer.stage([_put(replace(record, priority=priority))])
        self._writer.when_applied(lambda: answer(None))

    def _transfer(self, member_id: int, peer: Peer) -> PdError | None:
        """Begin to transfer leadership to a member; 0: to any that can take it."""
        others = [meta for meta in peer.region.peers if meta.id != self._own_id and member_id in (0, meta.id)]
        if member_id == self._own_id:
            return None
        if not others:
            return _refused("no other member of PD could lead" if not member_id else f"PD has no member {member_id}")
        refusals = [self._refusal(peer, meta) for meta in others]
        if None not in refusals:
            return _refused("; ".join(filter(None, refusals)))
        region = peer.region
        order = RegionOrder(region.id, region.epoch, peer.meta, TransferLeader(tuple(others)))
        self.inputs.append(OrderReceived(order))
        return None

    # ------------------------------------------------ helpers

    def _change(self, peer: Peer, kind: ChangeKind, member_id: int, done: Callable[[Any], None]) -> None:
        region = peer.region
        change = ChangePeers((PeerChange(kind, PeerMeta(PeerId(member_id), StoreId(member_id))),))
        command = ChangeMembers(change, region.epoch.conf_ver)
        address = (region.id, region.epoch.version, peer.meta.id, peer.meta.store_id)
        request = Request(done, command, *address, term=self._writer.term, only_in_term=True)
        self.inputs.append(RequestsReceived([request]))

    def _refusal(self, peer: Peer, meta: PeerMeta) -> str | None:
        return f"the disk of member {meta.id} is slow" if self._speed.avoids(meta.store_id) else refusal(peer, meta)

    def _has_caught_up(self, peer: Peer, meta: PeerMeta) -> bool:
        progress = peer.node.progress.get(meta.id)
        needed = max(peer.node.committed - IN_FLIGHT_ENTRIES_MAX, 1)
        return progress is not None and progress.is_alive() and progress.matched >= needed

    def _find(self, member_id: int) -> MemberRecord | None:
        return next((record for record in read_members(self._engine) if record.id == member_id), None)


def _put(record: MemberRecord) -> Operation:
    return put_operation(member_key(record.id), dump_record(record))


def _refused(reason: str) -> PdError:
    return PdError(PdErrorKind.UNKNOWN, reason)


def _explain(error: RegionError) -> PdError:
    """Why members were not changed. Of two changes at the same time, one has to be asked for again."""
    return PdBusy(PdErrorKind.UNKNOWN, str(error)) if error.retryable else _refused(str(error))
