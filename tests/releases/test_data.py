"""What a release stored opens whole. Each archive is the directory that its ``flaredb demo --data-dir`` left."""

import math
import re
import tarfile

import pytest

import flaredb
from flaredb.local.ports import PortPicker
from flaredb.recipes import Queue
from flaredb.server.data_format import check_format
from flaredb.testing import Cluster
from tests.integration.test_demo import demo
from tests.patience import HANG_S
from tests.releases.test_surface import HERE, RECORDED

pytestmark = pytest.mark.process


@pytest.mark.parametrize("release", RECORDED)
def test_the_demo_of_a_release_goes_on(tmp_path, release):
    data = tmp_path / "data"
    with tarfile.open(HERE / "recorded" / f"{release}.tar.xz") as archive:
        archive.extractall(data, filter="data")
    plan, picker = data / "cluster.json", PortPicker()
    plan.write_text(re.sub(r"\b(23|201)\d\d\b", lambda _default_port: str(picker.pick()), plan.read_text()))
    with demo(tmp_path, "--data-dir", str(data)) as (_, facts), flaredb.connect(facts["pd"], timeout=HANG_S) as db:
        for letter, count in ((b"A", 100), (b"z", 50)):
            rows = {letter + b"%03d" % number: b"value %d" % number for number in range(count)}
            assert dict(db.scan(prefix=letter, limit=None)) == rows
        assert db.get(b"other", cf="write") == b"family"
        committed = {}
        if release != "0.1.0":
            assert db.get_many([b"lasting", b"expired", b"counter"]) == [b"1", None, b"7"]
            assert 0 < db.ttl(b"lasting") < 50 * 365 * 86_400
            assert Queue(db, b"jobs/").claim().data == b"job"
            committed = {b"A": b"new", b"z": b"long" * 100}
        db.run_transaction(lambda txn: txn.put(b"today", b"1"), timeout=HANG_S)
        with db.snapshot() as snapshot:
            assert dict(snapshot.scan()) == {**committed, b"today": b"1"}


def test_a_store_of_format_3_goes_on(tmp_path):
    """PD and one store, whose directory got the format by these values. They expire after 50 years or 1 ms."""
    with tarfile.open(HERE / "recorded" / "format-3.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    with Cluster(1, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert dict(db.scan()) == {b"lasting": b"1", b"long": b"long" * 100, b"plain": b"2"}
        assert all(0 < db.ttl(key) < 50 * 365 * 86_400 for key in (b"lasting", b"long"))
        assert db.ttl(b"plain") == math.inf
    assert [check_format(tmp_path / name) for name in ("pd", "store-1")] == [2, 3]
