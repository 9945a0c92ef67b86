"""Which calls to PD each right allows."""

from pathlib import Path

from flaredb.server.grpc.coroutines import Coroutines
from flaredb.server.pd.method_rights import CLIENT_METHODS, OPERATOR_METHODS, STORE_METHODS
from tests.server.pd_rig import running_pd


async def test_every_method_offered_is_listed_once(tmp_path: Path) -> None:
    listed = [*CLIENT_METHODS, *STORE_METHODS, *OPERATOR_METHODS]
    assert len(listed) == len(set(listed))
    async with running_pd(tmp_path) as rig:
        routes = rig.node.service.routes(Coroutines())
    offered = {path.rpartition("/")[2] for path, route in routes.items() if route.serve is not None}
    assert offered == set(listed)
