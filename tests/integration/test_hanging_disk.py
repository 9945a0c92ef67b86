"""The syncs of a leading store never return: the official client goes on, and the verdict names the store."""

import shutil
import sys
from contextlib import suppress

import pytest
from bench.faults.sick_faults import inflict, prepare

from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd
from flaredb.status.verdict import Level, judge
from tests.integration.cluster import Cluster


@pytest.mark.thorough
@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("cc"), reason="needs Linux and a C compiler")
def test_a_store_with_a_hanging_disk_is_left_and_named(tmp_path):
    cluster = Cluster(tmp_path)
    prepare([store.child for store in cluster.stores], "hanging-sync", tmp_path)
    with cluster:
        client = cluster.client()
        client.put(b"k", b"before")
        sick = cluster.leader_number(b"k")
        inflict(cluster.store(sick).child, "hanging-sync")

        def writes():
            with suppress(Exception):  # the client has no error class of its own
                client.put(b"k", b"during")
                return True
            return False

        def is_named():
            """A sync on the event loop makes the store silent, one in the thread makes it slow."""
            facts = gather(Pd(cluster.pd_address))
            verdict = judge(facts)
            named = verdict.gone | {store.id for store in facts.stores if store.is_slow}
            return verdict.level is Level.DEGRADED and sick in map(cluster.number_of, named)

        cluster.wait_for(writes)
        assert client.get(b"k") == b"during"
        cluster.wait_for(is_named)
        assert cluster.store(sick).child.is_running()
        cluster.kill(sick)
