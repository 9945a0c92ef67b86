"""When a new leader of PD knows all regions again: python -m bench pd_regions [--regions 10000] [--kills 5].

Three members, and three stores that exist only as streams: as FlareDB's stores do, they report all their regions at
once to a new leader. After each kill, the time until the new leader serves, and until it knows every region's leader.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from pathlib import Path

from bench.components.pd_load import SOURCES, Members, PdStream, call, open_stream, running_members
from bench.harness.machine import cpu_seconds

from flaredb.wire.pb import metapb_pb2, pdpb_pb2

STORES = (1, 2, 3)
POLL_SECONDS = 0.05


def register(members: Members) -> None:
    """Let the stores register, so that PD makes the regions."""
    for store_id in STORES:
        store = metapb_pb2.Store(id=store_id, address=f"127.0.0.1:{store_id}", version="6.5.0")
        answer = call(members.leader(), "PutStore", pdpb_pb2.PutStoreRequest(header=members.header, store=store))
        assert not answer.header.HasField("error"), answer


def scan(members: Members, address: str, start: bytes = b"", limit: int = 0) -> list[pdpb_pb2.Region]:
    """Regions from a key on."""
    request = pdpb_pb2.ScanRegionsRequest(header=members.header, start_key=start, limit=limit)
    return list(call(address, "ScanRegions", request).regions)


def heartbeats(members: Members, regions: list[pdpb_pb2.Region]) -> dict[int, list[bytes]]:
    """What each store reports: the regions whose first replica it has."""
    encoded: dict[int, list[bytes]] = {store_id: [] for store_id in STORES}
    for found in regions:
        request = pdpb_pb2.RegionHeartbeatRequest(
            header=members.header, region=found.region, leader=found.region.peers[0], term=6, approximate_size=30 << 20
        )
        encoded[found.region.peers[0].store_id].append(PdStream.encode(request))
    return encoded


async def report(members: Members, address: str, encoded: dict[int, list[bytes]]) -> float:
    """Send all heartbeats. Returns when the leader knows all leaders, as monotonic time."""
    streams = []
    for store_id, beats in encoded.items():
        stats = pdpb_pb2.StoreStats(store_id=store_id, region_count=len(beats), capacity=1 << 40, available=1 << 40)
        request = pdpb_pb2.StoreHeartbeatRequest(header=members.header, stats=stats)
        await asyncio.to_thread(call, address, "StoreHeartbeat", request)
        stream = await open_stream(address, "RegionHeartbeat")
        stream.send(beats)
        streams.append(stream)
    while not all([await asyncio.to_thread(knows_last, members, address, beats) for beats in encoded.values()]):
        await asyncio.sleep(POLL_SECONDS)
    known_s = time.monotonic()
    assert all(found.leader.id for found in await asyncio.to_thread(scan, members, address))
    for stream in streams:
        stream.transport.abort()
    return known_s


def knows_last(members: Members, address: str, beats: list[bytes]) -> bool:
    """True if the leader of the region that a store reported last is known; heartbeats are taken in order."""
    request = pdpb_pb2.RegionHeartbeatRequest.FromString(beats[-1][14:])
    [found] = scan(members, address, request.region.start_key, 1)
    return bool(found.leader.id)


def main(argv: list[str]) -> None:
    """Print a line for each kill, and the medians."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--regions", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=5)
    arguments = parser.parse_args(argv)
    known = []
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as settings:
        keys = ", ".join(f'"{number:06}"' for number in range(1, arguments.regions))
        settings.write(f"[bootstrap]\nstores = 3\nsplit-keys = [{keys}]\n")
        settings.flush()
        for _ in range(arguments.kills):
            with running_members(3, SOURCES, "--config", str(Path(settings.name))) as members:
                register(members)
                leader = members.leader()
                regions = scan(members, leader)
                assert len(regions) == arguments.regions
                encoded = heartbeats(members, regions)
                asyncio.run(report(members, leader, encoded))
                killed_s = time.monotonic()
                members.kill(leader)
                leader = members.leader()
                led_s = time.monotonic() - killed_s
                pid = members.processes[leader].pid
                cpu_s = cpu_seconds([pid])
                known.append(asyncio.run(report(members, leader, encoded)) - killed_s)
                cpu_s = cpu_seconds([pid]) - cpu_s
                told = f"a new leader after {led_s:.2f} s, all regions known after {known[-1]:.2f} s"
                print(f"{told}, for {cpu_s:.2f} s of its CPU time", flush=True)
    print(f"median {statistics.median(known):.2f} s, longest {max(known):.2f} s")
