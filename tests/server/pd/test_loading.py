"""An import stops PD's timestamps, so a cluster's PD has loaded what its own work needs before it serves."""

import subprocess
import sys

import pytest

from flaredb.testing import Cluster
from tests.patience import HANG_S

PROGRAM = """
import asyncio, sys
from flaredb.security.tls import NO_TLS
from flaredb.server.pd import node

node.run_server = lambda *_: 0
node.run_pd(None)
before = set(sys.modules)
asyncio.run(node.finish_old_txns(sys.argv[1], NO_TLS, 1))
print(*(name for name in set(sys.modules) - before if name.startswith("flaredb.client")))
"""


@pytest.mark.process
def test_a_round_of_garbage_collection_imports_no_client():
    with Cluster(stores=1) as cluster:
        command = [sys.executable, "-c", PROGRAM, cluster.url]
        assert subprocess.check_output(command, timeout=HANG_S, text=True).split() == []
