"""The names that stand for primaries outside a client's rights."""

from random import Random

import pytest

from flaredb.server.rights.sealing import seal, unseal
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import SEALED, Op

SECRET = bytes(range(32))
LOCK = LockInfo(b"a/k", b"b/secret", 7, 3000, 1, Op.DELETE)
OPENED = LockInfo(b"b/secret", b"b/secret", 7, 3000, 0, Op.DELETE)
NAME = bytes.fromhex(
    "612f6bc4c0221b4bbe29253da29dae6fd74cf5b1af233d92e056a8c928d473f41be21e1702a1df7651c5a6a2d11acbf5e6e1fc"
    "01000020ff00666c61726564622d7365616c6564"
)


def test_a_name_has_the_format_that_all_stores_read():
    assert seal(LOCK, SECRET) == NAME
    assert unseal(NAME, 7, SECRET) == OPENED


@pytest.mark.parametrize("secret", [b"", SECRET])
def test_any_primary_comes_back(secret):
    rng = Random(1)
    for size in (*range(70), 8 * 1024):
        key, primary = rng.randbytes(rng.randrange(100)), rng.randbytes(size)
        name = seal(LockInfo(key, primary, 7, 3000, 1, Op.PUT), secret)
        assert name.startswith(key[:64])
        assert unseal(name, 7, secret).primary == primary


def test_a_name_opens_only_unchanged_and_for_its_transaction():
    assert unseal(NAME, 8, SECRET) is None
    assert unseal(NAME, 7, bytes(32)) is None
    for at in range(len(LOCK.key), len(NAME)):
        assert unseal(NAME[:at] + bytes([NAME[at] ^ 1]) + NAME[at + 1 :], 7, SECRET) is None
        assert unseal(NAME[at + 1 :], 7, SECRET) is None
    assert unseal(bytes(16) + b"\x01\0\0\0" + SEALED, 7, SECRET) is None
