"""An address passes only if the right server names itself there, and large packets arrive in both directions."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress

import pytest

from flaredb.rpc.channels import open_channel
from flaredb.security.tls import NO_TLS
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.server import Http2Server
from flaredb.server.roll_call import addresses
from flaredb.server.roll_call.addresses import Successes, try_address
from flaredb.server.roll_call.service import RollCallService
from flaredb.server.settings.settings import load_store_settings
from flaredb.server.store.node import StoreNode
from flaredb.status.pd_http import Pd
from flaredb.wire.peers.peer_stream import Identity
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.roll_call import (
    IDENTIFY_PATH,
    REPORT_PATH,
    Failure,
    Report,
    ReportRequest,
    ServerId,
    Target,
)
from tests.patience import HANG_S
from tests.server.pd_rig import running_pd, until

MTU = 9_216
DENIED = Route("unary", None, "forbidden", Status.PERMISSION_DENIED)


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr(addresses, "STEP_SECONDS", HANG_S)


@asynccontextmanager
async def first_store(pd, directory):
    """Starts the cluster, before which PD's facts have no roll call."""
    ports = dict.fromkeys(("addr", "peer-addr", "status-addr"), "127.0.0.1:0")
    tables = {"pd": {"endpoints": [pd.node.address]}, "storage": {"data-dir": f"{directory}/s"}, "server": ports}
    store = StoreNode(load_store_settings(None, tables))
    try:
        await store.start()
        await until(lambda: pd.node.loop.core.bootstrapped_at_ms is not None)
        yield pd.node.loop.core.stores.get(store.store_id).meta
    finally:
        await store.stop()


@asynccontextmanager
async def real_servers(directory):
    """The right targets of a member of PD and a store."""
    async with running_pd(directory) as pd, first_store(pd, directory) as meta:
        yield {
            "member": Target(ServerId(pd.cluster_id, pd.node.loop.member.me.id, True), pd.node.address),
            "store": Target(ServerId(pd.cluster_id, meta.id), meta.address),
            "peer": Target(ServerId(pd.cluster_id, meta.id), meta.peer_address, is_peer_address=True),
        }


@asynccontextmanager
async def listening(serve):
    serving = []

    async def serve_and_close(reader, writer):
        serving.append(asyncio.current_task())
        try:
            with suppress(OSError):
                await serve(reader, writer)
        finally:
            writer.close()

    async with await asyncio.start_server(serve_and_close, "127.0.0.1", 0) as server:
        try:
            yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        finally:
            for task in serving:
                task.cancel()
            await asyncio.gather(*serving, return_exceptions=True)


@pytest.mark.parametrize("path", [IDENTIFY_PATH, REPORT_PATH])
async def test_a_server_that_denies_the_call_fails_with_its_reason(tmp_path, monkeypatch, path):
    routes = RollCallService.routes
    monkeypatch.setattr(RollCallService, "routes", lambda service: routes(service) | {path: DENIED})
    async with real_servers(tmp_path) as targets:
        facts = await asyncio.to_thread(Pd(targets["member"].address).facts)
    reasons = {each.address: each.reason for each in facts.unready if each.address}
    for kind in ("store", "member"):
        assert "forbidden" in reasons[targets[kind].address]


async def test_only_the_right_server_passes(tmp_path):
    async with real_servers(tmp_path) as targets:
        for target in targets.values():
            own, address, is_peer = target.server, target.address, target.is_peer_address
            assert await try_address(target, NO_TLS) is None
            wrong = [
                ServerId(own.cluster_id, own.id + 1, own.is_member),
                ServerId(own.cluster_id, own.id, not own.is_member),
            ]
            if not own.is_member:  # a member's id has 64 bits
                wrong.append(ServerId(own.cluster_id + 1, own.id))
            for server in wrong:
                assert (await try_address(Target(server, address, is_peer), NO_TLS)).kind == "unusable"


@pytest.mark.parametrize(
    "route",
    [
        Route("unary", None, "unknown"),
        DENIED,
        Route("unary", None, "no token", Status.UNAUTHENTICATED),
        Route("unary", lambda _, reply: reply.answer(b"")),
        Route("unary", lambda _, reply: reply.answer(b"\xff\xff")),
    ],
)
async def test_another_program_fails(route):
    server = Http2Server({IDENTIFY_PATH: route})
    address = f"127.0.0.1:{server.start('127.0.0.1', 0)}"
    try:
        for is_member in (False, True):
            assert (await try_address(Target(ServerId(7, 1, is_member), address), NO_TLS)).kind == "unusable"
    finally:
        await server.stop(0)


@pytest.mark.parametrize("kind", ["member", "store", "peer"])
async def test_more_than_any_mtu_crosses_in_each_direction(tmp_path, kind):
    carried = {}

    async def pass_on(reader, writer, direction):
        while data := await reader.read(1 << 20):
            carried[direction] = carried.get(direction, 0) + len(data)
            writer.write(data)

    async def relay(reader, writer):
        far_reader, far_writer = await asyncio.open_connection(*target.address.split(":"))
        try:
            await asyncio.gather(pass_on(reader, far_writer, "there"), pass_on(far_reader, writer, "back"))
        finally:
            far_writer.close()

    async with real_servers(tmp_path) as targets, listening(relay) as address:
        target = targets[kind]
        assert await try_address(Target(target.server, address, target.is_peer_address), NO_TLS) is None
    assert min(carried["there"], carried["back"]) > MTU


@pytest.mark.parametrize(("offer", "reason"), [(b"", None), (b"\0\0\0\1\x10", "MTU")], ids=["0.10", "today"])
async def test_a_peer_must_echo_only_if_it_offers_that(offer, reason):
    async def identify_and_close(reader, writer):
        await reader.read(100)
        writer.write(Identity(7, 1, 1).encode() + offer)

    async with listening(identify_and_close) as address:
        failure = await try_address(Target(ServerId(7, 1), address, is_peer_address=True), NO_TLS)
    assert reason in failure.reason if reason else failure is None


async def test_a_member_is_not_ready_while_the_others_try_its_former_address(tmp_path):
    async with running_pd(tmp_path) as pd, open_channel(pd.node.address) as channel:
        peer = pd.node.loop.member.me.peer_url.removeprefix("http://")
        for known, is_unready in ((pd.node.address, False), ("127.0.0.1:1", True)):
            question = dump_record(ReportRequest(own_addresses=(known, peer)))
            report = load_record(await channel.unary_unary(REPORT_PATH)(question, timeout=HANG_S), Report)
            assert report.is_stopping == is_unready


async def test_a_url_for_one_kind_of_client_fails_if_nothing_or_something_else_responds_there(tmp_path):
    other = Http2Server({})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = {"raw": closed.getsockname()[1], "txn": other.start("127.0.0.1", 0)}
        flags = {f"advertise-{kind}-client-urls": f"http://127.0.0.1:{port}" for kind, port in ports.items()}
        listeners = {f"{kind}-client-urls": "http://127.0.0.1:0" for kind in ports}
        try:
            async with running_pd(tmp_path, **flags, **listeners) as pd, first_store(pd, tmp_path):
                await until(lambda: pd.node.loop.member.members()[0].raw_url)
                facts = await asyncio.to_thread(Pd(pd.node.address).facts)
        finally:
            await other.stop(0)
    assert [each.setting for each in facts.unready if each.address] == [*flags]


async def test_only_a_recent_success_spares_a_try():
    good, bad, new = (Target(ServerId(7, n), f"h:{n}") for n in (1, 2, 3))
    successes, long_ms = Successes(), 10 * HANG_S * 1_000
    successes.note(good, None)
    successes.note(bad, Failure(bad, "silent", ""))
    assert successes.due([good, bad, new], long_ms) == [bad, new]
    assert successes.due([good], 0) == [good]
