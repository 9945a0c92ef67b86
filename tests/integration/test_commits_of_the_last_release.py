"""A client of the last release asks the stores to check its reads. They decide nothing, so it reads again."""

import subprocess
import sys

import pytest

from flaredb.txn.rows import encode_key
from tests.integration.cluster import Cluster
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

pytestmark = [pytest.mark.process, pytest.mark.thorough]

PROGRAM = """
import sys, flaredb
with flaredb.open(sys.argv[1], timeout=60) as db:
    db.put_many({b"a1": b"", b"b": b""})
    for changed in b"other", b"a2", b"b":
        txn = db.transaction()
        list(txn.scan(prefix=b"a")), txn.get(b"b"), txn.put(b"z", b"")
        db.put(changed, b"new")
        try:
            txn.commit()
            print("committed")
        except flaredb.errors.ConflictError:
            print("conflict")
"""


def test_it_finds_the_changed_reads_and_no_others(tmp_path):
    with Cluster(tmp_path, 1, [f"hex:{encode_key(b'm').hex()}"]) as cluster:
        command = [sys.executable, "-P", "-c", PROGRAM, cluster.pd_address]
        printed = subprocess.check_output(command, env=environment_of(LAST, tmp_path), text=True, timeout=HANG_S)
    assert printed.split() == ["committed", "conflict", "conflict"]
