"""Scans by clients that never learn of splits: they must get the rows that their region had before."""

import random
from dataclasses import replace
from typing import Any

import grpc
import pytest

from flaredb.model.commands import Request, Scan
from flaredb.model.ids import PeerId, RegionId
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.server.kv import split_scan
from flaredb.server.kv.user_agents import scan_loses_rows
from flaredb.store.checks import epoch_not_match
from flaredb.store.replicas.region_map import RegionMap
from tests.server.kv_rig import STORE_ID, Rig, open_channel, serve

OLD_CLIENT = "tonic/0.10.2"
KEYS = [b"%03d" % number for number in range(400)]
OLD_END = b"300"


class SplitRegions:
    """A store with the region that the rig's client knows, [b"", b"300") at version 3, and what became of it."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.map = RegionMap()
        self.map.insert(self.made(7, b"", OLD_END, 3))
        self.map.insert(self.made(8, OLD_END, b"", 3))
        self.by_id = {region.id: region for region in self.map.regions()}
        rig.store.decide = self.decide

    @staticmethod
    def made(region_id: int, start: bytes, end: bytes, version: int) -> Region:
        peer = Peer(PeerId(region_id + 4), STORE_ID)
        return Region(RegionId(region_id), start, end, RegionEpoch(version, 1), (peer,))

    def split(self, key: bytes) -> None:
        """The left part is a new region, as in FlareDB."""
        old = self.map.find(key)
        if old is None or old.start_key == key:
            return
        version = old.epoch.version + 1
        left = self.made(max(self.by_id) + 1, old.start_key, key, version)
        right = self.made(old.id, key, old.end_key, version)
        self.map.remove(old)
        self.map.insert(left)
        self.map.insert(right)
        self.by_id |= {left.id: left, right.id: right}

    def decide(self, request: Request) -> Any:
        region, scan = self.by_id[request.region_id], request.command
        assert isinstance(scan, Scan)
        assert request.peer_id == region.peers[0].id
        if request.version != region.epoch.version:
            return epoch_not_match(region, request.version, self.map)
        assert region.contains(scan.start) or scan.start == region.end_key
        end = min(filter(None, (region.end_key, scan.end)), default=b"")
        return self.rig.store.execute(replace(request, command=replace(scan, end=end)))


async def scanned(rig: Rig, client: grpc.aio.Channel, start: bytes, end: bytes, limit: int) -> list[bytes]:
    answer = await rig.call("RawScan", client, start_key=start, end_key=end, limit=limit)
    assert not answer.HasField("region_error")
    return [pair.key for pair in answer.kvs]


async def test_rows_of_all_parts_are_told() -> None:
    assert scan_loses_rows(OLD_CLIENT)
    rng = random.Random(3)
    async with serve() as rig, open_channel(rig.port, OLD_CLIENT) as client:
        rig.store.data[0].update(dict.fromkeys(KEYS, b"v"))
        regions = SplitRegions(rig)
        for _ in range(25):
            for _ in range(4):
                regions.split(rng.choice(KEYS))
            start, limit = rng.choice([b"", *KEYS[:300]]), rng.choice((1, 10, 150, 1_000))
            end = rng.choice((b"", rng.choice(KEYS)))
            expected = [key for key in KEYS if start <= key < min(end or OLD_END, OLD_END)]
            if not end or start < end:
                assert await scanned(rig, client, start, end, limit) == expected[:limit]
        assert len(regions.by_id) > 64, "more parts than one error names"


async def test_a_part_that_splits_meanwhile() -> None:
    async with serve() as rig, open_channel(rig.port, OLD_CLIENT) as client:
        rig.store.data[0].update(dict.fromkeys(KEYS, b"v"))
        regions = SplitRegions(rig)
        regions.split(b"100")
        decide, cuts = regions.decide, [b"050", b"020", b"200"]

        def decide_and_split(request: Request) -> Any:
            result = decide(request)
            if cuts:
                regions.split(cuts.pop())
            return result

        rig.store.decide = decide_and_split
        assert await scanned(rig, client, b"", b"", 1_000) == KEYS[:300]


async def test_parts_that_are_elsewhere_are_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fewer rows would be taken for all of them."""
    async with serve() as rig, open_channel(rig.port, OLD_CLIENT) as client:
        rig.store.data[0].update(dict.fromkeys(KEYS, b"v"))
        regions = SplitRegions(rig)
        for key in (b"100", b"200"):
            regions.split(key)
        middle = regions.map.find(b"150")
        assert middle is not None
        regions.map.remove(middle)
        error = await rig.error("RawScan", client, limit=1_000)
        assert error.code() is grpc.StatusCode.UNAVAILABLE
        assert "epoch" in (error.details() or "")
        assert await scanned(rig, client, b"200", b"", 1_000) == KEYS[200:300]
        monkeypatch.setattr(split_scan, "ROWS_BYTES_MAX", 100)
        regions.split(b"250")
        assert (await rig.error("RawScan", client, start_key=b"200", limit=1_000)).code() is grpc.StatusCode.UNAVAILABLE
