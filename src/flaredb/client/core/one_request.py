"""A call that usually ends with its first request, which a synchronous caller may send itself.

See docs/design/clients.md#direct-calls.
"""

from collections.abc import Callable, Generator
from typing import Any, Self

from msgspec import Struct

from flaredb.client.core.steps import AskStore, Plan, Step, admitted
from flaredb.client.core.tickets import Ticket

UNDECIDED: Any = object()


class Ended(Struct):
    """In place of a step: the plan has returned."""

    result: Any


Resume = Callable[[], Step | Ended]
"""Returns the next step of a plan that has begun on another thread."""


class OneRequest[T](Generator[Step, Any, T]):
    """The parts of such a call. Whoever does not know them can run it like any plan.

    ``first`` makes the plan that yields the request. Up to that, and after a response that is no Failure, this plan
    must be fit for any thread and for an exception at any point: the only shared state that it changes is hints.
    ``conclude`` turns its result into that of the call, or into UNDECIDED. The same rule holds for it.
    ``whole`` makes the plan of the call. It takes what is left of the first plan, or None if that has not begun.
    ``ticket``: that of the call, if it is new work.
    ``is_series``: the first plan is a read that stays fit for any thread, so its caller sends its next requests too.

    A write has ``settles``, which tells whether an outcome ends the call. The caller's thread passes only such a one
    on. After any other, and without one, the whole plan runs even if the caller gives up. Its ``conclude`` also
    takes a response that has committed the write, for the case that another thread has the plan.
    """

    __slots__ = (
        "_begun",
        "_plan",
        "_resume",
        "conclude",
        "first",
        "is_series",
        "on_outcome",
        "settles",
        "ticket",
        "whole",
    )

    _begun: Plan[Any]

    def __init__[U](
        self,
        first: Callable[[], Plan[U]],
        conclude: Callable[[U], T],
        whole: Callable[[Plan[U] | None], Plan[T]],
        ticket: Ticket | None = None,
        settles: Callable[[Any], bool] | None = None,
        is_series: bool = False,
    ) -> None:
        self.first: Callable[[], Plan[Any]] = first
        self.conclude: Callable[[Any], T] = conclude
        self.whole: Callable[[Plan[Any] | None], Plan[T]] = whole
        self.ticket, self.settles, self.is_series = ticket, settles, is_series
        self.on_outcome: Callable[[AskStore, Any], None] | None = None
        """Is told of a request that the caller has sent, which the whole plan does not yield."""
        self._resume: Resume | None = None
        self._plan: Plan[T] | None = None

    def general(self) -> Plan[T]:
        """The whole plan, in place of ``begin``."""
        return admitted(self.ticket, self.whole(None))

    def begin(self) -> Step | Ended:
        """Run the first plan up to its first step."""
        self._begun = self.first()
        return self.advance(None)

    def advance(self, outcome: Any) -> Step | Ended:
        """Pass an outcome to the first plan."""
        try:
            return self._begun.send(outcome)
        except StopIteration as stop:
            return Ended(stop.value)

    def continued(self, resume: Resume | None) -> Self:
        """The whole plan, after ``begin``."""
        self._resume = resume
        return self

    def send(self, outcome: Any) -> Step:
        """Pass an outcome to the whole plan. Returns its next step."""
        return (self._plan or self._make_plan()).send(outcome)

    def throw(self, error: Any, *_rest: Any) -> Step:
        """Raise an error in the whole plan. Returns its next step."""
        return (self._plan or self._make_plan()).throw(error)

    def _make_plan(self) -> Plan[T]:
        resume, self._resume = self._resume, None  # it may refer to this
        self._plan = admitted(self.ticket, self.whole(None if resume is None else _Resumed(self._begun, resume)))
        return self._plan


class _Resumed[T](Generator[Step, Any, T]):
    """A plan that has begun, for ``yield from``, which would send it None."""

    __slots__ = ("_plan", "_resume")

    def __init__(self, plan: Plan[T], resume: Resume) -> None:
        self._plan = plan
        self._resume: Resume | None = resume

    def send(self, outcome: Any) -> Step:
        resume, self._resume = self._resume, None
        if resume is None:
            return self._plan.send(outcome)
        if isinstance(step := resume(), Ended):
            raise StopIteration(step.result)
        return step

    def throw(self, error: Any, *_rest: Any) -> Step:
        return self._plan.throw(error)


def converted[U, T](plan: Plan[U], convert: Callable[[U], T]) -> Plan[T]:
    """The plan with another form of result. Unlike ``yield from``, this keeps a OneRequest one."""
    if type(plan) is not OneRequest:
        return _converted(plan, convert)
    conclude, whole = plan.conclude, plan.whole
    return OneRequest(
        plan.first,
        lambda found: UNDECIDED if (result := conclude(found)) is UNDECIDED else convert(result),
        lambda begun: _converted(whole(begun), convert),
        plan.ticket,
        plan.settles,
    )


def _converted[U, T](plan: Plan[U], convert: Callable[[U], T]) -> Plan[T]:
    return convert((yield from plan))
