"""The benchmark of a growing cluster, run tiny so that it cannot rot; no figure is judged."""

from __future__ import annotations

import pytest
from bench.scaling import spread
from bench.scaling.cpu_shares import CpuShares, NoControlGroups

pytestmark = [pytest.mark.process, pytest.mark.nightly]


@pytest.mark.parametrize("work", ["transfers", "inserts", "orders-tenants", "orders-tables"])
def test_it_compares_three_stores_with_six(capsys, tmp_path, work):
    try:
        CpuShares(1)
    except NoControlGroups as error:
        pytest.skip(str(error))
    spread.main(
        ["--work", work, "--share", "1", "--patience", "0.05", "--warehouses", "2", "--data-dir", str(tmp_path)]
    )
    out = capsys.readouterr().out
    assert f"{work}, 6 stores" in out
    assert "times as many" in out
