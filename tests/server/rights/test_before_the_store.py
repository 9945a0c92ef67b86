"""The service, the guard and the gate together, before a toy store."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from flaredb.model.client_limits import ClientLimit
from flaredb.model.grants import Grant, Rights
from flaredb.security.rights import Caller
from flaredb.server.fair_queue import accounts, gate, limiter
from flaredb.server.grpc.server import Http2Server
from flaredb.server.kv.health import HealthService
from flaredb.server.kv.service import KvService
from flaredb.server.listener_access import Security
from flaredb.server.rights.table import RightsTable
from flaredb.wire.pb import tikvpb_pb2
from flaredb.wire.records import dump_record
from tests.server.kv.test_split_scan import KEYS, OLD_CLIENT, SplitRegions, scanned
from tests.server.kv_rig import CLUSTER_ID, STORE_ID, Rig, ToyStore, context, open_channel, until


@asynccontextmanager
async def serve(monkeypatch, *prefixes, user_agent="", region_of=lambda _region_id: None):
    monkeypatch.setattr(Security, "caller_of", lambda *_: Caller("a", is_client=True))
    store, table, clients = ToyStore(), RightsTable(), accounts.Accounts()
    turns = gate.Gate(store.submit, clients, asyncio.get_running_loop())
    limits = limiter.Limiter(turns.submit, clients.budgets, asyncio.get_running_loop())
    service = KvService(limits.submit, CLUSTER_ID, STORE_ID)
    table.take(dump_record(Rights(True, {"a": Grant(dict.fromkeys(prefixes, True))})))
    service.enforce(table, region_of)
    server = Http2Server(service.routes(), service.submit_gathered)
    port = server.start("127.0.0.1", 0)
    try:
        async with open_channel(port, user_agent) as channel:
            yield Rig(store, port, channel, HealthService("")), limits, clients
    finally:
        limits.close()
        turns.close()
        await server.stop(0)


async def test_a_scan_over_split_regions_is_not_cut_silently(monkeypatch):
    def region_of(region_id):
        return regions.by_id[region_id]

    async with serve(monkeypatch, b"0", b"2", user_agent=OLD_CLIENT, region_of=region_of) as (rig, _, _):
        rig.store.data[0].update(dict.fromkeys(KEYS, b"v"))
        regions = SplitRegions(rig)
        regions.split(b"050")
        assert await scanned(rig, rig.channel, b"0", b"", 70) == KEYS[:70]
        assert await scanned(rig, rig.channel, b"0", b"1", 1_000) == KEYS[:100]
        error = await rig.error("RawScan", start_key=b"0", limit=1_000)
        assert error.code() == grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.parametrize("kind", ["raw", "txn", "frame"])
async def test_a_write_that_its_client_gave_up_while_it_waited_is_dropped(monkeypatch, kind):
    """The client may have written a newer value since, on another connection."""
    monkeypatch.setattr(limiter, "_patience_s", lambda _request: 1e6)
    async with serve(monkeypatch, b"k") as (rig, limits, clients):
        limits.set_limits({"a": ClientLimit(bytes_per_s=1)})
        await rig.call("RawPut", key=b"k", value=bytes(1_000_000))
        await rig.call("RawPut", key=b"k", value=bytes(250))  # uses up the share of small writes
        (connection,) = clients.flows
        if kind == "frame":
            call, put = rig.batch(), {"context": context(), "key": b"k", "value": b"late"}
            await call.write(tikvpb_pb2.BatchCommandsRequest(requests=[{"RawPut": put}], request_ids=[1]))
        elif kind == "raw":
            call = asyncio.ensure_future(rig.call("RawPut", key=b"k", value=b"late"))
        else:
            fields = {"mutations": [{"key": b"k"}], "primary_lock": b"k", "start_version": 5}
            call = asyncio.ensure_future(rig.call("KvPrewrite", **fields))
        await until(lambda: clients.budgets.delayed, "the write to wait")
        call.cancel()
        await until(lambda: not connection.streams, "the cancellation")
        rig.store.holds = True
        limits.set_limits({})
        assert not clients.budgets.delayed
        await until(lambda: not clients.flows[connection].ordinary, "its turn")
        assert not rig.store.held
