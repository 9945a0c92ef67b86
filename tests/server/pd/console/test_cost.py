"""An open console costs PD's leader little: among 200 stores and 10,000 regions, its event loop is never held up."""

import asyncio
import json
import sys
import threading
from collections import Counter
from contextlib import AsyncExitStack, contextmanager

import pytest

from flaredb import __version__
from flaredb.model.cluster import StoreProcess
from flaredb.pd.cluster.messages import PutStore
from flaredb.pd.schedule.scheduling import Scheduling
from flaredb.rpc import channels
from flaredb.server.grpc.call import Route
from flaredb.server.grpc.server import Http2Server
from flaredb.server.roll_call import leader
from flaredb.wire.records import dump_record
from flaredb.wire.roll_call import IDENTIFY_PATH, REPORT_PATH, Report, ServerId
from tests.patience import HANG_S
from tests.pd.helpers import region, store
from tests.server.pd_rig import running_pd, until

pytestmark = [pytest.mark.process, pytest.mark.thorough]

STORES, REGIONS = 200, 10_000
CALLS_PER_ROUND_MAX = 20_000
"""Calls of functions between two chances to hand out timestamps, with a slice of every page at once: two per region."""

PAGES = ("/console/data/overview", "/console/data/keys", "/console/data/slow", "/pd/api/v1/contention")
PAGES += ("/console/data/why?store=1", "/pd/api/v1/roll-call?recent", "/pd/api/v1/facts?recent")


def routes_of(server_id, report):
    answers = {IDENTIFY_PATH: dump_record(server_id), REPORT_PATH: dump_record(report)}
    return {
        path: Route("unary", lambda _, reply, answer=answer: reply.answer(answer)) for path, answer in answers.items()
    }


@pytest.fixture
async def pd(tmp_path, monkeypatch):
    """Each store is on a machine of its own, and is a partner of all others. PD's own background work is off."""
    monkeypatch.setattr(Scheduling, "run", lambda _: None)
    monkeypatch.setattr(Scheduling, "next_due_ms", None)
    async with running_pd(tmp_path) as rig, AsyncExitStack() as stack:
        await rig.bootstrap()
        await rig.node.loop.call(PutStore(store(1, address="127.0.0.1:1")))
        ids, core = range(2, STORES + 2), rig.node.loop.core
        held = {key: [] for key in ids}
        for at in range(REGIONS):
            stores = [ids[(at + step) % STORES] for step in range(3)]
            start, end = b"%05d" % at if at else b"", b"%05d" % (at + 1) if at + 1 < REGIONS else b""
            made = region(1_000 + at, start, end, version=2, stores=stores)
            core.regions.learn(made, made.peers[0])
            for key in stores:
                held[key].append(made.id)
        for key in ids:
            report = Report(heard=tuple(ids), sound_regions=tuple(held[key]), has_proof=True)
            server = Http2Server(routes_of(ServerId(rig.cluster_id, key), report))
            address = f"127.0.0.1:{server.start('127.0.0.1', 0)}"
            stack.push_async_callback(server.stop, 0)
            process, labels = StoreProcess(1, key, __version__), (("host", f"m{key}"),)
            meta = store(key, address=address, peer_address=f"m{key}:1", labels=labels)
            await rig.node.loop.call(PutStore(meta, process))
        yield rig


async def get(pd, path):
    reader, writer = await asyncio.open_connection("127.0.0.1", pd.port)
    try:
        writer.write(f"GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".encode())
        head, _, body = (await asyncio.wait_for(reader.read(), HANG_S)).partition(b"\r\n\r\n")
    finally:
        writer.close()
    assert b" 200 " in head, body
    return body


@contextmanager
def counted_calls():
    """By round of the event loop; those of other threads, which would hold the interpreter's lock, by their name."""
    loop, calls, now = asyncio.get_running_loop(), Counter(), [0]
    selector, main = loop._selector.select.__code__, threading.current_thread()

    def count(frame, event, _argument):
        if event.endswith("call"):
            thread = threading.current_thread()
            now[0] += frame.f_code is selector and event == "call"
            calls[now[0] if thread is main else thread.name] += 1

    sys.setprofile(count)
    threading.setprofile(count)
    try:
        yield calls
    finally:
        sys.setprofile(None)
        threading.setprofile(None)


async def test_refreshes_open_no_connections_and_never_hold_the_loop_up(pd, monkeypatch):
    dialled, dial, rolls, call = [], channels.dial, [], leader.RollCaller.call

    async def count_roll(caller, **options):
        outcomes = await call(caller, **options)
        rolls.append(outcomes)
        return outcomes

    monkeypatch.setattr(channels, "dial", lambda address, *more: dialled.append(address) or dial(address, *more))
    monkeypatch.setattr(leader.RollCaller, "call", count_roll)
    monkeypatch.setattr(leader, "RECENT_MS_MIN", 100 * HANG_S * 1_000)
    overview = json.loads(await get(pd, PAGES[0]))
    assert (len(overview["stores"]), overview["regions"]["all"]) == (STORES + 1, REGIONS)
    assert len(dialled) == STORES + 1

    await get(pd, "/metrics?health")
    with counted_calls() as calls:
        await asyncio.gather(*(get(pd, path) for path in PAGES))
        await until(lambda: len(rolls) > 3)
    assert len(dialled) == STORES + 1
    assert all(outcome.report and not outcome.lacking_regions for outcome in rolls[-1])
    assert max(calls.values()) < CALLS_PER_ROUND_MAX, calls.most_common(8)
