"""When a store is sure that its disk has lost writes."""

from flaredb.model.ids import RegionId
from flaredb.server.store.lost_writes import SURE_S, LostWrites


def test_one_message_is_no_proof_and_a_stream_of_them_is() -> None:
    lost = LostWrites()
    first, second = RegionId(1), RegionId(2)
    assert not lost.is_sure(first, 100.0)
    assert not lost.is_sure(second, 100.0 + SURE_S)
    assert not lost.is_sure(first, 100.0 + SURE_S * 0.9)
    assert lost.is_sure(first, 100.0 + SURE_S)


def test_messages_with_long_pauses_between_them_are_no_proof() -> None:
    lost = LostWrites()
    assert not any(lost.is_sure(RegionId(1), number * (SURE_S + 1)) for number in range(10))
