"""Reads at a timestamp."""

from bisect import bisect_left
from collections.abc import Generator, Iterable, Iterator
from dataclasses import replace
from functools import partial
from itertools import chain, compress, groupby
from operator import itemgetter
from typing import Any, NamedTuple

from flaredb.model.errors import BEHIND_SAFE_POINT
from flaredb.model.keys import plain_key_from
from flaredb.model.pages import rows_in_page, size_of_rows
from flaredb.model.releases import STORE_VERSION
from flaredb.txn.answers import (
    Abort,
    ConflictReason,
    GetAnswer,
    Locked,
    LockInfo,
    PairsAnswer,
    ReadAnswer,
    ScanLockAnswer,
    Tally,
    TxnKeyError,
    WriteConflict,
)
from flaredb.txn.commands import (
    MAX_TS,
    WANTS_LEASE,
    CountKeys,
    EstimateSize,
    Isolation,
    KvBatchGet,
    KvGet,
    KvLookup,
    KvScan,
    Op,
    RangeQuery,
    ReadCommand,
    ScanLock,
    VersionRead,
)
from flaredb.txn.estimates import Sample, estimate
from flaredb.txn.lookup_reads import Rest, look_up
from flaredb.txn.range_records import RangeRecord
from flaredb.txn.range_view import range_records_in
from flaredb.txn.read_leases import OFFER_MS, PRIMARY_SUFFIX, UNCHANGED_MS_MIN, is_lease, last_ts_of
from flaredb.txn.rows import (
    DELETE,
    EXPIRING_HEAD_BYTES,
    HEAD_BYTES,
    PUT,
    PUT_EXPIRING,
    PUT_LONG,
    Lock,
    decode_key,
    decode_keys,
    decode_lock,
    encode_key,
    encode_keys,
    expiry_of,
    has_value,
)
from flaredb.txn.times import physical_ms
from flaredb.txn.versions import long_value, value_of, value_of_lock, version_row
from flaredb.txn.view import View, first_rows

CHUNK_ROWS = 512
"""Rows that a scan takes at once. They have short values: long ones are read one by one."""

CHUNK_ROWS_MIN = 16
"""The least, even if fewer are wanted: deleted keys have rows, too. It doubles with each chunk of a scan."""

COUNT_ROWS = 16_384
"""Rows that one request counts, deleted ones included. That takes some tens of milliseconds.

A scan that may stop passes over as many rows without a value.
"""

CHUNK_KEYS = 64
"""Keys that a batch of gets looks up at once."""

FEW_KEYS = 4

ROWS_PER_GET = 3
"""A key of a batch takes about as long as so many rows of a scan."""

QUICK_ROWS_MIN = 64
"""With fewer rows, the fixed costs of a step matter more than theirs."""

SHARED_LOCKS_MAX = 32
"""Several ranges share one scan of locks if that finds fewer."""

EXTRA_BYTES_MAX = 16 * 1024
"""A scan returns no longer value of its ``extra_key``."""

SLICE_BYTES = 256 * 1024
"""Long values are read up to this size before the next pause."""

_RC, _RC_CHECK_TS = Isolation.RC, Isolation.RC_CHECK_TS  # looked up here, because the enum takes its time for it

_KEY, _ROW, _VALUE, _NO_VALUE = map(itemgetter, (0, 1, slice(HEAD_BYTES, None), slice(0)))

_Bounds = tuple[bytes, bytes]
_Met = tuple[bytes | TxnKeyError | None, int, int]
"""What a read sees of a key: value, error, or None if it does not exist; the value's commit_ts and expires_ms."""

_NOTHING: _Met = (None, 0, 0)


class QuickStep(int):
    """The bytes of a step whose many rows needed no look one by one, so that it took a fraction of the usual time."""

    rows: int
    """It took as long as a scan of so many such rows."""

    def __new__(cls, size_bytes: int, rows: int) -> QuickStep:
        step = super().__new__(cls, size_bytes)
        step.rows = rows
        return step


def refuse_old(command: ReadCommand, safe_point: int) -> GetAnswer | PairsAnswer | None:
    """The answer to a read below ``safe_point``, PD's GC safe point; None: the versions that it needs are there."""
    if isinstance(command, ScanLock) or command.version >= safe_point:
        return None
    error = _too_old(command.version, safe_point)
    return GetAnswer(error=error) if isinstance(command, KvGet) else PairsAnswer([], error=error)


def read(command: ReadCommand, view: View, region: _Bounds = (b"", b"")) -> ReadAnswer | None:
    """Answer ``command`` from ``view``. ``region`` has the region's bounds as PD knows them; scans stay inside.

    Old versions may be gone: ask ``refuse_old`` first.
    """
    if isinstance(command, KvGet):
        return get(command, view)
    slices = read_slices(command, view, region)
    while True:
        try:
            next(slices)
        except StopIteration as end:
            answer: ReadAnswer | None = end.value
            return answer


def read_slices(
    command: ReadCommand, view: View, region: _Bounds = (b"", b""), sample: Sample | None = None
) -> Generator[int, None, ReadAnswer | None]:
    """Like :func:`read`, in steps of about a millisecond. Yields the bytes of keys and values that each step read.

    The view must not change between the steps. ``sample`` is that of an estimate's range; without it, all is read.
    """
    if isinstance(command, KvGet):
        return get(command, view)
    if isinstance(command, ScanLock):
        return (yield from _scan_lock(command, view, region))
    answer = PairsAnswer([])
    if isinstance(command, KvBatchGet):
        if command.reach is not None:
            command = replace(command, keys=command.keys + command.reach(command.other_keys))
        return (yield from _page(_batch_get(command, view, answer), answer, len(command.keys), command.page_bytes))
    if isinstance(command, RangeQuery):
        return (yield from _query(command, view, region, sample))
    if command.extra_key:
        answer.extra_value = _extra_value(command, view, region)
    step = max(command.sample_step, 1)
    wanted = (command.limit - 1) * step + 1
    return (yield from _page(_scan(command, view, region, answer, wanted), answer, wanted, command.page_bytes, step))


def _query(
    command: RangeQuery, view: View, region: _Bounds, sample: Sample | None
) -> Generator[int, None, PairsAnswer]:
    if isinstance(command, KvLookup):
        batch_get = partial(read_slices, view=view)
        answer = yield from look_up(command, region, partial(_scan_each, view), batch_get)
        answer.extra_value = _extra_value(command, view, region) if command.extra_key else None
        return answer
    if isinstance(command, CountKeys):
        return (yield from _count(command, view, region))
    assert isinstance(command, EstimateSize), command
    bounds = encoded_bounds(command.start_key, command.end_key, region)
    tally = yield from estimate(view, *bounds, judged_at(command), sample, may_stop=command.may_stop)
    return PairsAnswer([], tally=tally)


def _extra_value(scan: KvScan | KvLookup, view: View, region: _Bounds) -> bytes | None:
    encoded = encode_key(scan.extra_key)
    if encoded < region[0] or b"" < region[1] <= encoded:
        if not (type(scan) is KvLookup and scan.reach is not None and scan.reach([scan.extra_key])):
            return None
    value = get(KvGet(scan.extra_key, scan.version, scan.resolved_locks, scan.committed_locks), view)
    return value if type(value) is bytes and len(value) <= EXTRA_BYTES_MAX else None


def _too_old(version: int, safe_point: int) -> Abort:
    return Abort(
        f"cannot read at timestamp {version}: versions before {safe_point} may have been removed "
        f"({BEHIND_SAFE_POINT}). "
        "Its client has not kept them, or an operator has ended that hold. "
        "Begin a new transaction, or keep versions for longer with PD's setting gc-life-time"
    )


# --- one key ----------------------------------------------------------------------------------------------------------


def get(command: KvGet, view: View) -> bytes | GetAnswer | None:
    """Answer one of the commands of :func:`read`, the most frequent one."""
    if command.asks_version:  # only without a cluster: a store answers this itself
        return GetAnswer(cluster_version=STORE_VERSION)
    encoded = encode_key(command.key)
    if command.isolation is not _RC:
        row = view.get("txn-lock", encoded)
        if row is not None:
            met = _through_lock(command, view, command.key, encoded, decode_lock(row))
            if met is not None:
                return _get_answer(command, met)
    latest = view.get("txn-latest", encoded)
    if latest is None:
        return None
    if command.lease and _lasts(latest, command.version):
        return _with_lease(command, view, encoded, latest)
    if latest[0] == PUT and not command.need_commit_ts and int.from_bytes(latest[1:9], "big") <= command.version:
        return latest[HEAD_BYTES:]
    return _get_answer(command, _look_up(command, view, command.key, encoded, latest, False))


def _lasts(latest: bytes, ts: int) -> bool:
    """Whether a read at ``ts`` finds a value that stays until the key's next commit."""
    return int.from_bytes(latest[1:9], "big") <= ts < MAX_TS and has_value(latest, ts) and not expiry_of(latest)


def _with_lease(command: KvGet, view: View, encoded: bytes, latest: bytes) -> bytes | GetAnswer | None:
    """A lease is placed only on an unlocked key, and keeps new locks out. So no commit of the key is under way."""
    met = value, commit_ts, _ = _look_up(command, view, command.key, encoded, latest, False)
    primary = command.key + PRIMARY_SUFFIX  # only a lease that was taken for this very key counts
    locks = range_records_in(view).protecting.covering(encoded)
    ts = max((lock.start_ts for lock in locks if is_lease(lock) and lock.primary == primary), default=0)
    ts = ts if command.version <= last_ts_of(ts) else 0
    due_ms = max(physical_ms(ts) + OFFER_MS, physical_ms(commit_ts) + UNCHANGED_MS_MIN)
    offers = command.lease == WANTS_LEASE and physical_ms(command.version) >= due_ms
    if not (ts or offers) or not isinstance(value, bytes):
        return _get_answer(command, met)
    return GetAnswer(value, commit_ts if command.need_commit_ts else 0, lease_ts=ts, offers_lease=offers)


def _get_answer(command: KvGet, met: _Met) -> bytes | GetAnswer | None:
    seen, commit_ts, expires_ms = met
    if not isinstance(seen, bytes):
        return None if seen is None else GetAnswer(error=seen)
    if command.need_commit_ts:
        return GetAnswer(seen, commit_ts, expires_ms=expires_ms)
    return GetAnswer(seen, expires_ms=expires_ms) if expires_ms else seen


def judged_at(command: VersionRead) -> int:
    """The timestamp by which a read tells whether a value has expired."""
    return command.present_ts if command.version == MAX_TS else command.version


def _through_lock(
    command: KvGet | KvBatchGet | KvScan, view: View, key: bytes, encoded: bytes, lock: Lock
) -> _Met | None:
    """What a read sees of a locked key; None: the lock does not concern it, and the committed version counts."""
    if lock.op not in (Op.PUT, Op.DELETE):
        return None
    version = command.version
    if command.isolation is _RC_CHECK_TS:
        return WriteConflict(version, lock.start_ts, 0, key, lock.primary, ConflictReason.RC_CHECK_TS), 0, 0
    if lock.start_ts > version or lock.min_commit_ts > version or lock.start_ts in command.resolved_locks:
        return None
    if lock.start_ts in command.committed_locks and not command.need_commit_ts:
        if lock.op == Op.DELETE or 0 < lock.expires_ms <= physical_ms(judged_at(command)):
            return _NOTHING
        return value_of_lock(view, encoded, lock), 0, lock.expires_ms
    if version == MAX_TS and lock.primary == key and not lock.use_async_commit:
        return None  # it is not committed yet, since the primary commits first
    return Locked(lock.info(key)), 0, 0


def _newer_version(command: KvGet | KvBatchGet | KvScan, key: bytes, latest: bytes) -> WriteConflict | None:
    commit_ts, start_ts = int.from_bytes(latest[1:9], "big"), int.from_bytes(latest[9:17], "big")
    if commit_ts <= command.version:
        return None
    return WriteConflict(command.version, start_ts, commit_ts, key, b"", ConflictReason.RC_CHECK_TS)


# --- several keys -----------------------------------------------------------------------------------------------------


def get_few(command: KvBatchGet, view: View) -> PairsAnswer | None:
    """The usual answer to a small batch, without the cost of slices. None: ask ``read_slices``.

    It knows only unlocked keys whose newest version is visible, short and without expiry.
    """
    if len(command.keys) > FEW_KEYS or command.need_commit_ts or command.other_keys:
        return None
    answer, version = PairsAnswer([]), command.version.to_bytes(8, "big")
    for key in command.keys:
        encoded = encode_key(key)
        if view.get("txn-lock", encoded) is not None:
            return None
        row = view.get("txn-latest", encoded)
        if row is None:
            continue
        if row[1:9] > version or row[0] not in (PUT, DELETE):
            return None
        if row[0] == PUT:
            answer.pairs.append((key, row[HEAD_BYTES:]))
    return answer


def _page(
    slices: Iterable[int], answer: PairsAnswer, wanted: int, page_bytes: int, step: int = 1
) -> Generator[int, None, PairsAnswer]:
    """Let ``slices`` add pairs to the answer until it has ``wanted`` or is full. Every ``step``-th one stays."""
    most_bytes = 0  # a slice reads at least as much as it adds, so most pages need no exact count
    for size_bytes in slices:
        yield size_bytes
        most_bytes += size_bytes
        if 0 < page_bytes <= most_bytes and (most_bytes := size_of_rows(answer.pairs)) >= page_bytes:
            wanted = min(wanted, rows_in_page(answer.pairs, page_bytes))
        if len(answer.pairs) >= wanted:
            break
    del answer.pairs[wanted:], answer.commit_ts[wanted:]
    if step > 1:
        answer.pairs, answer.commit_ts = answer.pairs[::step], answer.commit_ts[::step]
    if expiries := answer.expiries:
        answer.expiries = {key: expiries[key] for key, _ in answer.pairs if key in expiries}
    return answer


def _batch_get(command: KvBatchGet, view: View, answer: PairsAnswer) -> Iterator[int]:
    for at in range(0, len(command.keys), CHUNK_KEYS):
        keys = command.keys[at : at + CHUNK_KEYS]
        encoded_keys = encode_keys(keys)
        rows, locks = view.multi_get("txn-latest", encoded_keys), view.multi_get("txn-lock", encoded_keys)
        locked = _relevant_locks(command, view, zip(encoded_keys, locks, strict=True)) if any(locks) else {}
        yield from _add_pairs(command, view, keys, encoded_keys, rows, locked, answer)


def _scan(command: KvScan, view: View, region: _Bounds, answer: PairsAnswer, wanted: int) -> Iterator[int]:
    start, end = encoded_bounds(command.start_key, command.end_key, region)
    least, passed = CHUNK_ROWS_MIN, 0
    while len(answer.pairs) < wanted and (end is None or start < end):
        if command.may_stop and passed - len(answer.pairs) >= COUNT_ROWS:
            answer.rest = plain_key_from(end if command.reverse and end is not None else start)
            break
        count = min(max(wanted - len(answer.pairs), least), CHUNK_ROWS)
        least = 2 * count
        chunk = _take_chunk(command, view, start, end, count)
        yield from _add_rows(command, view, chunk.rows, chunk.locked, answer)
        if chunk.rest is None:
            break
        start, end = chunk.rest
        passed += count


def _scan_each(
    view: View, command: KvScan, ranges: list[Rest], count: int, answer: PairsAnswer
) -> Generator[int, None, list[Rest | None]]:
    """Add one chunk of each of several ascending ranges to the answer. Result: what is left of each."""
    chunks = [
        _chunk_of(command, view, start, end, count, rows, may_have_locks)
        for (start, end), rows, may_have_locks in zip(
            ranges, first_rows(view, ranges, command.reverse, count), _may_have_locks(view, ranges), strict=True
        )
    ]
    rows, locked, rests = zip(*chunks, strict=True)
    met = {key: each for some in locked for key, each in some.items()} if any(locked) else {}
    yield from _add_rows(command, view, list(chain.from_iterable(rows)), met, answer)
    return list(rests)


def _may_have_locks(view: View, ranges: list[Rest]) -> list[bool]:
    if len(ranges) > 1:
        keys = [key for key, _ in view.scan("txn-lock", ranges[0][0], ranges[-1][1], limit=SHARED_LOCKS_MAX)]
        if not keys:
            return [False] * len(ranges)
        if len(keys) < SHARED_LOCKS_MAX:
            return [bisect_left(keys, start) < bisect_left(keys, end) for start, end in ranges]
    return [True] * len(ranges)


def _count(count: CountKeys, view: View, region: _Bounds) -> Generator[int, None, PairsAnswer]:
    """Count upwards, until a key that cannot be read, or for about COUNT_ROWS rows."""
    keys, command = 0, count.scan(count.start_key, count.end_key, COUNT_ROWS, reverse=False, key_only=True)
    start, end = encoded_bounds(command.start_key, command.end_key, region)
    for _ in range(COUNT_ROWS // CHUNK_ROWS):
        found, chunk = PairsAnswer([]), _take_chunk(command, view, start, end, CHUNK_ROWS)
        needs_keys = chunk.locked or count.left_out or command.isolation is _RC_CHECK_TS
        others = chunk.rows if needs_keys else _without_lasting(chunk.rows, command.version)
        if lasting := len(chunk.rows) - len(others):
            keys += lasting
            yield QuickStep(lasting * HEAD_BYTES, lasting * 3 // 4)
        if others or not lasting:
            yield from _add_rows(command, view, others, chunk.locked, found)
        pairs = [pair for pair in found.pairs if pair[0] not in count.left_out] if count.left_out else found.pairs
        if errors := [pair for pair in pairs if type(pair[1]) is not bytes]:
            return PairsAnswer(errors, tally=Tally(keys + pairs.index(errors[0]), rest=errors[0][0]))
        keys += len(pairs)
        if chunk.rest is None:
            return PairsAnswer([], tally=Tally(keys))
        start, end = chunk.rest
    return PairsAnswer([], tally=Tally(keys, rest=plain_key_from(start)))


def _without_lasting(rows: list[tuple[bytes, bytes | None]], ts: int) -> list[tuple[bytes, bytes | None]]:
    """Leave out the rows of txn-latest that have a value at ``ts`` which does not expire."""
    short_end, long_start, long_end = _bound_of(PUT, ts), bytes([PUT_LONG]), _bound_of(PUT_LONG, ts)
    return [(key, row) for key, row in rows if not (row and (row < short_end or long_start <= row < long_end))]


def _bound_of(kind: int, ts: int) -> bytes:
    """Versions of this kind sort below the result if they were committed up to ``ts``. No kind is lower than PUT."""
    return ((kind << 64) + ts + 1).to_bytes(9, "big")


class _Chunk(NamedTuple):
    """The beginning of a scan's range, as seen in its direction."""

    rows: list[tuple[bytes, bytes | None]]
    """Rows of txn-latest; None for keys that have a lock only."""
    locked: dict[bytes, _Met]
    rest: tuple[bytes, bytes | None] | None
    """The range that is left; None: the scan is over."""


def _take_chunk(command: KvScan, view: View, start: bytes, end: bytes | None, count: int) -> _Chunk:
    rows = list(view.scan("txn-latest", start, end, reverse=command.reverse, limit=count))
    return _chunk_of(command, view, start, end, count, rows, may_have_locks=True)


def _chunk_of(
    command: KvScan, view: View, start: bytes, end: bytes | None, count: int, rows: list[Any], may_have_locks: bool
) -> _Chunk:
    """Add the locks to the first ``count`` rows of a range."""
    reverse = command.reverse
    last = rows[-1][0] if len(rows) == count else None
    locks = []
    if may_have_locks:
        locks = list(view.scan("txn-lock", *_up_to(last, start, end, reverse), reverse=reverse, limit=count))
    if len(locks) == count and locks[-1][0] != last:  # there may be more locks between the rows: stop before these
        last = locks[-1][0]
        rows = [row for row in rows if (row[0] >= last if reverse else row[0] <= last)]
    locked = _relevant_locks(command, view, locks) if locks else {}
    if locked:
        only_locked = locked.keys() - {encoded for encoded, _ in rows}
        rows = sorted([*rows, *((encoded, None) for encoded in only_locked)], reverse=reverse)
    if last is None:
        return _Chunk(rows, locked, None)
    return _Chunk(rows, locked, (start, last) if reverse else (last + b"\x00", end))


def _up_to(last: bytes | None, start: bytes, end: bytes | None, reverse: bool) -> tuple[bytes, bytes | None]:
    """The part of [start, end) that a scan has passed once it has read the row ``last``; None: all."""
    if last is None:
        return start, end
    return (last, end) if reverse else (start, last + b"\x00")


def encoded_bounds(start_key: bytes, end_key: bytes, region: _Bounds) -> tuple[bytes, bytes | None]:
    """The encoded range of a request inside its region; None is no upper bound."""
    start = max(encode_key(start_key), region[0]) if start_key else region[0]
    end = encode_key(end_key) if end_key else b""
    if region[1] and (not end or region[1] < end):
        end = region[1]
    return start, end or None


def _relevant_locks(
    command: KvBatchGet | KvScan, view: View, rows: Iterable[tuple[bytes, bytes | None]]
) -> dict[bytes, _Met]:
    """What the read meets at those keys whose locks concern it."""
    found: dict[bytes, _Met] = {}
    for encoded, row in rows:
        if row is not None and command.isolation is not _RC:
            met = _through_lock(command, view, decode_key(encoded), encoded, decode_lock(row))
            if met is not None:
                found[encoded] = met
    return found


def _add_rows(
    command: KvScan, view: View, found: list[Any], locked: dict[bytes, _Met], answer: PairsAnswer
) -> Generator[int]:
    """Like _add_pairs, for the rows of a scan."""
    encoded_keys = list(map(_KEY, found))
    return _add_pairs(command, view, decode_keys(encoded_keys), encoded_keys, list(map(_ROW, found)), locked, answer)


def _add_pairs(
    command: KvBatchGet | KvScan,
    view: View,
    keys: list[bytes],
    encoded_keys: list[bytes],
    rows: list[bytes | None],
    locked: dict[bytes, _Met],
    answer: PairsAnswer,
) -> Generator[int]:
    """Append what the read sees of the keys, whose rows of txn-latest are given. Yields the bytes that were read."""
    is_plain = not locked and not command.need_commit_ts
    pairs, key_only = answer.pairs, isinstance(command, KvScan) and command.key_only
    stored: list[Any] = rows if all(rows) else list(filter(None, rows))
    size_bytes = len(b"".join(encoded_keys)) + len(b"".join(stored))
    if is_plain and max(stored, default=b"") < _bound_of(PUT, command.version):
        values = map(_NO_VALUE if key_only else _VALUE, stored)
        pairs += zip(keys if stored is rows else compress(keys, rows), values, strict=True)
        if len(rows) >= QUICK_ROWS_MIN and isinstance(command, KvScan):
            size_bytes = QuickStep(size_bytes, len(rows))
        elif len(rows) >= QUICK_ROWS_MIN and command.version == MAX_TS:  # other batches can go on in a later step
            size_bytes = QuickStep(size_bytes, len(rows) * ROWS_PER_GET)
        yield size_bytes
        return
    version, now_ms = command.version.to_bytes(8, "big"), physical_ms(judged_at(command))
    for key, encoded, row in zip(keys, encoded_keys, rows, strict=True):
        if is_plain and row is not None and row[1:9] <= version:
            kind = row[0]
            if kind == PUT:
                pairs.append((key, b"" if key_only else row[HEAD_BYTES:]))
                continue
            if kind == DELETE:
                continue
            if kind == PUT_LONG:
                long = b"" if key_only else long_value(view, encoded, int.from_bytes(row[9:17], "big"))
                pairs.append((key, long))
                if (size_bytes := size_bytes + len(long)) >= SLICE_BYTES:
                    yield size_bytes
                    size_bytes = 0
                continue
            if kind == PUT_EXPIRING:
                if now_ms < (expires_ms := expiry_of(row)):
                    pairs.append((key, b"" if key_only else row[EXPIRING_HEAD_BYTES:]))
                    answer.expiries[key] = expires_ms
                continue
        seen, commit_ts, expires_ms = locked.get(encoded) or _look_up(command, view, key, encoded, row, key_only)
        if seen is None:
            continue
        if isinstance(seen, bytes):
            size_bytes += len(seen)
            seen = b"" if key_only else seen
        pairs.append((key, seen))
        if expires_ms:
            answer.expiries[key] = expires_ms
        if command.need_commit_ts:
            answer.commit_ts.append(commit_ts)
        if size_bytes >= SLICE_BYTES:
            yield size_bytes
            size_bytes = 0
    yield size_bytes


def _look_up(
    command: KvGet | KvBatchGet | KvScan, view: View, key: bytes, encoded: bytes, latest: bytes | None, key_only: bool
) -> _Met:
    """What the read sees of an unlocked key."""
    if latest is None:
        return _NOTHING
    if command.isolation is _RC_CHECK_TS:
        newer = _newer_version(command, key, latest)
        if newer is not None:
            return newer, 0, 0
    row = version_row(view, encoded, latest, command.version)
    if row is None or not has_value(row, judged_at(command)):
        return _NOTHING
    return b"" if key_only else value_of(view, encoded, row), int.from_bytes(row[1:9], "big"), expiry_of(row)


# --- locks ------------------------------------------------------------------------------------------------------------


def _scan_lock(command: ScanLock, view: View, region: _Bounds) -> Generator[int, None, ScanLockAnswer]:
    answer = ScanLockAnswer([])
    start, end = encoded_bounds(command.start_key, command.end_key, region)
    wanted = command.limit or MAX_TS
    of_ranges = [record.info() for record in _range_locks(view, start, end) if record.start_ts <= command.max_version]
    while len(answer.locks) < wanted:
        rows = list(view.scan("txn-lock", start, end, limit=CHUNK_ROWS))
        for encoded, row in rows:
            lock = decode_lock(row)
            if lock.start_ts <= command.max_version:
                answer.locks.append(lock.info(decode_key(encoded)))
        if len(rows) < CHUNK_ROWS:
            break
        start = rows[-1][0] + b"\x00"
        yield sum(len(encoded) + len(row) for encoded, row in rows)
    if of_ranges:
        answer.locks = _one_for_each_key(answer.locks + of_ranges)
    del answer.locks[wanted:]
    return answer


def _range_locks(view: View, start: bytes, end: bytes | None) -> list[RangeRecord]:
    return [
        record
        for record in range_records_in(view).locks()
        if start <= record.start and (end is None or record.start < end)
    ]


def _one_for_each_key(locks: list[LockInfo]) -> list[LockInfo]:
    """Callers go on behind the last key. Prewritten locks of one key are of one transaction, and end together.

    Of those the range's lock is shown: it tells the caller that there is more than this key.
    """
    locks.sort(key=lambda lock: (lock.key, lock.op == Op.PESSIMISTIC_LOCK, lock.for_update_ts != MAX_TS))
    return [next(alike) for _, alike in groupby(locks, lambda lock: lock.key)]
