"""Region bounds for transactional clients, which encode keys (memcomparable) and must be able to decode every bound.

Regions also split between raw keys, where there may be no encoded key. So each bound is rounded up to the next encoded
key, which moves no encoded key to another region. A region that holds no encoded key is left out.
See docs/design/clients.md#region-bounds.
"""

from dataclasses import replace
from typing import Any

from flaredb.model.ids import RegionId
from flaredb.model.keys import decode_memcomparable, encode_memcomparable, plain_key_from
from flaredb.model.region import Region

BOUNDS_KEY = "flaredb-bounds"
"""Metadata of a lookup: the form in which the caller wants region bounds."""

PLAIN = "plain"
ENCODED = "encoded"

ROUNDED_IDS = 10**18
"""PD adds this to the id of a region whose bounds it has rounded. Clients repeat the id in each request to a store."""

USE_KEYSPACE_URLS = (
    "connect raw clients to PD's raw-client-urls and transactional ones to its txn-client-urls (docs/compatibility.md)"
)


def real_id(region_id: int) -> RegionId:
    """The id of the region that a client knows by this one."""
    return RegionId(region_id - ROUNDED_IDS if region_id >= ROUNDED_IDS else region_id)


def is_encoded(key: bytes) -> bool:
    """True if a transactional client may have sent this key. A raw key may look the same."""
    if len(key) % 9 or not key:
        return False
    try:
        decode_memcomparable(key)
    except ValueError:
        return False
    return True


_EMPTY = encode_memcomparable(b"")
"""No transaction has this key. Clients take it for "no bound"."""


def _encoded_bounds(start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """The first encoded keys from these bounds on. They are the same if no transaction can have a key between them."""
    start = encode_memcomparable(plain_key_from(start)) if start else _EMPTY
    if end:
        end = encode_memcomparable(plain_key_from(end))
    return start if start != _EMPTY or end == _EMPTY else b"", end


def encoded_region(region: Region) -> Region | None:
    """The region with bounds that can be decoded; None if no transaction can have a key in it."""
    start, end = _encoded_bounds(region.start_key, region.end_key)
    if end and start == end:
        return None
    return (
        region if (start, end) == (region.start_key, region.end_key) else replace(region, start_key=start, end_key=end)
    )


def encode_error(error: Any) -> None:
    """Encode the bounds in an errorpb.Error. Regions in which no transaction can have a key are removed from it."""
    if error.HasField("key_not_in_region"):
        found = error.key_not_in_region
        found.start_key, found.end_key = _encoded_bounds(found.start_key, found.end_key)
    if error.HasField("epoch_not_match"):
        regions = error.epoch_not_match.current_regions
        for at in reversed(range(len(regions))):
            start, end = _encoded_bounds(regions[at].start_key, regions[at].end_key)
            if end and start == end:
                del regions[at]
            else:
                regions[at].start_key, regions[at].end_key = start, end
