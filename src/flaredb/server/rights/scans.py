"""Scans that begin in a client's keys and go on beyond them (docs/design/deploy.md#rights).

Such a scan runs to the end of those keys. Its rows are sent if they are all that the whole scan would have returned
from the region. Otherwise it is refused: a short page tells clients that the region has no more.
"""

from __future__ import annotations

from flaredb.model.commands import Scan
from flaredb.model.errors import Denied
from flaredb.model.grants import Access
from flaredb.model.keys import encode_memcomparable
from flaredb.model.region import Region
from flaredb.txn.commands import KvScan


def clip(scan: Scan | KvScan, access: Access, region: Region | None, user_agent: str) -> Denied | None:
    """Narrow the scan to the readable keys at which it begins. Returns the error for an answer below its limit, if any.

    ``region``: the one that was asked, if it is known. Errors: Denied if the scan begins elsewhere.
    """
    start, end = _bounds(scan)
    if access.readable.covers(start, end):
        return None
    denied = access.denied("read all keys of", start, end)
    parts = access.readable.parts_of(start, end)
    if not parts or (parts[-1][1] != end if scan.reverse else parts[0][0] != start):
        raise denied
    low, high = parts[-1] if scan.reverse else parts[0]
    stops = stops_at_grant(scan, access, user_agent)
    cut = low if scan.reverse else high
    if isinstance(scan, Scan):
        scan.start, scan.end = low, high
    else:
        scan.start_key, scan.end_key, cut = low, high, encode_memcomparable(cut)
    if region is not None and (cut <= region.start_key if scan.reverse else b"" < region.end_key <= cut):
        return None
    return None if stops else denied


def stops_at_grant(scan: Scan | KvScan, access: Access, user_agent: str) -> bool:
    """True if the scan is taken to mean only the readable keys."""
    return _cannot_name_its_end(scan, user_agent) and len(access.readable.parts_of(*_bounds(scan))) == 1


def _bounds(scan: Scan | KvScan) -> tuple[bytes, bytes]:
    return (scan.start, scan.end) if isinstance(scan, Scan) else (scan.start_key, scan.end_key)


def _cannot_name_its_end(scan: Scan | KvScan, user_agent: str) -> bool:
    """The Java client never sends the end of a scan, and client-go 2.0 has none for reverse scans of transactions."""
    return "grpc-java" in user_agent or ("grpc-go" in user_agent and isinstance(scan, KvScan) and scan.reverse)
