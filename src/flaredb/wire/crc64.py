"""CRC-64/XZ, the checksum of RawChecksum (wire facts 2.4)."""

from anycrc import Model

_calculate = Model("CRC64-XZ").calc


def crc64_xz(key: bytes, value: bytes = b"") -> int:
    """The checksum of a key and its value, one after the other; of b"123456789" it is 0x995DC9BBDF1939FA."""
    return _calculate(value, _calculate(key))  # type: ignore[no-any-return]
