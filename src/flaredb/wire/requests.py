"""kvrpcpb requests -> commands of the model, with all checks that need only the request.

Every ``read_*`` function takes a request and this server's rules. It returns the command, or ``Immediate`` if the
result does not depend on stored data (a scan of 0 rows), or raises InvalidRequest, whose text goes into the response.
A write of very many rows is returned as ``WriteParts``.
Clients expect checks in this order: cluster id, request, region (wire facts 3.5).
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, final

from flaredb.model.commands import (
    CLIENT_CFS,
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    EXPIRY_BYTES,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    TTL_MS_MAX,
    BatchGet,
    BatchScan,
    Checksum,
    ChecksumResult,
    Get,
    GetTtl,
    LongWrite,
    Operation,
    Scan,
    Write,
)
from flaredb.model.errors import OTHER_CLUSTER, TTL_FAMILY, FlareDBError, InvalidRequest
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.notation import readable_key, readable_range
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.long_writes import add_part
from flaredb.wire.pb import kvrpcpb_pb2 as pb

ROWS_AT_ONCE = 2_000
"""Takes about a millisecond."""


@dataclass(frozen=True, slots=True)
class RequestRules:
    """Limits of this server for requests."""

    key_size_bytes_max: int = KEY_SIZE_BYTES_MAX
    """Longest key of a write; setting storage.max-key-size."""

    rows_at_once: int = ROWS_AT_ONCE
    """Rows of a write that are read without a pause."""

    def check_keys(self, keys: Sequence[bytes]) -> None:
        """Raise InvalidRequest for a key that is too long."""
        if max(map(len, keys), default=0) <= self.key_size_bytes_max:
            return
        for key in keys:
            if len(key) > self.key_size_bytes_max:
                raise InvalidRequest(
                    f"key {readable_key(key[:16])}... is too long: {len(key)} bytes, at most "
                    f"{self.key_size_bytes_max} are allowed (storage.max-key-size)"
                )


@final
@dataclass(frozen=True, slots=True)
class Immediate:
    """The result of a request that needs no stored data; ``result`` is as documented in model.commands."""

    result: Any


@final
class WriteParts:
    """A request to write so many rows that the server should do other work between its parts. Call ``read`` until it
    returns the write.
    """

    __slots__ = ("_count", "_read", "_rows_at_once", "_write")

    def __init__(self, count: int, read: Callable[[int, int], Write], rows_at_once: int) -> None:
        self._count = count
        self._read = read
        self._rows_at_once = rows_at_once
        self._write = LongWrite()

    def read(self) -> LongWrite | None:
        """Read the next rows; None if those were not the last. Errors: InvalidRequest."""
        write = self._write
        add_part(write, self._read(write.count, min(write.count + self._rows_at_once, self._count)))
        return write if write.count == self._count else None


# ---------------------------------------------------------------- context


class WrongCluster(FlareDBError):
    """The request names another cluster. The server ends the call, or the whole stream, with a gRPC status."""

    def __init__(self, asked: int, actual: int) -> None:
        super().__init__(
            f"the request is for cluster {asked}, {OTHER_CLUSTER} {actual}; "
            "check the PD addresses that the client was given"
        )


class Route(NamedTuple):
    """The fields of kvrpcpb.Context that the store checks, in the order of Request's fields."""

    region_id: RegionId
    version: int
    peer_id: PeerId
    store_id: StoreId
    term: int
    replica_read: bool


class RouteReader:
    """Decodes kvrpcpb.Context, with a cache: all requests of one client to one region have the same context.

    Invariant: at most ROUTES_MAX contexts of at most CONTEXT_SIZE_BYTES_MAX each are kept, all of them valid.
    """

    ROUTES_MAX = 4096
    CONTEXT_SIZE_BYTES_MAX = 512

    def __init__(self, cluster_id: int) -> None:
        self._cluster_id = cluster_id
        self._routes: dict[bytes, Route] = {}

    def read(self, encoded: bytes) -> Route:
        """The route in an encoded kvrpcpb.Context (see lazy_context).

        Errors: WrongCluster; InvalidRequest for an API version not served; protobuf's DecodeError.
        """
        route = self._routes.get(encoded)
        return route if route is not None else self._read_new(encoded, pb.Context.FromString(encoded))

    def check_cluster(self, context: pb.Context) -> None:
        """Raise WrongCluster if the context names another cluster; 0 names none."""
        if context.cluster_id not in (0, self._cluster_id):
            raise WrongCluster(context.cluster_id, self._cluster_id)

    def _read_new(self, encoded: bytes, context: pb.Context) -> Route:
        self.check_cluster(context)
        _check_api_version(context.api_version)
        route = Route(
            RegionId(context.region_id),
            context.region_epoch.version,
            PeerId(context.peer.id),
            StoreId(context.peer.store_id),
            context.term,
            # A follower read by ReadIndex also satisfies a stale read.
            context.replica_read or context.stale_read,
        )
        if len(encoded) <= self.CONTEXT_SIZE_BYTES_MAX:
            if len(self._routes) >= self.ROUTES_MAX:
                self._routes.clear()
            self._routes[encoded] = route
        return route


def _check_api_version(api_version: int) -> None:
    if api_version == pb.APIVersion.V1:
        return
    known = api_version in pb.APIVersion.values()
    name = pb.APIVersion.Name(pb.APIVersion.ValueType(api_version)) if known else str(api_version)
    raise InvalidRequest(
        f"ApiVersionNotMatched: the request has API version {name}, this store serves V1; "
        "create the client without a keyspace and without API V2"
    )


# ---------------------------------------------------------------- checks


_CF_INDEX = {"": 0} | {name: index for index, name in enumerate(CLIENT_CFS)}


def _cf(name: str) -> int:
    index = _CF_INDEX.get(name)
    if index is None:
        raise InvalidRequest(f"column family {name!r} does not exist; use one of {', '.join(CLIENT_CFS)}")
    return index


def _ttl_ms(ttl_s: int, cf: int) -> int:
    """Milliseconds of a ttl in seconds; 0: the value never expires. Errors: InvalidRequest."""
    if ttl_s and cf:
        raise InvalidRequest(TTL_FAMILY)
    return min(ttl_s * 1000, TTL_MS_MAX)


# ---------------------------------------------------------------- writes


def read_put(request: pb.RawPutRequest, rules: RequestRules) -> Write:
    """One PUT. ``for_cas`` can be ignored, because a region's log orders all its writes."""
    key, value = request.key, request.value
    if len(key) > rules.key_size_bytes_max:
        rules.check_keys((key,))
    cf = _cf(request.cf)
    if request.ttl:
        return Write([(PUT_EXPIRING, cf, key, value, _ttl_ms(request.ttl, cf))], len(key) + len(value) + EXPIRY_BYTES)
    return Write([(PUT, cf, key, value)], len(key) + len(value))


def read_batch_put(request: pb.RawBatchPutRequest, rules: RequestRules) -> Write | Immediate | WriteParts:
    """One PUT per pair, in the order given, applied together."""
    cf, pairs = _cf(request.cf), request.pairs
    ttls = request.ttls or (request.ttl,)
    if not any(ttls):
        return _write(len(pairs), lambda start, end: _puts(cf, pairs[start:end], rules), rules)
    if len(ttls) not in (1, len(pairs)):
        raise InvalidRequest(f"{len(ttls)} ttls do not fit {len(pairs)} pairs; send none, one, or one per pair")
    ttls_ms = [_ttl_ms(ttl, cf) for ttl in ttls]
    if len(ttls) == 1:
        ttls_ms *= len(pairs)

    def read_expiring(start: int, end: int) -> Write:
        write = _puts(cf, pairs[start:end], rules)
        operations: list[Operation] = [
            (PUT_EXPIRING, *operation[1:], ttl_ms)  # type: ignore[misc]
            for operation, ttl_ms in zip(write.operations, ttls_ms[start:end], strict=True)
        ]
        return Write(operations, write.size_bytes + EXPIRY_BYTES * len(operations))

    return _write(len(pairs), read_expiring, rules)


def _puts(cf: int, pairs: Sequence[pb.KvPair], rules: RequestRules) -> Write:
    operations: list[Operation] = [(PUT, cf, pair.key, pair.value) for pair in pairs]
    keys = [operation[2] for operation in operations]
    rules.check_keys(keys)
    return Write(operations, sum(map(len, keys)) + sum([len(operation[3]) for operation in operations]))  # type: ignore[misc, arg-type]


def read_delete(request: pb.RawDeleteRequest, rules: RequestRules) -> Write:
    """One DELETE; deleting an absent key succeeds."""
    key = request.key
    rules.check_keys((key,))
    return Write([(DELETE, _cf(request.cf), key)], len(key))


def read_batch_delete(request: pb.RawBatchDeleteRequest, rules: RequestRules) -> Write | Immediate | WriteParts:
    """One DELETE per key, applied together."""
    cf = _cf(request.cf)

    def read(start: int, end: int) -> Write:
        keys = request.keys[start:end]
        rules.check_keys(keys)
        return Write([(DELETE, cf, key) for key in keys], sum(map(len, keys)))

    return _write(len(request.keys), read, rules)


def read_delete_range(request: pb.RawDeleteRangeRequest, rules: RequestRules) -> Write:
    """A DELETE_RANGE of [start, end). The store checks that only a range in the last region has an empty end.

    An empty or inverted range is refused with a text, because clients would retry a region error in vain.
    """
    start, end = request.start_key, request.end_key
    rules.check_keys((start, end))
    cf = _cf(request.cf)
    if end and start >= end:
        raise InvalidRequest(f"the range {readable_range(start, end)} is empty; its start must be below its end")
    return Write([(DELETE_RANGE, cf, start, end)], len(start) + len(end))


def read_compare_and_swap(request: pb.RawCASRequest, rules: RequestRules) -> Write:
    """A COMPARE_AND_SWAP; an empty ``previous_value`` means an empty value, not absence."""
    key, value, previous = request.key, request.value, request.previous_value
    rules.check_keys((key,))
    cf = _cf(request.cf)
    expected = None if request.previous_not_exist else previous
    wanted = None if request.delete else value
    size_bytes = len(key) + len(expected or b"") + len(wanted or b"")
    if request.ttl:
        operation: Operation = (SWAP_EXPIRING, cf, key, expected, wanted, _ttl_ms(request.ttl, cf))
        return Write([operation], size_bytes + EXPIRY_BYTES)
    return Write([(COMPARE_AND_SWAP, cf, key, expected, wanted)], size_bytes)


def _write(count: int, read: Callable[[int, int], Write], rules: RequestRules) -> Write | Immediate | WriteParts:
    """The write of so many rows, of which ``read`` returns any part."""
    if count > rules.rows_at_once:
        return WriteParts(count, read, rules.rows_at_once)
    return read(0, count) if count else Immediate(None)


# ---------------------------------------------------------------- reads


def read_get(request: pb.RawGetRequest, _rules: RequestRules) -> Get:
    """A Get. Keys of reads have no size limit: a key that is too long does not exist."""
    return Get(_cf(request.cf), request.key)


def read_get_key_ttl(request: pb.RawGetKeyTTLRequest, _rules: RequestRules) -> GetTtl:
    """A GetTtl."""
    if _cf(request.cf):
        raise InvalidRequest(TTL_FAMILY)
    return GetTtl(request.key)


def read_batch_get(request: pb.RawBatchGetRequest, _rules: RequestRules) -> BatchGet | Immediate:
    """A BatchGet in the order of the request, repeated keys included."""
    cf = _cf(request.cf)
    keys = list(request.keys)
    return BatchGet(cf, keys, request.page_bytes) if keys else Immediate([])


def read_scan(request: pb.RawScanRequest, _rules: RequestRules) -> Scan | Immediate:
    """A Scan. In reverse the request's start is the exclusive upper bound and its end the inclusive lower one."""
    cf = _cf(request.cf)
    scan = _scan(cf, request.start_key, request.end_key, request.limit, request.reverse, request.key_only)
    if scan is None:
        return Immediate([])
    scan.page_bytes = request.page_bytes
    return scan


def read_batch_scan(request: pb.RawBatchScanRequest, _rules: RequestRules) -> BatchScan | Immediate:
    """One Scan of ``each_limit`` rows per range. A single invalid range makes the whole request invalid."""
    cf = _cf(request.cf)
    scans = [
        _scan(cf, start, end, request.each_limit, request.reverse, request.key_only)
        for start, end in _ranges(request.ranges, request.reverse)
    ]
    found = [scan for scan in scans if scan is not None]
    return BatchScan(found) if found else Immediate([])


def read_checksum(request: pb.RawChecksumRequest, _rules: RequestRules) -> Checksum | Immediate:
    """A Checksum over ranges of one region."""
    if request.algorithm != pb.ChecksumAlgorithm.Crc64_Xor:
        raise InvalidRequest(f"checksum algorithm {request.algorithm} does not exist; use Crc64_Xor (0)")
    ranges = _ranges(request.ranges, reverse=False)
    return Checksum(ranges) if ranges else Immediate(ChecksumResult(0, 0, 0))


def _scan(cf: int, start: bytes, end: bytes, limit: int, reverse: bool, keys_only: bool) -> Scan | None:
    """The scan with its lower bound first, as the model has it; None if it cannot find a row."""
    if reverse:
        # An empty exclusive upper bound is the lowest key, not 'no bound': nothing lies below it.
        if not start:
            return None
        start, end = end, start
    if not limit or (end and start >= end):
        return None
    return Scan(cf, start, end, limit, reverse, keys_only)


def _ranges(ranges: Iterable[pb.KeyRange], reverse: bool) -> list[tuple[bytes, bytes]]:
    """(start, end) of each range. An empty end means the start of the next range, and in the last range no bound."""
    listed = list(ranges)
    out = []
    for index, key_range in enumerate(listed):
        start, end = key_range.start_key, key_range.end_key
        if not end and index + 1 < len(listed):
            end = listed[index + 1].start_key
        if end and (start <= end if reverse else start >= end):
            order = "above" if reverse else "below"
            raise InvalidRequest(
                f"range {index}, {readable_key(start)} to {readable_key(end)}, is invalid: "
                f"its start must be {order} its end{' in a reverse scan' if reverse else ''}"
            )
        out.append((start, end))
    return out
