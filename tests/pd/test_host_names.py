"""Machines with one host name are told apart; chosen labels and unique names stay."""

from dataclasses import replace

from flaredb.model.cluster import StoreMeta, StoreProcess, StoreStats
from flaredb.pd.cluster.messages import PutStore
from flaredb.pd.cluster.stores import machine_of
from flaredb.pd.schedule.labels import Locations
from flaredb.wire.process_metadata import process_metadata, process_of
from tests.pd.rig import NOW_MS, Rig


def register(rig, host, *store_ids, is_default=True):
    """Register stores with the label host=vm at an address, and return the machine of every store."""
    for store_id in store_ids:
        meta = StoreMeta(store_id, f"{host}:{store_id}", version="6.5.0", labels=(("host", "VM"),))
        process = replace(StoreProcess(1, store_id), has_default_host=is_default)
        rig.stores.put(PutStore(meta, process_of(process_metadata(process))), NOW_MS)
    return [machine_of(record.meta) for record in rig.stores]


def test_clones_get_names_that_survive_restarts():
    rig = Rig(())
    register(rig, "a", 1, 2)
    names = register(rig, "b", 3, 4)
    assert names == ["vm", "vm", "vm@b", "vm@b"]
    assert register(rig, "a", 1) == register(rig, "b", 3) == names


def test_an_upgrade_renames_all_stores_of_a_clone_at_once():
    rig = Rig(())
    register(rig, "a", 1, 2, is_default=False)
    assert register(rig, "b", 3, 4, is_default=False) == ["vm"] * 4, "chosen labels, or those of 0.7"
    assert register(rig, "a", 1) == register(rig, "b", 3) == ["vm@a", "vm@a", "vm", "vm"]


def test_a_machine_with_a_new_address_is_not_its_own_clone():
    rig = Rig(())
    register(rig, "a", 1, 2)
    assert register(rig, "b", 1) == register(rig, "b", 2) == ["vm", "vm"]


def test_clones_that_registered_with_an_older_pd_are_renamed_at_their_first_heartbeat():
    rig = Rig(())
    for store_id, host in enumerate("aabbcc", 1):
        register(rig, host, store_id, is_default=False)
    for store_id in range(1, 7):
        rig.stores.report(StoreStats(store_id), NOW_MS, 0, StoreProcess(1, store_id, has_default_host=True))
    assert [machine_of(record.meta) for record in rig.stores] == ["vm@a", "vm@a", "vm@b", "vm@b", "vm", "vm"]


def locations_of(*hosts):
    stores = [
        StoreMeta(at, f"{host.rpartition('@')[2]}:1", labels=(("host", host),)) for at, host in enumerate(hosts, 1)
    ]
    return Locations(stores, ("zone", "host"), ())


def test_namesakes_may_be_one_machine_so_other_host_names_are_preferred_if_they_suffice():
    three_names = locations_of("a", "a@x", "b", "c", "a")
    assert three_names.is_ideal([2, 3, 4])
    assert three_names.total([2, 3, 4]) > three_names.total([1, 2, 3]) > three_names.total([1, 5, 3])
    assert locations_of("a", "a@x", "a@y", "b").is_ideal([1, 2, 3])
