"""A grown cluster outlives all of its first machines, with their stores and members of PD."""

import os
import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count

import pytest

import flaredb
from flaredb.client.directory.layout import read_marker
from flaredb.client.directory.use import Directory
from flaredb.local.growing import add_node, grow
from flaredb.local.waiting import pause, wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.server.settings.toml_file import dump_toml, merge, read_toml
from flaredb.status.pd_http import Pd, PdRefused
from tests.cli.rig import run
from tests.local.directories import running, servers_of
from tests.patience import HANG_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs many loopback addresses")

STORE = {
    "ready-file": "ready.json",
    "server": {"idle-poll": "0s"},
    "raftstore": {"raft-base-tick-interval": "250ms", "pd-store-heartbeat-tick-interval": "2s"},
}


def write_until(db, stopped):
    """Put new keys all over the key space, and return those that were acknowledged."""
    written = []
    for number in count():
        if stopped.wait(0.1):
            break
        key = b"%d/%06d" % (number % 4, number)
        with suppress(flaredb.errors.UndeterminedError):
            db.put(key, key)
            written.append(key)
    return written


def succeeds(directory, *words):
    """Repeat a command until it exits with 0, and return its output."""
    tries = []

    def attempt():
        tries.append(run(*words, "--db", str(directory)))
        return tries[-1].code == 0 or pause(1)

    assert wait_until(attempt, HANG_S), tries[-1]
    return tries[-1].out


def is_split_at(directory, key):
    bound = encode_memcomparable(key.encode())
    with suppress(PdRefused):
        region = Pd(Directory(str(directory)).url).region_of(bound)
        if region.start_key == bound:
            return True
        run("ctl", "region", "split", str(region.id), "--keys", key, "--wait", "--db", str(directory))
    return pause(0.2)


def is_removed(directory, member):
    run("ctl", "member", "delete", "name", member, "--yes", "--db", str(directory))
    return f'"{member}"' not in succeeds(directory, "ctl", "health", "-o", "json")


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.timed  # its 35 processes need the machine for themselves
def test_three_machines_of_three_stores_are_replaced_beside_a_writer(tmp_path):
    hosts = [f"127.{192 + os.getpid() % 60}.{os.getpid() // 60 % 250}.{number}" for number in range(1, 7)]
    places = [tmp_path.resolve() / f"m{number}" for number in range(6)]
    flaredb.open(places[0], timeout=HANG_S).close()
    grow(str(places[0]), hosts[:3], 3)
    nodes, stopped = {}, threading.Event()

    def start(number, stores=3):
        config = places[number] / "store.toml"
        config.write_text(dump_toml(merge(read_toml(config), STORE)))
        nodes[number] = stack.enter_context(running("-m", "flaredb", "node", places[number], "--processes", stores))
        assert wait_until(lambda: len([*places[number].glob("ready-*.json")]) == stores or pause(0.2), HANG_S)

    def switch_off(number):
        nodes[number].kill()
        assert wait_until(lambda: not servers_of(places[number]) or pause(0.2), HANG_S)

    def has(stores, members):
        found = succeeds(keeper, "status", "-o", "table")
        return (f"Healthy: {stores} stores" in found and f"of its {members} members" in found) or pause(1)

    with ExitStack() as stack:
        keeper = places[0]
        for number in range(3):
            if number:
                shutil.move(keeper / f"node-{number + 1}", places[number])
            start(number)
        assert wait_until(lambda: has(9, 3), HANG_S)
        succeeds(keeper, "ctl", "store", "limit", "all", "200")
        db = stack.enter_context(flaredb.open(keeper, timeout=HANG_S))
        writer = stack.enter_context(ThreadPoolExecutor(1)).submit(write_until, db, stopped)
        stack.callback(stopped.set)

        for old, member in enumerate(("pd", "pd-2", "pd-3")):
            shutil.move(keeper / add_node(str(keeper), hosts[old + 3], {}, 3, has_pd=True), places[old + 3])
            start(old + 3)
            assert wait_until(lambda: has(12, 4), HANG_S)
            succeeds(keeper, "ctl", "machine", "drain", hosts[old], "--no-wait")
            assert wait_until(partial(is_split_at, keeper, f"{old + 1}/"), HANG_S)
            assert ("ca.key" in succeeds(keeper, "ctl", "machine", "drain", hosts[old])) == (old == 0)
            if old == 0:
                keeper = places[3]
                shutil.copy(places[0] / "certs/ca.key", keeper / "certs")
            assert wait_until(partial(is_removed, keeper, member), HANG_S)
            switch_off(old)
            assert wait_until(lambda: has(9, 3), HANG_S)

        members = {f"{host}:2379" for host in hosts[3:]}
        assert wait_until(lambda: set(read_marker(keeper).cluster) == members or pause(0.2), HANG_S)
        switch_off(3)
        stopped.set()
        written = writer.result()
        with flaredb.open(keeper, timeout=HANG_S) as fresh:
            assert written
            assert fresh.get_dict(written) == {key: key for key in written}
        start(3, stores=4)  # its file names only members that are gone
        assert wait_until(lambda: has(10, 3), HANG_S)
    assert wait_until(lambda: not any(map(servers_of, places)) or pause(0.2), HANG_S)
