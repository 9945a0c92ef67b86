"""The list of a client's sockets."""

import socket
import sys

from flaredb.rpc import descriptors


def test_freeing_a_socket_runs_no_python_code_that_could_lose_an_interruption():
    sock, calls, former = descriptors.own(socket.socket()), [], sys.getprofile()
    assert descriptors.is_own(sock)
    sock.close()
    known = len(descriptors._sockets)
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    del sock
    sys.setprofile(former)
    assert calls == []
    assert len(descriptors._sockets) < known
