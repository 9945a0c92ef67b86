"""Calls that go to several regions and fail half-way: the error tells what was done and what is unknown."""

from typing import Any

import pytest

from flaredb.client.core.errors import PartialWriteError, TimeoutError, UndeterminedError
from flaredb.client.core.operations import Operations
from flaredb.client.core.steps import Plan
from flaredb.model.commands import ChecksumResult
from flaredb.model.outcomes import Cause, NotSent, Refusal, ResponseLost
from tests.client.driving import AskPd, AskStore, Script, Together, region, route

LEFT = region(7, b"", b"m")
RIGHT = region(8, b"m", b"")
PAIRS = {b"a": b"1", b"z": b"2"}


def drive(script: Script, plan: Plan, answers: dict[int, Any]) -> Any:
    """Run a plan to its end: each region always has the same answer, PD knows nothing new, waits pass."""
    outcome: Any = None
    while True:
        try:
            step = plan.send(outcome)
        except StopIteration as stop:
            return stop.value
        script.now_ms += 20
        if isinstance(step, Together):
            outcome = [drive_to_error(script, part, answers) for part in step.plans]
        elif isinstance(step, AskStore):
            outcome = answers[step.route.region.id]
        elif isinstance(step, AskPd):
            script.core.learn([route(LEFT), route(RIGHT)])
            outcome = None
        else:
            script.now_ms += step.duration_ms
            outcome = None


def drive_to_error(script: Script, plan: Plan, answers: dict[int, Any]) -> Any:
    try:
        return drive(script, plan, answers)
    except Exception as error:
        return error


BUSY = Refusal(Cause.SERVER_IS_BUSY, "no room")
LOST = ResponseLost("the connection broke")
WRITES = {
    "delete_range": lambda calls: calls.delete_range(b"a", None, None, None, None, None),
    "delete_many": lambda calls: calls.delete_many(list(PAIRS), None, None, None),
    "put_many": lambda calls: calls.put_many(PAIRS, None, None, None, None),
}


@pytest.mark.parametrize("name", WRITES)
@pytest.mark.parametrize(
    ("answers", "kind"),
    [
        pytest.param({7: None, 8: BUSY}, PartialWriteError, id="the second region is never ready"),
        pytest.param({7: None, 8: LOST}, PartialWriteError, id="the second region's answer is lost"),
        pytest.param({7: BUSY, 8: BUSY}, TimeoutError, id="nothing was done"),
        pytest.param({7: LOST, 8: BUSY}, UndeterminedError, id="the first region's answer is lost"),
    ],
)
def test_a_write_says_whether_it_had_an_effect(name: str, answers: dict[int, Any], kind: type[Exception]) -> None:
    script = Script(route(LEFT), route(RIGHT))
    with pytest.raises(kind) as caught:
        drive(script, WRITES[name](Operations(script.core)), answers)
    error: Any = caught.value
    assert type(error) is kind
    assert error.undetermined == (kind is not TimeoutError)
    if kind is PartialWriteError:
        assert "applied" in str(error)
        assert type(error.__cause__) is (UndeterminedError if answers[8] is LOST else TimeoutError)


def test_delete_range_says_how_far_it_came() -> None:
    """Also if the next region cannot even be looked up."""
    script = Script(route(LEFT))
    plan = WRITES["delete_range"](Operations(script.core))
    step: Any = plan.send(None)
    assert isinstance(step, AskStore)
    step = plan.send(None)

    def go_on(step: Any) -> None:
        while True:
            script.now_ms += 500
            step = plan.send(NotSent("PD is away", Cause.PD_UNREACHABLE) if isinstance(step, AskPd) else None)

    with pytest.raises(PartialWriteError, match="applied from a up to m, then failed") as caught:
        go_on(step)
    assert caught.value.key == b"m"


def test_reads_in_parts_have_no_effect_to_tell_of() -> None:
    script = Script(route(LEFT), route(RIGHT))
    calls = Operations(script.core)
    for plan, answer in (
        (calls.checksum(None, None, None, 10), ChecksumResult(1, 1, 1)),
        (calls.get_many(list(PAIRS), None, None), []),
    ):
        with pytest.raises(TimeoutError) as caught:
            drive(script, plan, {7: answer, 8: BUSY})
        assert not caught.value.undetermined
