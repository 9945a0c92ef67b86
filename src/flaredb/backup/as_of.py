"""Takes the rows of transactions in a backup back to an earlier moment.

A backup has all versions that readers could still ask for when it was made. So it also holds every earlier
state back to the GC safe point of that time. Newer versions are left out, and the newest one that remains of a key
takes its place in ``txn-latest`` (txn/rows.py).

Locks of transactions that had begun are kept; a restore replaces them by their outcome beforehand (selection.py).
See docs/design/mvcc.md#gc.
"""

import time
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter

from flaredb.model.commands import TXN_HISTORY, TXN_LATEST, TXN_LOCK
from flaredb.model.timestamps import LOGICAL_BITS, NO_OFFSET, Offset
from flaredb.txn.rows import (
    ABSENT,
    HEAD_BYTES,
    LOCK,
    SUFFIX_BYTES,
    decode_lock,
    decode_version,
    encode_version,
    expiry_key,
    expiry_of,
    is_expiry_key,
    parse_history_key,
    version_key,
    versions_end,
)
from flaredb.wire.snapshots import Rows

Row = tuple[bytes, bytes]


def shown_time(timestamp: int, offset: Offset = NO_OFFSET) -> str:
    """The moment of a timestamp, in UTC and in seconds."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(offset.unix_ms(timestamp >> LOGICAL_BITS) / 1000))


def rows_as_of(
    timestamp: int, locks: Iterable[Row], latest: Iterable[Row], history: Iterable[Row]
) -> Iterator[tuple[int, Row]]:
    """The rows that a region needs so that all readers see the state at ``timestamp``, each with its column family.

    Pre: each family is in key order. Post: so is what this returns. Holds the rows of one key at a time.
    """
    labelled = (
        ((key, TXN_LOCK, (key, value)) for key, value in locks),
        ((key, TXN_LATEST, (key, value)) for key, value in latest),
        ((key[:-SUFFIX_BYTES], TXN_HISTORY, (key, value)) for key, value in history),
    )
    for encoded, rows in groupby(merge(*labelled, key=itemgetter(0, 1)), key=itemgetter(0)):
        found: dict[int, Rows] = {TXN_LOCK: [], TXN_LATEST: [], TXN_HISTORY: []}
        for _, cf, row in rows:
            found[cf].append(row)
        yield from _key_as_of(timestamp, encoded, found)


def _key_as_of(timestamp: int, encoded: bytes, found: dict[int, Rows]) -> Iterator[tuple[int, Row]]:
    in_history = [row for row in found[TXN_HISTORY] if row[0] < versions_end(encoded)]
    records = [(decode_version(value), value) for _, value in found[TXN_LATEST] + in_history]
    kept = [(version, value) for version, value in records if 0 < version.commit_ts <= timestamp]
    kept.sort(key=lambda record: -record[0].commit_ts)
    locks = [row for row in found[TXN_LOCK] if decode_lock(row[1]).start_ts <= timestamp]
    for row in locks:
        yield TXN_LOCK, row
    expires_ms = 0
    if kept:
        newest_ts = kept[0][0].commit_ts
        visible = next((record for record in kept if record[0].kind != LOCK), None)
        version, value = visible or (ABSENT, b"")
        latest = encode_version(version.kind, version.commit_ts, version.start_ts, newest_ts, value[HEAD_BYTES:])
        expires_ms = expiry_of(latest)
        yield TXN_LATEST, (encoded, latest)
        for record in kept:
            if record is not visible:
                yield TXN_HISTORY, (version_key(encoded, record[0].commit_ts), record[1])
    long_values = {version.start_ts for version, _ in kept} | {decode_lock(value).start_ts for _, value in locks}
    for row in found[TXN_HISTORY][len(in_history) :]:
        _, is_value, start_ts = parse_history_key(row[0])
        if not is_expiry_key(row[0]) and (start_ts in long_values or (start_ts <= timestamp and not is_value)):
            yield TXN_HISTORY, row
    if expires_ms:
        yield TXN_HISTORY, (expiry_key(encoded, expires_ms), b"")
