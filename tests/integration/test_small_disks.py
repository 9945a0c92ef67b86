"""Stores on real small file systems: replicas leave one that another program fills, and the verdict says so."""

import os
import shutil
from contextlib import ExitStack

import pytest

import flaredb
from flaredb.model.limits import MIB
from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd
from flaredb.status.verdict import Level, judge
from tests.chaos import needs
from tests.chaos.disks import NEEDS, LoopDisk, fill
from tests.integration.cluster import Cluster
from tests.marks import nightly_after
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]

ROWS = {b"k%d/%d" % (region, row): os.urandom(MIB // 2) for region in range(8) for row in range(3)}


@pytest.mark.parametrize("left_mib", nightly_after(1, [30, 0]), ids=["nearly full", "full"])
def test_replicas_leave_a_disk_that_another_program_fills(tmp_path, left_mib):
    if reason := needs.lacks(NEEDS):
        pytest.skip(reason)
    with ExitStack() as stack:
        try:
            disks = [stack.enter_context(LoopDisk(tmp_path / f"store-{n}", 384 * MIB)) for n in range(1, 5)]
        except AssertionError as error:
            pytest.skip(str(error))
        cluster = stack.enter_context(Cluster(tmp_path, 4, [f"k{region}" for region in range(1, 8)]))
        db = stack.enter_context(flaredb.connect(cluster.pd_address, timeout=HANG_S, idempotent=True))
        for key, value in ROWS.items():
            db.put(key, value)

        def look():
            facts = gather(Pd(cluster.pd_address))
            return next(store for store in facts.stores if cluster.number_of(store.id) == 1), judge(facts)

        before = look()[0]
        assert (before.regions > 0, before.space) == (True, "")
        other = stack.enter_context(open(disks[0].mount_point / "other", "wb"))

        def have_left():
            """The other program also takes what the store frees."""
            if left_mib and (more := shutil.disk_usage(disks[0].mount_point).free - left_mib * MIB) > 0:
                os.posix_fallocate(other.fileno(), os.fstat(other.fileno()).st_size, more)
            return not look()[0].regions

        if not left_mib:
            fill(stack, disks[:1], lambda: cluster.pause(1), lambda: cluster.resume(1), left_bytes=0)
        cluster.wait_for(have_left)
        cluster.wait_for(lambda: look()[1].level is Level.HEALTHY)
        assert any(note.startswith(f"The disk of store {before.id} has") for note in look()[1].notes)
        db.put(b"k0/later", b"v")
        assert db.get_many(list(ROWS)) == list(ROWS.values())
        assert cluster.store(1).child.is_running()
