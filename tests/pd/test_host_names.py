"""Machines with one host name are told apart; chosen labels and unique names stay."""

from dataclasses import replace

from flaredb.model.cluster import StoreMeta, StoreProcess
from flaredb.pd.cluster.messages import PutStore
from flaredb.pd.cluster.stores import machine_of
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
