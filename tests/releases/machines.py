"""Two machines with one host name, whose settings name only the first member of PD."""

import contextlib
import os
import subprocess
import sys

from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from tests.patience import HANG_S

FIRST_PD, SECOND_PD = "127.0.0.1:11920", "127.0.0.1:11922"
"""The data has these ports, and those of the stores, so no other test may use them."""
CLONE = """import socket
from flaredb.rpc import this_process
from flaredb.server import machine
socket.gethostname = lambda: "clone"
this_process.machine_id = machine.machine_id = lambda: {}
"""
"""Each machine has a kernel of its own. Otherwise PD would see that they are one, and give them one label."""


@contextlib.contextmanager
def _running(directory, name, *words, kernel=1):
    site = directory / "run" / f"kernel-{kernel}"
    if not site.exists():
        site.mkdir(parents=True)
        (site / "sitecustomize.py").write_text(CLONE.format(kernel))
    command = [sys.executable, "-m", "flaredb", *words, "--data-dir", directory / name]
    with (
        (directory / f"{name}.log").open("ab") as log,
        subprocess.Popen(command, cwd="/", env=os.environ | {"PYTHONPATH": str(site)}, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.terminate()
            process.wait(HANG_S)


def first_member(directory):
    urls = ("--client-urls", f"http://{FIRST_PD}", "--peer-urls", "http://127.0.0.1:11921")
    directory.mkdir(parents=True, exist_ok=True)
    (config := directory / "pd-1.toml").write_text("[replication]\nmax-replicas = 1\n")
    return _running(directory, "pd-1", "pd", "--name", "pd-1", *urls, "--config", config)


def second_member(directory):
    urls = ("--client-urls", f"http://{SECOND_PD}", "--peer-urls", "http://127.0.0.1:11923")
    return _running(directory, "pd-2", "pd", "--name", "pd-2", *urls, "--join", f"http://{FIRST_PD}")


def machine(directory, number, stores):
    host = f"127.0.0.{number}"
    ports = ("--addr", f"{host}:11930", "--peer-addr", f"{host}:11940", "--status-addr", f"{host}:11950")
    words = "server", "--pd", FIRST_PD, "--processes", str(stores), *ports
    return _running(directory, f"machine-{number}", *words, kernel=number)


def wait_for_stores(address, count):
    """PD's records by address, once it has so many stores."""
    stores = {}

    def has_all():
        with contextlib.suppress(PdUnreachable, PdRefused):
            stores.clear()
            stores.update({each["store"]["address"]: each["store"] for each in Pd(address).get("/stores")["stores"]})
        return len(stores) == count

    assert wait_until(has_all, HANG_S), stores
    return stores
