"""host:port: what is read, what is refused and with what advice, and that brackets come back."""

import pytest

from flaredb.model.address import Address

READ = [
    ("127.0.0.1:20160", Address("127.0.0.1", 20160)),
    ("host_name-1.example:1", Address("host_name-1.example", 1)),
    ("[::1]:2379", Address("::1", 2379)),
    ("[fe80::1%eth0]:2379", Address("fe80::1%eth0", 2379)),
    ("[::]:0", Address("::", 0)),
    (":2379", Address("", 2379)),
]


@pytest.mark.parametrize(("text", "address"), READ)
def test_what_is_read_is_written_the_same_way(text: str, address: Address) -> None:
    assert Address.parse(text) == address
    assert str(address) == text


REFUSED = [
    ("::1", "stands in brackets"),
    ("::1:2379", "stands in brackets"),
    ("fe80::1%eth0:2379", "stands in brackets"),
    ("[::g]:2379", "not an IPv6 address"),
    ("[host]:2379", "not an IPv6 address"),
    ("[::1]", "write host:port"),
    ("host", "write host:port"),
    ("host:", "write host:port"),
    ("host:port", "write host:port"),
    ("host:65536", "write host:port"),
    ("host:²", "write host:port"),
    ("host:" + "1" * 5_000, "write host:port"),
    ("http://host:1", "write host:port"),
    ("user@host:1", "write host:port"),
    ("two words:1", "write host:port"),
    ("\x1b[31mred:1", "write host:port"),
    ("unix:///run/flaredb.sock", "Unix sockets are not supported"),
    ("unix:/run/flaredb.sock:1", "Unix sockets are not supported"),
]


@pytest.mark.parametrize(("text", "words"), REFUSED)
def test_what_is_refused_says_how_an_address_is_written(text: str, words: str) -> None:
    with pytest.raises(ValueError, match="write") as refused:
        Address.parse(text)
    assert words in str(refused.value)
    assert Address.given(text) == ("", 0)


def test_a_missing_port_is_the_default_one_if_there_is_one() -> None:
    assert str(Address.parse("[::1]", 2379)) == "[::1]:2379"
    assert str(Address.parse("host", 2379)) == "host:2379"


def test_wildcards() -> None:
    assert all(Address(host, 1).is_wildcard for host in ("", "0.0.0.0", "::", "0:0:0:0:0:0:0:0"))
    assert not any(Address(host, 1).is_wildcard for host in ("::1", "10.0.0.0", "localhost"))
