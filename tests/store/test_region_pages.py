"""An empty store lists the regions in pages, between which they can change."""

from types import SimpleNamespace

from flaredb.store.pd_link.registration import first_regions
from tests.client.driving import region, route


async def test_a_region_that_is_merged_between_two_pages_is_left_out():
    first, source, merged = region(1, b"", b"c"), region(2, b"c", b"m"), region(3, b"c", b"", version=3)

    async def scan_regions(start_key, _end_key, _limit):
        return [route(each) for each in {b"": [first, source], b"m": [merged]}[start_key]]

    assert await first_regions(SimpleNamespace(scan_regions=scan_regions), None, 1, 2) == (first, merged)
