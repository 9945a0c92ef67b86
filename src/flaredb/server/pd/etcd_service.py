"""Calls of etcd's API on the PD port: those of Go's transactional clients (wire facts 1.6), and membership changes."""

from dataclasses import replace
from typing import Any

from flaredb.model.keys import format_key
from flaredb.pd.cluster import messages as m
from flaredb.pd.cluster.messages import PdBusy, PdError
from flaredb.pd_member.messages import AddMember, MemberCall, RemoveMember
from flaredb.security.rights import Right
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import CallFailed, Coroutines
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.gc_service import holder_of
from flaredb.server.pd.keyspace_urls import as_seen_by
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.service import HURRIED_WAIT_SECONDS
from flaredb.server.rights.at_pd import PdRights
from flaredb.wire.pb import etcdserverpb_pb2 as etcd
from flaredb.wire.pb import mvccpb_pb2
from flaredb.wire.pd_members import MemberRecord

SAFE_POINT_KEY = b"/tidb/store/gcworker/saved_safe_point"
TS_DIGITS_MAX = 20

_CLUSTER = "/etcdserverpb.Cluster"
MEMBER_LIST = f"{_CLUSTER}/MemberList"


class EtcdService:
    """MemberList returns PD's members, MemberAdd and MemberRemove change them. Range returns the txn safe point, and
    nothing for every other key. Put advances the txn safe point, and is refused for every other key."""

    def __init__(self, loop: PdLoop, group_id: int) -> None:
        """``group_id`` stands for etcd's cluster id. A new member needs it."""
        self._loop = loop
        self._group_id = group_id
        self._rights = PdRights(loop)

    def routes(self, coroutines: Coroutines) -> dict[str, Route]:
        """The routes of all calls by path."""
        return {
            MEMBER_LIST: coroutines.unary(self._member_list, etcd.MemberListRequest),
            f"{_CLUSTER}/MemberAdd": replace(
                coroutines.unary(self._member_add, etcd.MemberAddRequest), needed=Right.OPERATOR
            ),
            f"{_CLUSTER}/MemberRemove": replace(
                coroutines.unary(self._member_remove, etcd.MemberRemoveRequest), needed=Right.OPERATOR
            ),
            "/etcdserverpb.KV/Range": coroutines.unary(self._range, etcd.RangeRequest),
            "/etcdserverpb.KV/Put": coroutines.unary(self._put, etcd.PutRequest),
        }

    def _header(self) -> Any:
        return etcd.ResponseHeader(
            cluster_id=self._group_id, member_id=self._loop.member.me.id, revision=1, raft_term=1
        )

    def _members(self, call: Stream) -> list[Any]:
        learners = self._loop.member.learner_ids()
        return [
            _member_to_pb(as_seen_by(call, record), record.id in learners) for record in self._loop.member.members()
        ]

    async def _member_list(self, _request: Any, call: Stream) -> Any:
        if await self._loop.wait_for_leader(HURRIED_WAIT_SECONDS) is None:
            raise CallFailed(Status.UNAVAILABLE, "no leader")
        return etcd.MemberListResponse(header=self._header(), members=self._members(call))

    async def _member_add(self, request: etcd.MemberAddRequest, call: Stream) -> Any:
        if len(request.peerURLs) != 1:
            raise CallFailed(Status.INVALID_ARGUMENT, f"a member has one peer URL, not {len(request.peerURLs)}")
        record = await self._change(AddMember(request.peerURLs[0]))
        return etcd.MemberAddResponse(
            header=self._header(), member=_member_to_pb(record, is_learner=True), members=self._members(call)
        )

    async def _member_remove(self, request: etcd.MemberRemoveRequest, call: Stream) -> Any:
        await self._loop.newcomers.wait_until_known(self._loop.member.members())
        await self._change(RemoveMember(request.ID))
        return etcd.MemberRemoveResponse(header=self._header(), members=self._members(call))

    async def _change(self, call: MemberCall | m.AdvanceTxnSafePoint) -> Any:
        try:
            return await self._loop.call(call)
        except PdError as error:
            status = Status.UNAVAILABLE if isinstance(error, PdBusy) else Status.FAILED_PRECONDITION
            raise CallFailed(status, error.message) from error

    async def _range(self, request: etcd.RangeRequest, _call: Stream) -> Any:
        response = etcd.RangeResponse(header=self._header())
        if request.key == SAFE_POINT_KEY:
            safe_point = (await self._loop.call(m.GetGcState(is_poll=True))).txn_safe_point
            response.kvs.append(
                mvccpb_pb2.KeyValue(
                    key=SAFE_POINT_KEY, value=str(safe_point).encode(), create_revision=1, mod_revision=1, version=1
                )
            )
            response.count = 1
        return response

    async def _put(self, request: etcd.PutRequest, call: Stream) -> Any:
        self._rights.check_collector(call)
        if request.key != SAFE_POINT_KEY:
            text = f"PD keeps no key {format_key(request.key)} for clients, only {SAFE_POINT_KEY.decode()}"
            raise CallFailed(Status.INVALID_ARGUMENT, text)
        if not request.value.isdigit() or len(request.value) > TS_DIGITS_MAX:
            raise CallFailed(Status.INVALID_ARGUMENT, f"{request.value[:32]!r} is not a timestamp")
        advanced = await self._change(m.AdvanceTxnSafePoint(int(request.value), holder_of(call)))
        if advanced.description:
            raise CallFailed(Status.FAILED_PRECONDITION, advanced.description)
        return etcd.PutResponse(header=self._header())


def _member_to_pb(record: MemberRecord, is_learner: bool) -> etcd.Member:
    return etcd.Member(
        ID=record.id,
        name=record.name,
        clientURLs=record.client_urls,
        peerURLs=[record.peer_url],
        isLearner=is_learner,
    )
