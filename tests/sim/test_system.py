"""The simulated operating system: work takes time, TCP behaves as Linux's does, and nothing stays patched."""

import asyncio
import socket
import subprocess
import sys
import threading
import time

import pytest

from flaredb.client.runtime import poll_loop
from flaredb.model.limits import MIB
from flaredb.server.store import loop as store_loop
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions
from flaredb.sim.system.network import LinkSpeed, Network, Weather
from flaredb.sim.system.process import Costs, Process
from flaredb.sim.system.tcp import USER_TIMEOUT, WINDOW_BYTES, Socket
from flaredb.sim.system.threads import Pool
from flaredb.sim.world import MS, SECOND, World
from tests.patience import HANG_S


class Pair:
    """Two processes, a millisecond apart, with a connection."""

    def __init__(self):
        self.world = World(1)
        self.network = Network(self.world, Weather(MS, MS))
        self.a, self.b = Process(self.network, "a"), Process(self.network, "b")
        self.a.boot()
        self.b.boot()
        listener = Socket(loop=self.b.loop)
        listener.bind(("b", 1))
        listener.listen(1)
        self.sender = self.connect(1)
        self.receiver, _ = listener.accept()

    def connect(self, port):
        sock = Socket(loop=self.a.loop)
        with self.a.loop.entered():
            sock.connect_ex(("b", port))
        self.wait(10 * MS)
        return sock

    def send(self, data):
        with self.a.loop.entered():
            return self.sender.send(data)

    def wait(self, duration_us):
        self.world.run_until(self.world.now_us + duration_us)

    def time_to_read(self):
        began_us = self.world.now_us
        self.world.run_until(began_us + 60 * SECOND, self.receiver.is_readable)
        return self.world.now_us - began_us


def test_work_takes_time_so_callbacks_queue():
    world, times = World(1), []
    process = Process(Network(world, Weather()), "a", Costs(callback=2 * MS))
    process.boot()
    for _ in range(3):
        process.loop.call_soon(lambda: times.append(process.loop.time()))
    world.at(MS, lambda: process.loop.call_soon(lambda: times.append(process.loop.time())))
    world.run_until(SECOND)
    assert times == [0.002, 0.004, 0.006, 0.008]


def test_a_thread_waits_without_holding_up_the_loop():
    pair, times = Pair(), {}
    loop = pair.a.loop

    async def main():
        began_s = loop.time()
        job = Pool().submit(lambda: loop.block(loop.now_us + SECOND))
        await asyncio.sleep(0.1)
        times["slept"] = round(loop.time() - began_s, 2)
        await job
        times["done"] = round(loop.time() - began_s, 2)

    loop.create_task(main())
    pair.wait(2 * SECOND)
    assert times == {"slept": 0.1, "done": 1.0}


def test_a_paused_process_runs_nothing_while_its_kernel_receives():
    pair, read = Pair(), []
    pair.receiver.watch("reader", lambda: read.append(pair.receiver.recv(10)))
    pair.b.pause(SECOND)
    pair.send(b"x")
    pair.wait(SECOND - MS)
    assert (read, pair.sender.unacknowledged_bytes) == ([], 0)
    pair.wait(2 * MS)
    assert read == [b"x"]


def test_a_receiver_that_does_not_read_stalls_the_sender():
    pair = Pair()
    assert pair.send(bytes(3 * WINDOW_BYTES)) == 2 * WINDOW_BYTES
    pair.wait(SECOND)
    assert not pair.sender.is_writable()
    assert len(pair.receiver.recv(3 * WINDOW_BYTES)) == WINDOW_BYTES
    pair.wait(SECOND)
    assert pair.sender.is_writable()


def test_a_link_has_its_rate():
    pair = Pair()
    pair.network.speeds["a", "b"] = LinkSpeed(MIB)
    pair.send(bytes(2 * MIB))
    pair.wait(SECOND)
    assert len(pair.receiver.recv(2 * MIB)) == pytest.approx(MIB, rel=0.02)


def test_what_a_cut_link_loses_arrives_after_a_growing_pause():
    pair = Pair()
    pair.network.cut("a", "b")
    pair.send(b"x")
    pair.wait(2 * SECOND)
    pair.network.heal("a", "b")
    assert pair.time_to_read() == pytest.approx(SECOND, rel=0.05)
    assert pair.receiver.recv(10) == b"x"


def test_a_user_timeout_breaks_a_connection_that_delivers_nothing():
    pair = Pair()
    pair.sender.setsockopt(socket.IPPROTO_TCP, USER_TIMEOUT, 1_000)
    pair.network.cut("a", "b")
    pair.send(b"x")
    pair.wait(SECOND + 10 * MS)
    with pytest.raises(TimeoutError):
        pair.sender.recv(1)


def test_a_killed_process_closes_its_connections_and_refuses_new_ones():
    pair = Pair()
    pair.b.kill()
    with pytest.raises(ConnectionRefusedError):
        pair.connect(1).raise_error()
    assert pair.sender.recv(1) == b""


def test_a_machine_without_power_is_silent_until_it_is_back():
    pair = Pair()
    pair.b.kill(is_power_cut=True)
    pair.send(b"x")
    pair.wait(SECOND)
    assert not pair.sender.is_readable()
    pair.b.boot()
    pair.wait(SECOND)
    with pytest.raises(ConnectionResetError):
        pair.sender.recv(1)


@pytest.mark.thorough
def test_modules_are_patched_only_while_a_world_runs_and_its_files_end_with_it():
    seen = []
    with World(1) as world:
        cluster = SimCluster(world, SimOptions(1))
        cluster.start()
        world.at(MS, lambda: seen.append(store_loop.time))
        world.run_until(60 * SECOND, cluster.is_formed)
        assert cluster.is_formed()
        assert store_loop.time is time is not seen[0]
        assert any(cluster.directory.iterdir())
    assert not cluster.directory.exists()


IMPORT = """
import asyncio, os, random, socket, threading, time
from flaredb.server.store import node
modules = asyncio, os, random, socket, threading, time, node
before = [dict(vars(module)) for module in modules]
import flaredb.sim.run
assert all(vars(module)[name] is value for module, names in zip(modules, before) for name, value in names.items())
"""


@pytest.mark.process
def test_importing_the_simulator_patches_nothing():
    subprocess.run([sys.executable, "-c", IMPORT], check=True, timeout=HANG_S)


def test_real_clients_beside_a_run_keep_the_real_system():
    world, seen = World(1), []
    SimCluster(world, SimOptions(1))
    waker = poll_loop._Waker()
    reader = waker.reader
    thread = threading.Thread(target=lambda: seen.append(store_loop.time.monotonic()))
    before = time.monotonic()
    with world.patched:
        del waker  # as when the collector finds an earlier client
        thread.start()
        thread.join(HANG_S)
    assert reader.fileno() == -1
    assert before <= seen[0] <= time.monotonic()
