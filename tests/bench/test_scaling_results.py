"""When a run of ``python -m bench spread`` ends, how virtual cores count time, and how results reach the plot."""

from dataclasses import replace

import pytest
from bench.scaling import scaling, scaling_plot, spread_calls, virtual_cores
from bench.scaling.scaling_plot import Point, read_points, save_point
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
    for stores, rate in (12, 290), (48, 1_000), (48, 1_250):
        save_point(path, Point("puts", stores, rate, 100))
    scaling_plot.main(["--points", str(path)])
    assert "puts: 12.5 times on 48" in path.with_suffix(".svg").read_text(encoding="utf-8")


def test_each_virtual_core_counts_its_own_cpu_time_but_not_that_of_its_threads(monkeypatch):
    cpu_ns = [1]
    monkeypatch.setattr(virtual_cores, "thread_time_ns", lambda: cpu_ns[0])

    def compute():
        cpu_ns[0] += 5_000_000

    async def work(core):
        began_s = core.loop.time()
        compute()
        with core.loop.in_thread():
            compute()
        return round(core.loop.time() - began_s, 4)

    cluster = virtual_cores.VirtualCluster(100, 100)
    with cluster.world:
        cores = [virtual_cores.Core(cluster.network, name) for name in "abc"]
        cores[2].share = 0.1
        assert cluster.finish([core.spawn(work(core)) for core in cores]) == [0.005, 0.005, 0.05]
        assert [core.loop.used_us for core in cores] == [5_000] * 3


@pytest.mark.nightly
def test_each_cluster_is_compared_with_two_of_three_stores(capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(spread_calls, "KEYS", 1_000)
    tiny = ["--stores", "4", "--clients-per-store", "1", "--calls", "20", "--settle", "1"]
    scaling.main([*tiny, "--save", str(tmp_path / "points.json")])
    assert [point[:2] for point in read_points(tmp_path / "points.json")] == [(w, 4) for w in sorted(scaling.WORKS)]
    assert capsys.readouterr().out.count("\nputs ") == 3
