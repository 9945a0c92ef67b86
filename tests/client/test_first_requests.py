"""A call has begun once its first request may have had an effect. Until then, its next request can wait again."""

import pytest

from flaredb.client.core.steps import AskStore
from flaredb.client.core.tickets import Ticket
from flaredb.client.txn.first_requests import FirstRequest
from flaredb.model.outcomes import ResponseLost
from flaredb.txn.commands import Commit, CountKeys, EstimateSize, KvBatchGet, KvGet, KvScan

READS = (
    KvGet(b"a", 1),
    KvBatchGet([b"a"], 1),
    KvScan(b"a", b"b", 9, 1),
    CountKeys(b"a", b"b", 1),
    EstimateSize(b"a", b"b", 1),
)


def has_begun_after_a_loss(command):
    request = FirstRequest(Ticket(is_single=True), AskStore(command, None, 1_000), 0)
    request.heard(ResponseLost("no response in time"))
    return request.has_begun()


@pytest.mark.parametrize("read", READS, ids=lambda read: type(read).__name__)
def test_a_read_without_a_response_does_not_begin_its_call(read):
    assert not has_begun_after_a_loss(read)


def test_a_write_without_a_response_does():
    assert has_begun_after_a_loss(Commit([b"a"], 1, 2))
