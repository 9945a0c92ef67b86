"""PD's calls about garbage collection: safe points and barriers, in TiKV's newer protocol and in its older one."""

from collections.abc import Awaitable, Callable
from typing import Any

from flaredb.pd.cluster import messages as m
from flaredb.server.grpc.coroutines import UnaryCoroutine
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.server.rights.at_pd import PdRights, caller_of
from flaredb.wire.pb import pdpb_pb2
from flaredb.wire.process_metadata import holder_in


class GcCalls:
    """Handlers of the calls. There are no named keyspaces, so scopes are ignored, and repeated in answers."""

    def __init__(self, loop: PdLoop, wake_worker: Callable[[], Awaitable[None]]) -> None:
        self._loop = loop
        self._wake_worker = wake_worker
        self._rights = PdRights(loop)

    def table(self) -> dict[str, UnaryCoroutine]:
        """The handlers by the name of the call."""
        return {
            "GetGCState": self._get_state,
            "AdvanceTxnSafePoint": self._advance_txn,
            "AdvanceGCSafePoint": self._advance_gc,
            "SetGCBarrier": self._set_barrier,
            "DeleteGCBarrier": self._delete_barrier,
            "GetGCSafePoint": self._get_gc_safe_point,
            "UpdateGCSafePoint": self._update_gc_safe_point,
            "UpdateServiceGCSafePoint": self._update_service_safe_point,
        }

    async def _get_state(self, request: pdpb_pb2.GetGCStateRequest, stream: Stream) -> Any:
        known = await self._loop.call(m.GetGcState(is_poll=True))
        state = pdpb_pb2.GCState(
            keyspace_scope=request.keyspace_scope,
            txn_safe_point=known.txn_safe_point,
            gc_safe_point=known.gc_safe_point,
        )
        if not request.exclude_gc_barriers:
            own = self._rights.own_barriers(stream)
            state.gc_barriers.extend(_barrier_to_pb(each, own) for each in known.barriers if each.name.startswith(own))
        return pdpb_pb2.GetGCStateResponse(gc_state=state)

    async def _advance_txn(self, request: pdpb_pb2.AdvanceTxnSafePointRequest, stream: Stream) -> Any:
        self._rights.check_collector(stream)
        advanced = await self._loop.call(m.AdvanceTxnSafePoint(request.target, holder_of(stream)))
        return pdpb_pb2.AdvanceTxnSafePointResponse(
            old_txn_safe_point=advanced.old,
            new_txn_safe_point=advanced.new,
            blocker_description=advanced.description,
        )

    async def _advance_gc(self, request: pdpb_pb2.AdvanceGCSafePointRequest, stream: Stream) -> Any:
        self._rights.check_collector(stream)
        advanced = await self._loop.call(m.AdvanceGcSafePoint(request.target))
        await self._wake_worker()
        return pdpb_pb2.AdvanceGCSafePointResponse(old_gc_safe_point=advanced.old, new_gc_safe_point=advanced.new)

    async def _set_barrier(self, request: pdpb_pb2.SetGCBarrierRequest, stream: Stream) -> Any:
        name, own = self._rights.barrier_name(stream, request.barrier_id.encode()), self._rights.own_barriers(stream)
        call = m.SetGcBarrier(name, request.barrier_ts, request.ttl_seconds, holder_of(stream))
        barrier = await self._loop.call(call)
        return pdpb_pb2.SetGCBarrierResponse(new_barrier_info=_barrier_to_pb(barrier, own))

    async def _delete_barrier(self, request: pdpb_pb2.DeleteGCBarrierRequest, stream: Stream) -> Any:
        name, own = self._rights.barrier_name(stream, request.barrier_id.encode()), self._rights.own_barriers(stream)
        barrier = await self._loop.call(m.DeleteGcBarrier(name))
        return pdpb_pb2.DeleteGCBarrierResponse(deleted_barrier_info=barrier and _barrier_to_pb(barrier, own))

    async def _get_gc_safe_point(self, _: Any, _stream: Stream) -> Any:
        return pdpb_pb2.GetGCSafePointResponse(safe_point=await self._loop.call(m.GetGcSafePoint()))

    async def _update_gc_safe_point(self, request: pdpb_pb2.UpdateGCSafePointRequest, stream: Stream) -> Any:
        self._rights.check_collector(stream)
        value = await self._loop.call(m.UpdateGcSafePoint(request.safe_point, holder_of(stream)))
        await self._wake_worker()
        return pdpb_pb2.UpdateGCSafePointResponse(new_safe_point=value)

    async def _update_service_safe_point(
        self, request: pdpb_pb2.UpdateServiceGCSafePointRequest, stream: Stream
    ) -> Any:
        name = self._rights.barrier_name(stream, request.service_id)
        lowest = await self._loop.call(
            m.UpdateServiceSafePoint(name, request.TTL, request.safe_point, holder_of(stream))
        )
        return pdpb_pb2.UpdateServiceGCSafePointResponse(
            service_id=lowest.name, TTL=lowest.ttl_s, min_safe_point=lowest.ts
        )


def holder_of(stream: Stream) -> str:
    """Describe the caller to operators: what it says of itself, the name in its certificate, and its address."""
    return caller_of(stream).described(holder_in(stream.head.metadata))


def _barrier_to_pb(barrier: m.GcBarrier, own: bytes) -> pdpb_pb2.GCBarrierInfo:
    return pdpb_pb2.GCBarrierInfo(
        barrier_id=barrier.name.removeprefix(own).decode(errors="replace"),
        barrier_ts=barrier.ts,
        ttl_seconds=barrier.ttl_s,
    )
