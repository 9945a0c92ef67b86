"""The key that signs timestamps reaches stores, and no client (docs/design/pd.md#signatures)."""

import signal

import pytest

from .rig import running

pytestmark = pytest.mark.process


def test_no_member_gives_the_key_to_a_client(tmp_path):
    with running(tmp_path, pds=3) as rig:
        for member in rig.cluster.pds:
            assert rig.at_pd("operator", "GetMinTS", member.ports.address).signing_key
            assert not rig.at_pd("a", "GetMinTS", member.ports.address).signing_key


def test_a_store_accepts_a_signed_timestamp_without_pd(tmp_path):
    with running(tmp_path) as rig:
        db, pd = rig.db("a"), rig.cluster.pds[0].child
        db.put(b"key", b"v")
        with db.snapshot() as snapshot:
            pd.send(signal.SIGSTOP)
            try:
                assert snapshot.get(b"key") == b"v"
            finally:
                pd.send(signal.SIGCONT)
