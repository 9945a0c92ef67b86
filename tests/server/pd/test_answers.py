"""A list that is encoded in slices has the same text as one that is encoded at once."""

import json

import pytest
from aiohttp import test_utils, web

from flaredb.server.pd.pages.answers import SLICE, json_list


async def text_of(items, **options):
    app = web.Application()

    async def page(_request):
        return await json_list("items", items, dict, **options)

    app.router.add_get("/", page)
    async with test_utils.TestClient(test_utils.TestServer(app)) as client:
        return await (await client.get("/")).text()


@pytest.mark.parametrize("count", [0, SLICE, 2 * SLICE + 1])
async def test_an_indented_list(count):
    items = [{"id": n, "labels": [{"key": "zoné"}], "none": [], "score": 0.5} for n in range(count)]
    assert await text_of(items) == json.dumps({"count": count, "items": items}, indent=2) + "\n"


async def test_a_line_for_each_item():
    items = [{"id": n, "peers": [1, 2]} for n in range(SLICE + 1)]
    lines = (await text_of(items, is_indented=False)).splitlines()[3:-2]
    assert [line.strip().rstrip(",") for line in lines] == [*map(json.dumps, items)]
