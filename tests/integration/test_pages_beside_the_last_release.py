"""A store of the last release leads the entries of a page, or some of its rows."""

from contextlib import suppress

import pytest

import flaredb
from flaredb.client.core.txn.shared.server_features import Shortcut
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.txn.rows import encode_key
from tests.integration.cluster import Cluster
from tests.patience import HANG_S
from tests.promises.test_lookups import ENTRIES, WIDE, Post, expected, posts_of
from tests.releases.commits import LAST, environment_of

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def test_the_client_notices_that_and_takes_timestamps(tmp_path):
    cluster = Cluster(tmp_path, 3, [f"hex:{encode_key(key).hex()}" for key in WIDE[:5]])
    cluster.store(1).child.environment = environment_of(LAST, tmp_path)
    model = {number: Post(number, number % 5) for number in range(40)}

    def leads(store_id, others):
        """Let one store lead the entries, and another all other regions."""
        is_done = True
        for region in pd.get("/regions")["regions"]:
            wanted = store_id if region["start_key"].lower() == encode_key(ENTRIES).hex() else others
            if (region.get("leader") or {}).get("store_id") != wanted:
                is_done = False
                with suppress(PdRefused):
                    pd.post("/operators", {"name": "transfer-leader", "region_id": region["id"], "to_store_id": wanted})
        return is_done

    def is_noticed(db, posts):
        assert posts.index("author").page(1).records == expected(model, 1)
        core = db._client._core.txn
        return core.features.is_refused(Shortcut.REACH, core.now_ms())

    with cluster:
        pd, old, new = Pd(cluster.pd_address), cluster.store(1).store_id, cluster.store(2).store_id
        pd.post("/config", {"leader-schedule-limit": 0, "merge-schedule-limit": 0})
        for stores in (old, new), (new, old):
            cluster.wait_for(lambda: leads(*stores))  # noqa: B023
            with flaredb.open(cluster.pd_address, timeout=HANG_S) as db:
                (posts := posts_of(db)).put_many(model.values())
                cluster.wait_for(lambda: is_noticed(db, posts))
