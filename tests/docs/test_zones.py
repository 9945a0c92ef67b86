"""Follows the part on three zones of docs/reference/cluster.md, with a cluster of its own."""

import pytest

from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd
from tests.docs.blocks import blocks_of
from tests.docs.confined_shell import ConfinedShell
from tests.docs.shell import Shell
from tests.docs.test_blocks import SETTLE_S, run_block
from tests.tidy.sources import ROOT


def leading_zones(shell):
    pd = Pd(shell.run("echo $pd")[1][0])
    zones = {store.id: store.labels["zone"] for store in pd.stores()}
    return {zones.get(region.leader_store_id) for region in pd.regions()}


@pytest.mark.process
@pytest.mark.parametrize(
    "is_confined", [pytest.param(False, marks=pytest.mark.thorough), pytest.param(True, marks=pytest.mark.nightly)]
)
def test_three_zones(tmp_path, monkeypatch, is_confined):
    blocks = [
        block for block in blocks_of(ROOT / "docs/reference/cluster.md") if block.how.endswith("docs/test_zones.py")
    ]
    start, prefer, outage, drain = blocks
    shell = ConfinedShell(tmp_path, monkeypatch, "greeting") if is_confined else Shell(tmp_path)
    try:
        run_block(shell, start)
        for block in (prefer, outage):
            if block is outage:
                assert shell.run("kill -9 %1 %4 %5")[0] == 0
            run_block(shell, block)
            assert wait_until(lambda: leading_zones(shell) == {"a"}, SETTLE_S)
        assert "hello" in shell.run("flaredb kv get greeting")[1][0]
        run_block(shell, drain)
    finally:
        shell.close()
