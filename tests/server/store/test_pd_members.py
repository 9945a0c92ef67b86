"""A store remembers PD's members over a restart."""

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.rpc.pd import PdClient, PdClientTimes, PdUnavailable
from flaredb.server.store.pd_members import remember_members
from tests.server.fake_pd import FakePd


async def test_members_are_remembered_until_other_endpoints_are_configured():
    engine, old, new = MemoryEngine("store"), await FakePd().start(), await FakePd().start()

    async def leader_at_start(endpoint):
        client = PdClient([endpoint], PdClientTimes(call_timeout_ms=30_000))
        remember_members(client.tracker, engine, [endpoint])
        try:
            return await client.leader()
        finally:
            await client.close()

    old.others = [new.address]
    assert await leader_at_start(old.address) == old.address
    await old.stop()
    assert await leader_at_start(old.address) == new.address
    with pytest.raises(PdUnavailable):
        await leader_at_start(f"localhost:{old.port}")
    await new.stop()
