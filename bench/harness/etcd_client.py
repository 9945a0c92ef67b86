"""The least that a Python client of etcd must do: gRPC calls with requests that are made here as bytes.

Not a client to use; a bound. A real one builds requests as objects, keeps leases, retries and checks, and is slower.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, message_factory, text_format

WRITES_MAX = 128
_OPTIONS = (("grpc.max_receive_message_length", -1),)
_RESPONSES = """
name: "etcd.proto"
message_type { name: "Pair"
  field { name: "key" number: 1 type: TYPE_BYTES } field { name: "value" number: 5 type: TYPE_BYTES } }
message_type { name: "Range" field { name: "kvs" number: 2 type_name: ".Pair" label: LABEL_REPEATED } }
message_type { name: "Operation" field { name: "range" number: 1 type_name: ".Range" } }
message_type { name: "Txn" field { name: "succeeded" number: 2 type: TYPE_BOOL }
  field { name: "responses" number: 3 type_name: ".Operation" label: LABEL_REPEATED } }
"""
"""The fields that are read, by protobuf's compiled parser as in a real client. Python would slow down scans."""

_MESSAGES = message_factory.GetMessages([text_format.Parse(_RESPONSES, descriptor_pb2.FileDescriptorProto())])


def _varint(number: int) -> bytes:
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)
    return bytes(out)


def _field(number: int, data: bytes) -> bytes:
    return bytes((number << 3 | 2,)) + _varint(len(data)) + data


def pair(key: bytes, other: bytes = b"") -> bytes:
    """The request of a put, if ``other`` is a value; of a range, if it is the end; or of a get."""
    return _field(1, key) + (_field(2, other) if other else b"")  # an empty end would mean all later keys


def limit(rows: int) -> bytes:
    """A field to append to the request of a range."""
    return b"\x18" + _varint(rows)


def gets(keys: Iterable[bytes]) -> bytes:
    """The request of a transaction that reads the keys."""
    return b"".join(_field(2, _field(1, pair(key))) for key in keys)


def puts(pairs: Iterable[tuple[bytes, bytes]]) -> bytes:
    """The request of a transaction that writes up to WRITES_MAX pairs."""
    return b"".join(_field(2, _field(2, pair(key, value))) for key, value in pairs)


def swaps(changes: Sequence[tuple[bytes, bytes | None, bytes]]) -> bytes:
    """The request of ``swap_all``."""
    # Compare: target VALUE, or CREATE with the revision 0 for a key that does not exist.
    compares = (
        b"\x10\x01" + _field(3, key) + b"\x28\x00" if old is None else b"\x10\x03" + _field(3, key) + _field(7, old)
        for key, old, _ in changes
    )
    return b"".join(_field(1, each) for each in compares) + puts((key, wanted) for key, _, wanted in changes)


def methods(channel: Any) -> list[Any]:
    """Put, Range and Txn on a blocking or an asyncio channel."""
    parsers = {"Put": None, "Range": _MESSAGES["Range"].FromString, "Txn": _MESSAGES["Txn"].FromString}
    return [channel.unary_unary(f"/etcdserverpb.KV/{name}", None, parse) for name, parse in parsers.items()]


class EtcdByBytes:
    """Put and linearizable get on one etcd member. Errors: grpc.RpcError."""

    def __init__(self, address: str, pem: tuple[bytes, bytes, bytes] | None = None) -> None:
        """``pem``: for TLS, as Tls.pem returns it."""
        if pem is None:
            self._channel = grpc.aio.insecure_channel(address, _OPTIONS)
        else:
            ca, cert, key = pem
            self._channel = grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(ca, key, cert), _OPTIONS)
        self._put, self._range, self._txn = methods(self._channel)

    async def put(self, key: bytes, value: bytes) -> None:
        """Write a pair."""
        await self._put(pair(key, value))

    async def put_many(self, rows: dict[bytes, bytes]) -> None:
        """Write up to 128 pairs in one transaction."""
        await self._txn(puts(rows.items()))

    async def get(self, key: bytes) -> bytes | None:
        """Read a value; None if there is none."""
        return next((row.value for row in (await self._range(pair(key))).kvs), None)

    async def scan(self, start: bytes, end: bytes) -> list[bytes]:
        """The values of a range, in one response."""
        return [row.value for row in (await self._range(pair(start, end))).kvs]

    async def swap_all(self, changes: list[tuple[bytes, bytes | None, bytes]]) -> bool:
        """Write all (key, expected, wanted) if every value is the expected one; None: the key does not exist."""
        return bool((await self._txn(swaps(changes))).succeeded)

    async def close(self) -> None:
        """Let go of the connection."""
        await self._channel.close()
