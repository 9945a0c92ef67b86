"""Reading long writes in parts gives the same operations as decoding them whole."""

from random import Random

import msgspec
import pytest

from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    DROP_EXPIRED,
    PUT,
    PUT_EXPIRING,
    LongWrite,
    Operation,
    Write,
)
from flaredb.wire.entries import EntryCorrupted, decode_entry, encode_compact_log, encode_write
from flaredb.wire.long_writes import WriteReader, add_part, check_received, encode_long_write

WALL_MS = 1_734_567_890_123
LENGTHS = (0, 1, 31, 32, 255, 256, 65_535, 65_536)
INDIVISIBLE: tuple[Operation, ...] = (
    (PUT, 2, b"key", b"commit"),
    (DELETE, 4, b"lock"),
    (DELETE_RANGE, 0, b"a", b"b"),
    (COMPARE_AND_SWAP, 0, b"key", None, b"value"),
    (DROP_EXPIRED, 0, b"key"),
)


def divisible(rng: Random) -> Operation:
    key, value = (b"x" * rng.choice(LENGTHS) for _ in range(2))
    return rng.choice(
        ((PUT, 0, key, value), (DELETE, 0, key), (PUT_EXPIRING, 0, key, value, rng.choice((1, 200, 1 << 40))))
    )


@pytest.mark.parametrize("wall_ms", [0, WALL_MS])
@pytest.mark.parametrize("version", [1, 200, 1 << 40])
@pytest.mark.parametrize("count", [1, 15, 16, 200])
def test_parts_are_the_operations(count: int, version: int, wall_ms: int) -> None:
    rng = Random(count + version)
    operations = [divisible(rng) for _ in range(count)]
    reader = WriteReader(encode_write(version, operations, wall_ms))
    assert (reader.left, reader.version, reader.wall_ms) == (count, version, wall_ms)
    for start in range(0, count, 7):
        assert reader.is_divisible
        assert reader.take(7) == operations[start : start + 7]
    assert not reader.left


def test_a_write_encoded_in_parts_is_the_same() -> None:
    rng = Random(3)
    operations = [divisible(rng) for _ in range(40)]
    keys = [operation[2] for operation in operations]
    write = LongWrite()
    for start in range(0, 40, 17):
        add_part(write, Write(operations[start : start + 17], 10))
    assert (write.count, write.size_bytes) == (40, 30)
    assert (write.lowest_key, write.highest_key) == (min(keys), max(keys))
    for wall_ms in (0, WALL_MS):
        reader = WriteReader(encode_long_write(7, write, wall_ms))
        assert (reader.version, reader.wall_ms) == (7, wall_ms)
        assert reader.take(40) == operations
    whole = encode_write(7, operations, WALL_MS)
    assert decode_entry(encode_long_write(7, write, WALL_MS)) == decode_entry(whole)


@pytest.mark.thorough
def test_a_very_long_write() -> None:
    operations: list[Operation] = [(PUT, 0, b"%d" % number, b"") for number in range(70_000)]
    data = encode_write(1, operations)
    check_received(data)
    reader = WriteReader(data)
    assert reader.take(69_999) == operations[:-1]
    assert reader.take(69_999) == operations[-1:]
    with pytest.raises(EntryCorrupted):
        check_received(data[:-1])


@pytest.mark.parametrize("other", INDIVISIBLE)
def test_what_cannot_be_repeated_comes_with_all_that_follows(other: Operation) -> None:
    put: Operation = (PUT, 0, b"key", b"value")
    operations = [put, put, put, other, put, put]
    reader = WriteReader(encode_write(1, operations, WALL_MS))
    assert reader.take(2) == operations[:2]
    assert list(map(tuple, reader.take(2))) == operations[2:]
    assert not reader.left
    assert not WriteReader(encode_write(1, [other, put], WALL_MS)).is_divisible


def test_other_commands_have_no_operations() -> None:
    assert not WriteReader(encode_compact_log(7)).left


def test_damage_is_found() -> None:
    """What the reader accepts of a damaged payload is what the whole payload says."""
    rng = Random(5)
    data = encode_write(300, [(PUT, 0, b"key%d" % at, b"value") for at in range(20)], WALL_MS)
    found = 0
    for _ in range(5_000):
        damaged = bytearray(data)
        damaged[rng.randrange(2, len(data))] = rng.randrange(256)
        damaged = bytes(damaged[: rng.choice((len(data), rng.randrange(2, len(data))))])
        try:
            reader = WriteReader(damaged)
            operations = []
            while reader.left:
                operations += reader.take(6)
        except EntryCorrupted:
            found += 1
        else:
            if operations:
                assert list(map(list, operations)) == msgspec.msgpack.decode(damaged)[-1]
    assert found > 2_000
