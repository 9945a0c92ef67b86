"""How errors of the store core reach administrators' tools."""

from typing import Any

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.errors import ChangeRefused, DiskFull, NotLeader, RegionError
from flaredb.model.ids import RegionId, StoreId
from flaredb.server.admin.service import AdminService
from flaredb.server.grpc.call import Status


class FakeReply:
    def fail(self, status: Status, text: str) -> None:
        self.failed = status, text


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (ChangeRefused(RegionId(4), "never"), Status.FAILED_PRECONDITION),
        (ChangeRefused(RegionId(4), "not yet", is_temporary=True), Status.ABORTED),
        (DiskFull([StoreId(1)], "no room"), Status.ABORTED),
        (NotLeader(RegionId(4), None), Status.UNAVAILABLE),
    ],
    ids=lambda value: type(value).__name__,
)
async def test_a_refusal_is_told_from_a_region_that_is_elsewhere(error: RegionError, status: Status) -> None:
    service = AdminService(lambda _: None, MemoryEngine(), StoreId(1), lambda _region_id, _index: None)
    reply: Any = FakeReply()
    service.answer(reply, error)
    assert reply.failed == (status, str(error))
