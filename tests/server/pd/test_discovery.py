"""What PD tells Prometheus about the stores."""

import aiohttp

from flaredb.model.cluster import StoreState
from flaredb.server.pd.pages.discovery import target_groups
from flaredb.wire.convert import store_to_pb
from tests.pd.helpers import store
from tests.server.pd_rig import running_pd


def on(host, number, **more):
    return store(number, **{"address": f"{host}:{number}", "status_address": f"{host}:{100 + number}", **more})


def targets(*stores):
    return {group["labels"]["machine"]: group["targets"] for group in target_groups(stores)}


def test_a_store_is_a_target_until_it_is_removed_or_replaced():
    kept = on("a", 1, silence_ms=10**9), on("a", 2, state=StoreState.OFFLINE), on("[::2]", 3)
    left = on("a", 4, state=StoreState.TOMBSTONE), on("a", 5, replaced_by=1), on("a", 6, status_address="")
    assert targets(*kept, *left) == {"a": ["a:101", "a:102"], "[::2]": ["[::2]:103"]}


def test_labels_name_the_machine():
    east, west = ((("Host", 'Ü"1'), ("zone", zone)) for zone in ("east", "west"))
    found = targets(on("a", 1, labels=east), on("b", 2, labels=east), on("c", 3, labels=west))
    assert found == {'ü"1 in east': ["a:101", "b:102"], 'ü"1 in west': ["c:103"]}


def test_no_process_is_scraped_under_two_names():
    newer = on("a", 1, labels=(("host", "new"),), start_timestamp_s=9)
    assert targets(newer, on("a", 2, status_address="a:101")) == {"new": ["a:101"]}
    local = [on(host, number, status_address="127.0.0.1:9") for number, host in enumerate("ab", 1)]
    assert targets(*local) == {"a": ["a:9"], "b": ["b:9"]}
    assert targets(local[0]) == {"a": ["127.0.0.1:9"]}


async def test_pd_lists_its_stores_and_counts_a_shared_disk_once(tmp_path):
    async with running_pd(tmp_path) as rig, aiohttp.ClientSession(f"http://{rig.node.address}") as http:
        assert await (await http.get("/metrics/targets")).json() == []
        await rig.bootstrap()
        for number, disk_id in enumerate((7, 7, 0, 0), 11):
            await rig.call("PutStore", store=store_to_pb(on("127.0.0.1", number)))
            await rig.call("StoreHeartbeat", stats={"store_id": number, "capacity": 100, "available": 90})
            rig.node.loop.core.stores.get(number).stats.disk_id = disk_id
        (group,) = await (await http.get("/metrics/targets")).json()
        assert group["targets"] == [f"127.0.0.1:{port}" for port in range(111, 115)]
        assert 'pd_cluster_status{type="storage_capacity"} 300' in await (await http.get("/metrics")).text()
