"""Gets that go through a transaction's cache, and requests that fill it ahead of a read (docs/design/txn.md).

What is fetched ahead is no read of the transaction, so a wrong forecast costs time, but causes no conflict.
"""

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.reads import cursors, gets
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.read_cache import ReadCache
from flaredb.client.core.txn.state.read_view import Changes, ReadView
from flaredb.client.core.txn.state.transaction import TxnState


def get(core: TxnCore, cache: ReadCache | None, view: ReadView, key: bytes, deadline_ms: int) -> Plan[bytes | None]:
    """Like gets.get."""
    if cache is not None and (cache.wanted is not None or cache.get(key) is not None):
        return (yield from get_many(core, cache, view, [key], deadline_ms)).get(key)
    value = yield from gets.get(core, view, key, deadline_ms)
    if cache is not None:
        cache.add(key, value, view.expiries.get(key, 0))
    return value


def get_many(
    core: TxnCore, cache: ReadCache | None, view: ReadView, keys: list[bytes], deadline: Deadline | int
) -> Plan[Changes]:
    """Like gets.get_many. A key without a value may have None."""
    if cache is None:
        return dict((yield from gets.get_many(core, view, keys, deadline)))
    found: Changes = {}
    missing, expiries = [], view.expiries
    for key in keys:
        if (cached := cache.get(key)) is None:
            missing.append(key)
        else:
            found[key], expires_ms = cached
            if expires_ms:
                expiries[key] = expires_ms
    wanted, cache.wanted = cache.wanted, None
    if missing:
        ahead = []
        if wanted is not None and wanted not in missing and _can_join(core, cache, view, wanted, min(missing)):
            ahead, view = [wanted], ReadView(view.ts, view.seen, expiries, optional_key=wanted)
        fetched = yield from gets.get_many(core, view, missing + ahead, deadline)
        for key in missing:
            value = found[key] = fetched.get(key)
            cache.add(key, value, expiries.get(key, 0))
        for key in fetched.keys() & ahead:
            cache.add(key, fetched[key], expiries.get(key, 0))
    return found


def prefetch_some(
    core: TxnCore, cache: ReadCache | None, view: ReadView, keys: list[bytes], enough_bytes: int, deadline: Deadline
) -> Plan[set[bytes]]:
    """Fetch pages of values into the cache until they have ``enough_bytes``. Result: the keys that are left."""
    missing = [key for key in keys if cache is None or cache.get(key) is None]
    fetched = yield from gets.get_many(core, view, missing, deadline, enough_bytes)
    size_bytes = sum(map(len, fetched.values()))
    known = list(fetched) if size_bytes >= enough_bytes else missing
    if cache is not None:
        if size_bytes >= enough_bytes:
            cache.clear()  # or it could overflow half way
        for key in known:
            cache.add(key, fetched.get(key), view.expiries.get(key, 0))
    return set(missing).difference(known)


def prefetch_scan(
    core: TxnCore, txn: TxnState, view: ReadView, key: bytes, scan: ScanSpec, deadline: Deadline
) -> Plan[None]:
    """Fetch a key together with the first page of a scan, if one request can have both."""
    if txn.cache is not None and _can_join(core, txn.cache, view, key, scan.high if scan.reverse else scan.low):
        cursor = cursors.open_cursor(scan, view, txn.own_rows(), txn.buffer.deleted, txn.cache)
        cursor.snapshot.extra_key = key
        yield from cursors.next_page(core, cursor, deadline)


def _can_join(core: TxnCore, cache: ReadCache, view: ReadView, key: bytes, other: bytes) -> bool:
    """True if a read of ``key`` would need a request, and that goes to the region of ``other``."""
    if cache.get(key) is not None or gets.leased(core, key, view.ts) is not None:
        return False
    route = core.cache.find(key, core.now_ms())
    return route is not None and route.region.contains(other)
