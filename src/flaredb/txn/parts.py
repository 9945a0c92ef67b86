"""Decides a command on many keys part by part, so that a store can do other work in between."""

from dataclasses import replace

from flaredb.model.commands import Operation
from flaredb.txn.answers import PrewriteAnswer, WriteAnswer
from flaredb.txn.commands import BatchRollback, Commit, PessimisticRollback, Prewrite, ResolveLock, WriteCommand
from flaredb.txn.decide import decide
from flaredb.txn.decision import Decision
from flaredb.txn.view import View


class InParts:
    """A command under decision. The rows of its keys must not change before it is decided."""

    __slots__ = ("_blocks_reads_from", "_operations", "_parts")

    def __init__(self, command: WriteCommand, keys_max: int) -> None:
        """``keys_max`` is the number of keys in a part."""
        self._parts = _parts_of(command, keys_max)
        self._parts.reverse()
        self._operations: list[Operation] = []
        self._blocks_reads_from = 0

    def go_on(self, view: View, max_ts: int, safe_point: int) -> Decision | None:
        """Decide the next part. Returns the decision on the whole command, or None if there are more parts."""
        part = decide(self._parts.pop(), view, max_ts, safe_point)
        if not self._parts and not self._operations:
            return part
        if _is_final(part.answer):
            return Decision([], part.answer)
        self._operations += part.operations
        self._blocks_reads_from = max(self._blocks_reads_from, part.blocks_reads_from)
        if self._parts:
            return None
        return Decision(self._operations, part.answer, self._blocks_reads_from)


def _parts_of(command: WriteCommand, keys_max: int) -> list[WriteCommand]:
    """Commands that together do what ``command`` does, and succeed with the same answer.

    Asynchronous and one-phase commits stay whole, because they choose a timestamp above all reads that were served
    before they are decided. So do commands whose answer lists keys. Clients send few keys in all of these.
    """
    if isinstance(command, Commit | BatchRollback | ResolveLock | PessimisticRollback):
        keys = command.keys
        return [replace(command, keys=keys[at : at + keys_max]) for at in range(0, len(keys), keys_max)]
    if not isinstance(command, Prewrite) or command.use_async_commit or command.try_one_pc:
        return [command]
    count = len(command.mutations)
    is_sound = len({mutation.key for mutation in command.mutations}) == count and (
        not command.for_update_ts or len(command.pessimistic_actions) >= count
    )
    if not is_sound:
        return [command]  # it is refused as a whole
    return [_cut(command, at, at + keys_max) for at in range(0, count, keys_max)]


def _cut(command: Prewrite, start: int, end: int) -> Prewrite:
    """The prewrite of the mutations [start, end)."""
    constraints = command.for_update_ts_constraints
    return replace(
        command,
        mutations=command.mutations[start:end],
        pessimistic_actions=command.pessimistic_actions[start:end],
        for_update_ts_constraints={index - start: ts for index, ts in constraints.items() if start <= index < end},
    )


def _is_final(answer: WriteAnswer) -> bool:
    """True if the answer to a part is that of the whole command, which then writes nothing."""
    if isinstance(answer, PrewriteAnswer):
        return bool(answer.errors or answer.min_commit_ts)
    return getattr(answer, "error", None) is not None
