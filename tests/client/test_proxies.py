"""What a link concludes from the answers of a proxy that has passed a write on. The frames are scripted."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from flaredb.model.commands import COMPARE_AND_SWAP, Write
from flaredb.model.outcomes import NotSent, Rejected, ResponseLost
from flaredb.model.watch import Watch
from flaredb.server.grpc import frames as f
from flaredb.server.grpc.heads import unknown_method_text
from flaredb.wire.http2 import ErrorCode, Status
from tests.client.test_links import Call, put, rig

KEY = b"counted"
OTHER_CLUSTER = "this store belongs to cluster 5"


def ending(block):
    return lambda stream: f.frame(f.HEADERS, f.END_HEADERS | f.END_STREAM, stream, block)


def status(code, text=""):
    return ending(f.RESPONSE_BLOCK + f.trailers(code, text))


def after_a_message(answer):
    def frames(stream):
        head = f.frame(f.HEADERS, f.END_HEADERS, stream, f.RESPONSE_BLOCK)
        return head + f.frame(f.DATA, 0, stream, bytes(5)) + answer(stream)

    return frames


def goaway(code):
    return lambda _stream: f.goaway(0, code)


def swap():
    call = Call(Write([(COMPARE_AND_SWAP, 0, KEY, None, b"1")], 10))
    assert not call.method.in_frames
    return call


@asynccontextmanager
async def proxy(answer):
    """Links to a server that answers each request for KEY with these frames, and the list of those requests."""
    passed = []

    async def serve(reader, writer):
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            writer.write(f.settings({}))
            await reader.readexactly(len(f.PREFACE))
            while True:
                head = await reader.readexactly(9)
                if KEY in (body := await reader.readexactly(int.from_bytes(head[:3]))):
                    passed.append(body)
                    writer.write(answer(int.from_bytes(head[5:])))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server, rig() as made:
        made.port = server.sockets[0].getsockname()[1]
        yield made, passed


PROVE_NOTHING = {
    "refused stream": lambda stream: f.reset(stream, ErrorCode.REFUSED_STREAM),
    "cancel": lambda stream: f.reset(stream, ErrorCode.CANCEL),
    "goaway of a failure": goaway(ErrorCode.INTERNAL_ERROR),
    "goaway after a message": after_a_message(goaway(ErrorCode.NO_ERROR)),
    "unavailable": status(Status.UNAVAILABLE),
    "unimplemented after a message": after_a_message(ending(f.trailers(Status.UNIMPLEMENTED, ""))),
    "other cluster after a message": after_a_message(ending(f.trailers(Status.INVALID_ARGUMENT, OTHER_CLUSTER))),
    **{f"http {code}": ending(f.http_status(code)) for code in (400, 401, 403, 404, 429, 502, 503, 504)},
}


@pytest.mark.parametrize("write", [lambda: put(KEY), swap], ids=["in a frame", "unary"])
@pytest.mark.parametrize("answer", PROVE_NOTHING)
async def test_a_write_that_may_have_been_passed_on_is_lost_and_not_sent_again(answer, write):
    async with proxy(PROVE_NOTHING[answer]) as (made, passed):
        made.send(call := write())
        assert type(await call.outcome()) is ResponseLost
        assert len(passed) == 1


@pytest.mark.parametrize("write", [lambda: put(KEY), swap], ids=["in a frame", "unary"])
@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        (goaway(ErrorCode.NO_ERROR), NotSent),
        (status(Status.INVALID_ARGUMENT, OTHER_CLUSTER), NotSent),
        (status(Status.UNIMPLEMENTED), Rejected),
    ],
)
async def test_an_orderly_end_or_the_servers_own_refusal_leaves_no_doubt(answer, outcome, write):
    async with proxy(answer) as (made, _):
        made.send(call := write())
        assert type(await call.outcome()) is outcome


PD_REFUSES_THE_STREAM = status(Status.UNIMPLEMENTED, unknown_method_text(b"/tikvpb.Tikv/BatchCommands"))(1)


async def test_a_unary_write_beside_a_stream_that_reached_pd_is_judged_by_its_own_response():
    """A proxy may route each call on its own, so the write may have reached a store."""
    async with proxy(lambda stream: PD_REFUSES_THE_STREAM + f.reset(stream, ErrorCode.CANCEL)) as (made, passed):
        made.send(call := swap())
        assert type(await call.outcome()) is ResponseLost
        assert len(passed) == 1


async def test_a_link_whose_stream_reached_pd_does_not_wait_for_a_watch():
    async with proxy(lambda _stream: PD_REFUSES_THE_STREAM) as (made, _):
        calls = [Call(Watch(KEY, b"")), put(b"other")]
        made.send(*calls)
        for call in calls:
            outcome = await call.outcome()
            assert (type(outcome), outcome.reason.rpartition(": ")[2]) == (NotSent, "PD listens there")
