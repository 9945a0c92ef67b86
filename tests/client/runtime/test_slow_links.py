"""Large requests and responses on a link that needs longer for them than any of the client's timers.

See docs/design/clients.md#failures.
"""

import asyncio
import random
from contextlib import AsyncExitStack

import pytest

from flaredb import ClientOptions, errors
from flaredb.client.runtime import rescue
from flaredb.model.commands import Get
from flaredb.model.limits import KIB, MIB
from flaredb.txn.commands import TxnHeartBeat
from flaredb.wire.response_chunks import CHUNK_BYTES
from flaredb.wire.txn_client import encode_txn_request
from tests.client.runtime.test_silence import Rig
from tests.client.test_links import CONTEXT, Call
from tests.patience import HANG_S
from tests.server.fake_pd import eventually

VALUE = random.Random(0).randbytes(6 * MIB)


@pytest.fixture
async def rig(request, monkeypatch):
    monkeypatch.setattr(rescue, "POLL_MS", 10)
    monkeypatch.setattr("flaredb.client.core.successor.ASK_MS", 100)
    if getattr(request, "param", "") == "no chunks":
        monkeypatch.setattr("flaredb.server.kv.batch_commands.ACCEPTS_CHUNKS", None)
    async with AsyncExitStack() as stack:
        made = await Rig().start(stack, options=ClientOptions(read_try_ms=300))
        made.rows = made.stores[0].data[0]
        made.rows[b"large"] = VALUE
        made.relay.throttle(32 * KIB, 0.003)
        yield made


async def under_way(rig, call):
    task = asyncio.ensure_future(call)
    await eventually(lambda: rig.relay.carried_bytes > 256 * KIB)
    return task


def transfer(rig, direction, **options):
    return rig.db.get(b"large", **options) if direction == "down" else rig.db.put(b"new", VALUE, **options)


def pass_deadlines(rig):
    now_ms = rig.links.now_ms
    rig.links.now_ms = rig.db._core.now_ms = lambda: now_ms() + 1000 * HANG_S


@pytest.mark.thorough
@pytest.mark.parametrize("direction", ["down", "up"])
async def test_a_value_crosses_once_and_a_small_call_passes_it(rig, direction):
    large = await under_way(rig, transfer(rig, direction))
    assert await rig.db.get(b"k") == b"0"
    assert rig.relay.carried_bytes < len(VALUE) / 2
    assert (await large or rig.rows[b"new"]) == VALUE
    assert rig.relay.carried_bytes < 1.1 * len(VALUE)


@pytest.mark.thorough
@pytest.mark.parametrize("rig", ["no chunks"], indirect=True)
async def test_calls_behind_a_response_without_chunks_are_sent_once(rig):
    large = await under_way(rig, rig.db.get(b"large"))
    assert await asyncio.gather(large, rig.db.get(b"k"), rig.db.put(b"l", b"")) == [VALUE, b"0", None]
    assert len(rig.stores[0].requests) == 4


async def test_a_heartbeat_passes_an_upload_that_a_proxy_has_buffered(rig):
    beat = Call(Get(0, b"k"))
    beat.method, beat.request = encode_txn_request(TxnHeartBeat(b"k", 1, 1), CONTEXT)
    rig.links.on_sweep = lambda _elapsed_ms: None
    large = await under_way(rig, transfer(rig, "up"))
    rig.stores[0].holds = True
    rig.relay.silence()
    rig.links.send(1, beat)
    await eventually(lambda: rig.stores[0].held)
    assert type(rig.stores[0].held[0].command.command) is TxnHeartBeat
    large.cancel()


@pytest.mark.thorough
async def test_a_download_survives_a_change_of_leader(rig):
    large = await under_way(rig, rig.db.get(b"large"))
    rig.others_hold(False)
    assert await large == VALUE


async def test_a_download_leaves_a_store_that_freezes(rig):
    large = await under_way(rig, rig.db.get(b"large"))
    rig.relay.freeze()
    rig.others_hold(False)
    assert await large is None  # the other toy stores are empty


@pytest.mark.thorough
async def test_a_request_is_not_repeated_while_the_leader_works_on_it(rig):
    rig.stores[0].holds = True
    get = asyncio.create_task(rig.db.get(b"k"))
    await eventually(lambda: rig.pd.calls["GetRegionByID"] >= 1)
    rig.stores[0].release()
    assert await get == b"0"
    assert [request.command for store in rig.stores for request in store.requests].count(Get(0, b"k")) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("direction", ["down", "up"])
async def test_a_cancelled_transfer_frees_the_link(rig, direction):
    (await under_way(rig, transfer(rig, direction))).cancel()
    await eventually(lambda: not rig.link.is_busy)
    assert await rig.db.get(b"new") is None
    assert rig.relay.carried_bytes < len(VALUE) / 2
    assert rig.servers[1][0].held.unsent_bytes == rig.servers[1][0].held.part_bytes == 0


@pytest.mark.parametrize("rig", ["chunks", "no chunks"], indirect=True)
async def test_the_error_says_how_much_was_received(rig):
    large = await under_way(rig, rig.db.get(b"large"))
    pass_deadlines(rig)
    with pytest.raises(errors.TimeoutError, match=r"\d{3},\d{3} of 6,291,\d{3} bytes of the response were received"):
        await large


async def test_an_incomplete_upload_is_not_undetermined(rig):
    with pytest.raises(errors.TimeoutError, match=r"\d of 6,291,\d{3} bytes of the request were sent"):
        await transfer(rig, "up", timeout=0.2)


@pytest.mark.thorough
async def test_the_response_to_a_watch_may_arrive_past_its_deadline(rig):
    class Extended(Call):
        is_extended = True

    call = Extended(Get(0, b"large"))
    rig.links.on_sweep = lambda _elapsed_ms: None
    rig.links.send(1, call)
    outcome = await under_way(rig, call.outcome())
    call.due_ms = 0
    assert await outcome == VALUE


async def test_responses_of_all_sizes_around_a_chunk_arrive_whole(rig):
    rig.relay.throttle(MIB, 0)
    sizes = [count * CHUNK_BYTES - less for count in (1, 2) for less in range(24)]
    rows = {b"%d" % size: VALUE[-size:] for size in sizes}
    rig.rows.update(rows)
    assert await asyncio.gather(*map(rig.db.get, rows)) == list(rows.values())
    assert await rig.db.get_dict(list(rows)) == rows
