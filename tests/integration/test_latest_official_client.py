"""tikv-client 0.0.4, which has wheels for Python 3.11 only. The other tests use 0.0.3."""

import subprocess
import sys

import pytest

import flaredb
from flaredb.testing import Cluster
from tests.older_python import python_3_11
from tests.patience import HANG_S

pytestmark = pytest.mark.process

PROGRAM = """
import sys, tikv_client

raw = tikv_client.RawClient.connect(sys.argv[1:])
raw.put(b"a", b"1")
raw.batch_put({b"b": b"2", b"n": b"3", b"o": b"4", b"z": b"5"})
assert raw.get(b"a") == b"1"
assert sorted(raw.batch_get([b"b", b"n", b"absent"])) == [(b"b", b"2"), (b"n", b"3")]
raw.delete(b"a")
raw.delete_range(b"o", b"z")
assert raw.scan(b"a", b"zz", 10) == [(b"b", b"2"), (b"n", b"3"), (b"z", b"5")]

client = tikv_client.TransactionClient.connect(sys.argv[1:])
for pessimistic in False, True:
    txn = client.begin(pessimistic=pessimistic)
    for key in b"c", b"x":
        txn.put(key, (txn.get(key) or b"") + b"+")
    txn.commit()
"""


def test_raw_calls_and_transactions(tmp_path):
    python = python_3_11()
    wanted = ["--python-version=3.11", "--only-binary=:all:", f"--target={tmp_path}", "tikv-client==0.0.4"]
    subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", *wanted], check=True, timeout=HANG_S)
    with Cluster(stores=1) as cluster:
        subprocess.run([python, "-c", PROGRAM, cluster.address], cwd=tmp_path, check=True, timeout=HANG_S)
        with flaredb.open(cluster.url) as db:
            assert dict(db.items()) == {b"c": b"++", b"x": b"++"}
