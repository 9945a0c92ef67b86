"""Raw rows in three regions: one whose byte sample has every row, one with a thinned one, one with keys of one CRC."""

import zlib

from flaredb.local.probe import asked_again, status_json
from flaredb.status.pd_http import Pd
from tests.patience import HANG_S

SPLIT_KEYS = ["b", "c"]


def with_crc(data):
    """All such keys have the same CRC-32."""
    return data + zlib.crc32(data).to_bytes(4, "little")


PARTS = (
    {b"a%04d" % number: bytes(number) for number in range(100)},
    {b"b%04d" % number: bytes(1_000) for number in range(3_000)},
    {with_crc(b"c%04d" % number): bytes(1_000) for number in range(3_000)},
)


def size_of(rows):
    return sum(len(key) + len(value) for key, value in rows.items())


def sizes_in(pd_address):
    """The bytes of each region in key order, as the only store counts them."""
    pd = Pd(pd_address)
    address = pd.get("/stores")["stores"][0]["store"]["status_address"]
    regions = sorted(pd.get("/regions")["regions"], key=lambda region: region["start_key"])
    pages = [f"/region/{region['id']}" for region in regions]
    return [asked_again(lambda page=page: status_json(address, page), HANG_S)["approximate_size"] for page in pages]
