"""When a run of ``python -m bench spread`` ends, and how its results reach the plot."""

from dataclasses import replace

import pytest
from bench.scaling import scaling_plot
from bench.scaling.scaling_plot import Point, save_point
from bench.scaling.spread_periods import Period, State, has_settled

STILL = State(regions=1, usage=[], leaders=[], replicas=[1, 1, 1], client_cores=0, pd_cores=0, pd_usage=0, epochs=2)
MOVED, COPYING = replace(STILL, epochs=8), replace(STILL, replicas=[1, 1, 1, 1])


@pytest.mark.parametrize(
    ("states", "is_settled"),
    [([STILL] * 4, False), ([STILL, *[MOVED] * 4], False), ([STILL, *[MOVED] * 5], True), ([COPYING] * 5, False)],
)
def test_a_run_ends_after_four_whole_periods_without_a_change(states, is_settled):
    assert has_settled([Period(0, 1, 1, {"growing": STILL, "control": state}) for state in states]) == is_settled


@pytest.mark.nightly
def test_the_plot_has_the_newest_point_of_each_kind(tmp_path):
    pytest.importorskip("matplotlib")
    path = tmp_path / "points.json"
    for is_measured, rate in (True, 290), (False, 380), (True, 250):
        save_point(path, Point("puts", is_measured, 12, rate, 100))
    scaling_plot.main(["--points", str(path)])
    text = path.with_suffix(".svg").read_text(encoding="utf-8")
    assert text.index("Measured") < text.index("2.5 on 12") < text.index("Simulated") < text.index("3.8 on 12")
    assert "2.9 on 12" not in text
