"""Seeds run without a violation: the same ones in every run of CI, and those of the day in `make nightly`."""

from __future__ import annotations

import pytest

from tests.marks import nightly_after
from tests.patience import HANG_S

from .conftest import SEEDS, first_fresh_seed
from .fresh import check

SEEDS_PER_LOT = 10
OPERATIONS_PER_SECOND_MIN = 8
"""Average over all virtual time of a lot, including outages and healing. Measured: 18 to 30."""

pytestmark = pytest.mark.timeout(SEEDS_PER_LOT * HANG_S)  # a seed takes about half a minute


@pytest.mark.thorough
@pytest.mark.parametrize("lot", nightly_after(1, [(2_081_301, 1), (2_081_292, 9), (2_081_302, 10)]), ids=str)
def test_fixed_seeds_hold_every_promise(lot: tuple[int, int]) -> None:
    check_lot(*lot)


@pytest.mark.nightly
@pytest.mark.parametrize("lot", range(SEEDS // SEEDS_PER_LOT))
def test_fresh_seeds_hold_every_promise(lot: int) -> None:
    check_lot(first_fresh_seed() + lot * SEEDS_PER_LOT)


def check_lot(first: int, count: int = SEEDS_PER_LOT) -> None:
    reports = [check(seed) for seed in range(first, first + count)]
    done, unknown = sum(report.done for report in reports), sum(report.unknown for report in reports)
    simulated_s = sum(report.simulated_seconds for report in reports)
    assert done > OPERATIONS_PER_SECOND_MIN * simulated_s, "too few to mean anything"
    assert unknown < 0.3 * sum(report.operations for report in reports)
    assert all(report.splits >= 2 and report.moves >= 2 for report in reports)
