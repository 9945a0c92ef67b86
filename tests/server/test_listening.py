"""Binding ports: every kind of host, and what is said of those that cannot be bound."""

import socket
from functools import partial

import pytest

from flaredb.cli.guard import guarded
from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.server.listening import ANY_CONNECTIONS, Listener, bind


@pytest.mark.parametrize(
    ("host", "dialled"),
    [("127.0.0.1", ["127.0.0.1"]), ("::1", ["::1"]), ("localhost", ["localhost"]), ("::", ["::1", "127.0.0.1"])],
)
def test_a_bound_host_can_be_dialled(host: str, dialled: list[str]) -> None:
    with bind(Address(host, 0)) as bound:
        bound.listen()
        for name in dialled:
            socket.create_connection((name, bound.getsockname()[1]), timeout=30).close()


async def test_a_refusal_names_the_address_and_the_setting() -> None:
    """Supervisors start a process again after status 1, not after 2: the address may be free or there later."""
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as other:
        port = other.getsockname()[1]
        with pytest.raises(ConfigError, match=rf"another process has \[::1\]:{port}; stop it, or set addr") as taken:
            Listener(Address("::1", port), ANY_CONNECTIONS, "addr")
    with pytest.raises(ConfigError, match=r"cannot listen on \[2001:db8::1\]:1: .*; change addr") as absent:
        Listener(Address("2001:db8::1", 1), ANY_CONNECTIONS, "addr")
    assert [guarded(partial(_raise, caught.value)) for caught in (taken, absent)] == [1, 1]


def _raise(error: Exception) -> None:
    raise error
