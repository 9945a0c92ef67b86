"""The names that stand for primaries outside a client's rights, in both formats."""

from random import Random

import pytest
from cryptography.exceptions import UnsupportedAlgorithm

from flaredb.model.features import STORE_VERSION, VERSIONS, Features
from flaredb.server.rights import sealing
from flaredb.server.rights.sealing import seal, unseal
from flaredb.txn.answers import LockInfo
from flaredb.txn.commands import SEALED, Op

SECRET = bytes(range(32))
LOCK = LockInfo(b"a/k", b"b/secret", 7, 3000, 1, Op.DELETE)
OPENED = LockInfo(b"b/secret", b"b/secret", 7, 3000, 0, Op.DELETE)
OF_0_9 = bytes.fromhex(
    "612f6b8d9c7ec4237c59541e40d6ac2f88e3997200e7f96975796eafc7594536af15efadedce2e8ceeeba5847d138b62ca6455"
    "00000020ff00666c61726564622d7365616c6564"
)
OF_0_10 = bytes.fromhex(
    "612f6bc4c0221b4bbe29253da29dae6fd74cf5b1af233d92e056a8c928d473f41be21e1702a1df7651c5a6a2d11acbf5e6e1fc"
    "01000020ff00666c61726564622d7365616c6564"
)
OLD, NEW = Features(VERSIONS[0, 5]), Features(STORE_VERSION)


@pytest.mark.parametrize(("features", "name"), [(Features(), OF_0_9), (OLD, OF_0_9), (NEW, OF_0_10)])
def test_a_name_has_the_format_that_all_stores_read(features, name):
    assert seal(LOCK, SECRET, features) == name
    assert unseal(name, 7, SECRET) == OPENED


@pytest.mark.parametrize("features", [OLD, NEW])
@pytest.mark.parametrize("secret", [b"", SECRET])
def test_any_primary_comes_back(features, secret):
    rng = Random(1)
    for size in (*range(70), 8 * 1024):
        key, primary = rng.randbytes(rng.randrange(100)), rng.randbytes(size)
        name = seal(LockInfo(key, primary, 7, 3000, 1, Op.PUT), secret, features)
        assert name.startswith(key[:64])
        assert unseal(name, 7, secret).primary == primary


@pytest.mark.parametrize("name", [OF_0_9, OF_0_10])
def test_a_name_opens_only_unchanged_and_for_its_transaction(name):
    assert unseal(name, 8, SECRET) is None
    assert unseal(name, 7, bytes(32)) is None
    for at in range(len(LOCK.key), len(name)):
        assert unseal(name[:at] + bytes([name[at] ^ 1]) + name[at + 1 :], 7, SECRET) is None
        assert unseal(name[at + 1 :], 7, SECRET) is None
    assert unseal(bytes(16) + b"\x01\0\0\0" + SEALED, 7, SECRET) is None


def test_a_store_whose_openssl_lacks_the_cipher_warns_and_keeps_the_old_format(monkeypatch, caplog):
    def lacking(_key):
        raise UnsupportedAlgorithm("AES-SIV is not supported by this version of OpenSSL")

    monkeypatch.setattr("cryptography.hazmat.primitives.ciphers.aead.AESSIV", lacking)
    monkeypatch.setattr(sealing, "_aes_siv", sealing._aes_siv.__wrapped__)
    assert seal(LOCK, SECRET, NEW) == OF_0_9
    assert unseal(OF_0_10, 7, SECRET) is None
    assert "no AES-SIV" in caplog.text
