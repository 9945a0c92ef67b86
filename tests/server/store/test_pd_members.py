"""A store remembers PD's members over a restart."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.rpc.pd import PdClient, PdClientTimes, PdUnavailable
from flaredb.server.store.pd_members import MEMBERS_FILE, members_in, remember_members
from tests.server.fake_pd import FakePd


async def test_members_are_remembered_until_other_endpoints_are_configured(tmp_path):
    engine, old, new = MemoryEngine("store"), await FakePd().start(), await FakePd().start()

    async def leader_at_start(endpoint):
        client = PdClient([endpoint], PdClientTimes(call_timeout_ms=30_000))
        remember_members(client.tracker, engine, [endpoint], tmp_path / "store-1")
        try:
            return await client.leader()
        finally:
            await client.close()

    old.others = [new.address]
    assert await leader_at_start(old.address) == old.address
    assert new.address in members_in(tmp_path, [old.address]), "a new store beside it finds them"
    assert not members_in(tmp_path, ["another:1"])
    (tmp_path / "store-1" / MEMBERS_FILE).write_bytes(b"\xff")
    assert not members_in(tmp_path)
    await old.stop()
    assert await leader_at_start(old.address) == new.address
    assert new.address in members_in(tmp_path, [old.address])
    with pytest.raises(PdUnavailable):
        await leader_at_start(f"localhost:{old.port}")
    await new.stop()
