"""Ports for servers that derive further ports from the one that they are given."""

from flaredb.local.ports import PortPicker, claim, is_free
from flaredb.server.settings.settings import PD_PEER_PORT_OFFSET


def port_with(*offsets):
    """A free port. Those at ``offsets`` above it are free too, and no other test is given them."""
    picker = PortPicker()
    while True:
        port = picker.pick()
        if all(is_free(port + offset) and claim(port + offset) for offset in offsets):
            return port


def pd_port():
    """A client port for a PD without peer-urls."""
    return port_with(PD_PEER_PORT_OFFSET)
