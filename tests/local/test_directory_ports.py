"""The servers of a directory get new ports at every start, so one of them may get the former port of another."""

import re
import sys

import pytest

from flaredb.local.waiting import wait_until
from tests.local.directories import hook_servers, kill_servers, opened
from tests.patience import HANG_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc"),
]

PORT_HOOK = """
import sys

def choose_port(frame, event, _):
    if event == "call" and frame.f_code.co_qualname == "load_pd_settings" and {taker!r} == "PD":
        frame.f_locals["flags"]["client-urls"] = "https://{address}"
    if event == "call" and frame.f_code.co_qualname == "load_fitted_settings" and {taker!r} == "store":
        frame.f_locals["flags"]["server"]["addr"] = "{address}"

sys.setprofile(choose_port)
"""


def address_of(server, shop):
    return re.findall(rf'"{server} is serving".*? \[address=(.*?)\]', (shop / "servers.log").read_text())[-1]


@pytest.mark.parametrize(("former", "taker"), [("store", "PD"), ("PD", "store")])
def test_calls_go_on_if_one_has_the_former_address_of_the_other(shop, tmp_path, monkeypatch, former, taker):
    with opened(shop) as db:
        assert db.increment(b"n") == 1
        address = address_of(former, shop)
        hook_servers(tmp_path, monkeypatch, PORT_HOOK.format(taker=taker, address=address))
        kill_servers(shop)
        opened(shop).close()
        assert wait_until(lambda: address_of(taker, shop) == address, HANG_S)
        assert db.increment(b"n") == 2
