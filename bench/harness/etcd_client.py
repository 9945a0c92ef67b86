"""The least that a Python client of etcd must do: grpc.aio with requests and answers as bytes, made and read here.

Not a client to use; a bound. A real one makes message objects, keeps leases, retries and checks, and is slower.
"""

from __future__ import annotations

import grpc

_OPTIONS = (("grpc.max_receive_message_length", -1),)


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return bytes(out)


def _field(number: int, data: bytes) -> bytes:
    return bytes((number << 3 | 2,)) + _varint(len(data)) + data


def _fields(data: bytes) -> list[tuple[int, bytes]]:
    """The length-delimited fields of a message; numbers are skipped."""
    found, at = [], 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7

    while at < len(data):
        tag = varint()
        size = varint()
        if tag & 7 == 2:
            found.append((tag >> 3, data[at : at + size]))
            at += size
    return found


class EtcdByBytes:
    """Put and linearizable get on one etcd member. Errors: grpc.RpcError."""

    def __init__(self, address: str, pem: tuple[bytes, bytes, bytes] | None = None) -> None:
        """``pem``: for TLS, as Tls.pem returns it."""
        if pem is None:
            self._channel = grpc.aio.insecure_channel(address, _OPTIONS)
        else:
            ca, cert, key = pem
            self._channel = grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(ca, key, cert), _OPTIONS)
        self._put = self._channel.unary_unary("/etcdserverpb.KV/Put")
        self._range = self._channel.unary_unary("/etcdserverpb.KV/Range")
        self._txn = self._channel.unary_unary("/etcdserverpb.KV/Txn")

    async def put(self, key: bytes, value: bytes) -> None:
        """Write a pair."""
        await self._put(_field(1, key) + _field(2, value))

    async def put_many(self, rows: dict[bytes, bytes]) -> None:
        """Write up to 128 pairs in one transaction."""
        await self._txn(b"".join(_field(2, _field(2, _field(1, key) + _field(2, rows[key]))) for key in rows))

    async def get(self, key: bytes) -> bytes | None:
        """Read a value; None if there is none."""
        for number, row in _fields(await self._range(_field(1, key))):
            if number == 2:
                return next((data for field, data in _fields(row) if field == 5), b"")
        return None

    async def scan(self, start: bytes, end: bytes) -> list[bytes]:
        """The values of a range, in one response."""
        fields = _fields(await self._range(_field(1, start) + _field(2, end)))
        return [dict(_fields(row)).get(5, b"") for number, row in fields if number == 2]

    async def swap_all(self, changes: list[tuple[bytes, bytes | None, bytes]]) -> bool:
        """Write all (key, expected, wanted) if every value is the expected one; None: the key does not exist."""
        parts = []
        for key, expected, _ in changes:
            # Compare: target VALUE, or CREATE with the revision 0 for a key that does not exist.
            parts.append(
                _field(1, b"\x10\x03" + _field(3, key) + _field(7, expected))
                if expected is not None
                else _field(1, b"\x10\x01" + _field(3, key) + b"\x28\x00")
            )
        parts += [_field(2, _field(2, _field(1, key) + _field(2, wanted))) for key, _, wanted in changes]
        answer: bytes = await self._txn(b"".join(parts))
        header_bytes = answer[1] + 2
        return answer[header_bytes : header_bytes + 2] == b"\x10\x01"

    async def close(self) -> None:
        """Let go of the connection."""
        await self._channel.close()
