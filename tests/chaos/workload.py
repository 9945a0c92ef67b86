"""What the clients of ``flaredb.open`` share: a database, threads, and the outcomes of their calls."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Self

import flaredb
from flaredb.errors import ClientError, TransactionError, WatchLostError
from flaredb.local.waiting import wait_until
from flaredb.recipes import LeaseLostError
from tests.chaos.client_threads import ClientThreads, Worker
from tests.chaos.history import Outcome
from tests.patience import HANG_S

CALL_S = 10.0
"""How long a call is repeated before it counts as failed."""


@dataclass(frozen=True, slots=True)
class Setting:
    """Where and how a workload runs."""

    address: str
    seed: int
    pace_s: float = 0.2
    """Rest of each client after each call."""
    clock_error_s: float = 0.0
    """By how much a wrong wall clock may shorten a ttl (docs/recipes.md)."""


class Workload(ClientThreads):
    """As a context manager: clients at work on one database object. An assertion in one of them ends the run."""

    KINDS: tuple[str, ...] = ()
    """The kinds of calls that must succeed again after each fault."""

    def __init__(self, setting: Setting, workers: Sequence[Worker]) -> None:
        super().__init__(setting.seed, workers)
        self.setting = setting
        self.outcomes: Counter[tuple[str, Outcome]] = Counter()
        self._notes: dict[bytes, Outcome] = {}
        """The keys that transactions write as proof of themselves, and what their clients were told."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self.db = stack.enter_context(flaredb.open(self.setting.address, timeout=CALL_S))
            self._prepare()
            self._open = stack.pop_all()
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        with self._open:
            self.stop()

    def successes(self) -> dict[str, int]:
        """By kind. Errors: AssertionError as soon as a client has seen something wrong."""
        self.check()
        return {kind: self.outcomes[kind, Outcome.DONE] for kind in self.KINDS}

    def finish(self) -> None:
        """Let every client finish, and check what the database holds. Errors: AssertionError."""
        self.stop()
        with self.db.snapshot(timeout=HANG_S) as now:
            self._check_end(now)

    def _prepare(self) -> None:
        """Before the clients begin."""

    def _check_end(self, now: Any) -> None:
        raise NotImplementedError

    def _goes_on(self) -> bool:
        return self._rest(self.setting.pace_s)

    def _attempt(self, kind: str, call: Callable[..., Any], *arguments: Any, note: bytes = b"") -> tuple[Outcome, Any]:
        """The outcome and result of a call. Errors that no fault explains are raised."""
        outcome, result = Outcome.DONE, None
        try:
            result = call(*arguments)
        except LeaseLostError:
            outcome = Outcome.REFUSED
        except ClientError as error:
            is_explained = error.retryable or error.undetermined or isinstance(error, TransactionError)
            if not is_explained or isinstance(error, WatchLostError):
                raise
            outcome = Outcome.UNKNOWN if error.undetermined else Outcome.REFUSED
        self.outcomes[kind, outcome] += 1
        if note:
            self._notes[note] = outcome
        return outcome, result

    def _transact(self, work: Callable[[Any], Any], chance: Any, *, pessimistic: bool | None = None) -> Any:
        """Run a transaction in one of the four ways."""
        pessimistic = chance.random() < 0.5 if pessimistic is None else pessimistic
        if chance.random() < 0.5:
            return self.db.run_transaction(work, pessimistic=pessimistic, timeout=CALL_S)
        with self.db.transaction(pessimistic=pessimistic) as txn:
            return work(txn)

    def _check_notes(self, found: Iterable[bytes]) -> None:
        found = set(found)
        lost = [note for note, outcome in self._notes.items() if outcome is Outcome.DONE and note not in found]
        assert not lost, f"transactions that were acknowledged are lost: {lost[:5]}"
        revived = [note for note in found if self._notes.get(note, Outcome.REFUSED) is Outcome.REFUSED]
        assert not revived, f"transactions that failed were applied: {revived[:5]}"


def await_progress(workloads: Sequence[Workload], patience_s: float) -> None:
    """Wait until every kind of call has succeeded once more. The workloads that are through rest meanwhile.

    Errors: AssertionError.
    """
    before = {workload: workload.successes() for workload in workloads}

    def stuck() -> list[str]:
        kinds = []
        for workload, old in list(before.items()):
            kinds += (own := [kind for kind, times in workload.successes().items() if times == old[kind]])
            if not own:
                del before[workload]
                rests.enter_context(workload.resting())
        return kinds

    with contextlib.ExitStack() as rests:
        assert wait_until(lambda: not stuck(), patience_s), f"no success in {patience_s:g} s: {stuck()}"


def summary(outcomes: Counter[tuple[str, Outcome]]) -> str:
    """For each kind of call: done/unknown/refused."""
    order = (Outcome.DONE, Outcome.UNKNOWN, Outcome.REFUSED)
    kinds = sorted({kind for kind, _ in outcomes})
    return ", ".join(f"{kind} " + "/".join(f"{outcomes[kind, outcome]:,}" for outcome in order) for kind in kinds)
