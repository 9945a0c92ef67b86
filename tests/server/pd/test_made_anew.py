"""PD made anew from what a running store knows."""

import time
from pathlib import Path
from random import Random

import pytest

from flaredb.pd_member.recovery import begin_from_rows, rows_of_cluster
from flaredb.server.pd.node import open_engine
from flaredb.server.peers.identify import identify
from tests.patience import HANG_S
from tests.server.fake_pd import FakePd
from tests.server.pd_rig import pd_node, running_pd, until
from tests.server.store.test_node import running, settings_for


@pytest.mark.thorough
async def test_stores_report_all_they_know_to_a_pd_that_knows_only_their_cluster(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as rig:
        target, cluster_id = FakePd(), rig.cluster_id
        target.address = rig.node.address
        async with running(settings_for(tmp_path, target)) as store:
            await until(lambda: rig.node.loop.core.regions.is_all_reported() and len(rig.node.loop.core.regions) == 1)
            last = rig.node.loop.core.last_id
            await rig.node.stop()
            found = await identify(store.peer_address, HANG_S)
            assert found is not None
            assert found.cluster_id == cluster_id
            (tmp_path / "new").mkdir()
            engine = open_engine(str(tmp_path / "new" / "pd"))
            begin_from_rows(engine, rows_of_cluster(found.cluster_id, time.time_ns() // 1_000_000, 3), Random(1))
            engine.close()
            anew = pd_node(tmp_path / "new", rig.node.address)
            try:
                await anew.start()
                assert anew.loop.cluster_id == cluster_id
                await until(lambda: len(anew.loop.core.regions) == 1)
                assert anew.loop.core.stores.get(store.store_id).meta.address == store.address
                assert anew.loop.core.last_id > last
            finally:
                await anew.stop()
