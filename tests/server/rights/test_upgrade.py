"""Rights while PD and a store run different releases."""

from __future__ import annotations

import pytest

from flaredb.local.waiting import wait_until
from tests.integration.test_upgrade import environment_of
from tests.patience import HANG_S

from .rig import running
from .test_lasting import enable, refuses, restart


@pytest.mark.process
@pytest.mark.nightly
def test_changes_reach_a_store_beside_0_4(tmp_path):
    old = environment_of("63f811bc", tmp_path)
    with running(tmp_path) as rig:
        enable(rig)
        context, pd, store = rig.context(), rig.cluster.pd, rig.cluster.stores[0].child
        for key, child, environment in (("c", pd, old), ("d", store, old), ("e", pd, None), ("f", store, None)):
            restart(child, environment)
            assert wait_until(lambda key=key: rig.try_rights("grant", "a", "--prefix", key).code == 0, HANG_S)
            assert (refuses(rig, context), refuses(rig, context, key.encode())) == (True, False)
