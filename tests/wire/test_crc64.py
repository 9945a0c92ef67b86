"""The checksum of RawChecksum, compared with values from a bit-by-bit calculation."""

import pytest

from flaredb.wire.crc64 import crc64_xz


@pytest.mark.parametrize(
    ("data", "checksum"),
    [
        (b"", 0),
        (b"123456789", 0x995DC9BBDF1939FA),
        (b"a1", 0xE2E2833B1F93AE9A),
        (b"b22", 0x669278758348760B),
        (bytes(range(256)) * 3, 0xDED362895C7B84D9),
    ],
)
def test_the_checksum_is_crc64_xz_wherever_the_value_begins(data: bytes, checksum: int) -> None:
    for cut in (0, 1, len(data) // 2, len(data)):
        assert crc64_xz(data[:cut], data[cut:]) == checksum
