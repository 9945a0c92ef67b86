"""A case that is skipped because its switch is idle would have repeated the run with all shortcuts."""

import pytest

from tests.marks import nightly_after
from tests.promises.kinds import SAMPLE
from tests.promises.reach import idle_switches
from tests.promises.test_table import play


def trace_of(name, off):
    async def test(rig, _db, call):
        await call()
        return rig.world.trace_hash()

    return play(name, off, test)


@pytest.mark.thorough
@pytest.mark.simulated
@pytest.mark.parametrize("name", nightly_after(1, SAMPLE))
def test_idle_switches_leave_the_trace_as_it_is(name):
    assert (idle := idle_switches(trace_of, name=name))
    assert trace_of(name, tuple(idle)) == trace_of(name, ())
