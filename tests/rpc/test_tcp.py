"""Options of TCP sockets."""

import runpy
import socket
import sys

import pytest

from flaredb.rpc import tcp


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_unsent_bytes_are_limited_on_a_python_that_lacks_the_name_of_the_option(monkeypatch):
    option = tcp._NOTSENT_LOWAT
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    with socket.socket() as sock:
        runpy.run_path(tcp.__file__)["limit_unsent"](sock)
        assert sock.getsockopt(socket.IPPROTO_TCP, option) == tcp.UNSENT_BYTES_MAX
