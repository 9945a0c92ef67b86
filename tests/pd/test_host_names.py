"""Machines with one host name are told apart; chosen labels and unique names stay."""

from dataclasses import replace
from itertools import count

import pytest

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


class Machines:
    """Stores that report their kernels. All have the host name vm."""

    def __init__(self):
        self.stores, self.running, self._clock = Rig(()).stores, {}, count(NOW_MS)

    def start(self, store_id, host, boot_id, is_default=True):
        now_ms = next(self._clock)
        process = StoreProcess(now_ms + 1, now_ms + 1, has_default_host=is_default, boot_id=boot_id, host_name="vm")
        self.running[store_id] = process_of(process_metadata(process))
        meta = StoreMeta(store_id, f"{host}:{store_id}", version="6.5.0", labels=(("host", "VM"),))
        self.stores.put(PutStore(meta, self.running[store_id]), now_ms)
        return self.names(0)

    def names(self, heartbeats=3):
        for store_id, process in [*self.running.items()] * heartbeats:
            self.stores.report(StoreStats(store_id), next(self._clock), 0, process)
        return " ".join(machine_of(record.meta) for record in self.stores)


@pytest.mark.parametrize("is_pd_new", [False, True])
def test_clones_with_two_addresses_each_keep_their_names_through_a_reboot(is_pd_new):
    machines, layout = Machines(), [(1, "a", 1), (2, "b", 1), (3, "c", 2), (4, "d", 2)]
    assert [machines.start(*each) for each in layout][-1] == machines.names() == "vm vm vm@c vm@c"
    machines.running.clear()
    for record in machines.stores if is_pd_new else ():
        record.meta, record.heard_at_ms = replace(record.meta, process=StoreProcess(1, 1)), None
    for store_id, host, boot_id in reversed(layout):
        assert machines.start(store_id, host, boot_id + 10) == machines.names() == "vm vm vm@c vm@c"


@pytest.mark.parametrize(("boot_id", "names"), [(1, "vm vm"), (2, "vm vm@b")])
def test_an_upgrade_reunites_only_what_is_one_machine(boot_id, names):
    machines = Machines()
    machines.start(1, "a", 0)
    assert machines.start(2, "b", 0) == machines.start(2, "b", boot_id) == machines.names() == "vm vm@b"
    assert machines.start(1, "a", 1) == machines.names() == names


@pytest.mark.parametrize("hosts", ["abc", "aab"])
def test_clones_with_one_name_part_once_they_run_together(hosts):
    machines = Machines()
    for is_default in (False, True):
        for store_id, host in enumerate(hosts, 1):
            machines.start(store_id, host, store_id, is_default)
        assert len({*machines.names().split()}) == (3 if is_default else 1), "a configured label wins"
    assert machines.names(0) == machines.names(1)


def test_labels_that_an_operator_sets_outrank_the_kernel():
    machines = Machines()
    for store_id, boot_id, label in ((1, 1, "x"), (2, 1, "y"), (3, 2, "y")):
        machines.start(store_id, f"h{store_id}", boot_id)
        machines.stores.set_labels(machines.stores.get(store_id), (("host", label),), False)
    assert machines.names() == "x y y"


def test_a_store_at_a_second_address_joins_the_drain_of_its_machine():
    machines = Machines()
    machines.start(1, "a", 1)
    machines.start(2, "b", 2)
    machines.stores.begin_drain("vm@b", True)
    machines.start(2, "b", 3)
    assert machines.start(3, "c", 3) == machines.names() == "vm vm@b vm@b"
    assert machines.stores.up_ids() == [1]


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


def test_a_namesake_may_be_named_after_another_address_of_its_machine():
    hosts = enumerate(("a", "a@x", "b", "c"), 1)
    locations = Locations([StoreMeta(at, f"h{at}:1", labels=(("host", host),)) for at, host in hosts], ("host",), ())
    assert locations.total([2, 3, 4]) > locations.total([1, 2, 3])
