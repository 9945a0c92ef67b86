"""UnsafeDestroyRange: deletes transactional data of a range, whatever regions it covers, without transactions.

TiKV's clients call it on every store, with keys but without a region. Leaders move between those calls, so no store can
leave a part to the others: each has the whole range deleted through the regions' logs before it reports success.
"""

from google.protobuf.message import DecodeError

from flaredb.model.notation import readable_range
from flaredb.server.grpc.call import Reply, Status
from flaredb.server.kv.context import ServiceContext
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.requests import WrongCluster


def destroy_range(context: ServiceContext, data: bytes, reply: Reply) -> None:
    """Delete the keys of [start, end); empty bounds are open."""
    try:
        request = pb.UnsafeDestroyRangeRequest.FromString(data)
        context.routes.check_cluster(request.context)
    except (DecodeError, WrongCluster) as error:
        reply.fail(Status.INVALID_ARGUMENT, f"UnsafeDestroyRange: {error}")
        return
    start, end = request.start_key, request.end_key

    def answer(error: str) -> None:
        if not reply.is_over:
            text = error and f"the range {readable_range(start, end)} {error}"
            reply.answer(pb.UnsafeDestroyRangeResponse(error=text).SerializeToString())

    if context.guard is not None and (denied := context.guard.refusal_of_destroy(start, end, reply.client.caller)):  # type: ignore[union-attr]
        reply.answer(pb.UnsafeDestroyRangeResponse(error=str(denied)).SerializeToString())
    elif end and start >= end:
        answer("is empty; its start must be below its end")
    elif context.referrals is None:
        answer("was not deleted: this store is not connected to a cluster")
    else:
        context.referrals.run(
            lambda resolver: resolver.destroy(start, end, lambda: reply.is_over),
            lambda error: answer(error and f"may be deleted in part only; retry the call{_reason(context, error)}"),
        )


def _reason(context: ServiceContext, error: str) -> str:
    """The lock resolver's errors can name any key."""
    return f": {error}" if context.guard is None else ""
