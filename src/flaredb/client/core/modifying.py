"""Changes of one value: in one call on FlareDB, by compare-and-swap on TiKV, which lacks them."""

from functools import partial

from flaredb.client.core.deadlines import conflicts
from flaredb.client.core.errors import ClientError, RequestRefusedError
from flaredb.client.core.results import SwapResult
from flaredb.client.core.retry import Core, refused
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.tikv import has_expiry, note_refusal, require_conditional_delete
from flaredb.model.commands import COMPARE_AND_SWAP, MODIFY, SWAP_EXPIRING, CasResult, Get, GetTtl, Operation, Write
from flaredb.model.modify import KEEPING_EXPIRY, Action, Modified, modify
from flaredb.model.region import Region
from flaredb.support.lazy_dataclasses import dataclass

REMEMBERED_MAX = 4_096
SECOND_MS = 1_000


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one value, as model/modify.py documents it."""

    action: Action
    key: bytes
    operand: bytes = b""
    cf: int = 0
    ttl_ms: int = 0


def run_change(core: Core, change: Change, deadline_ms: int, idempotent: bool) -> Plan[bytes | None]:
    """Result: the action's answer. Errors: ClientError; RequestRefusedError if the value does not allow the change."""
    if not core.lacks_modify:
        operation: Operation = (MODIFY, change.cf, change.key, change.action, change.operand, change.ttl_ms)
        command = Write([operation], len(change.key) + len(change.operand))
        try:
            result: Modified = yield from core.call_with_retry(
                change.key, lambda _region: command, deadline_ms, idempotent=idempotent
            )
        except RequestRefusedError as error:
            # The cluster is TiKV's, or the request is wrong: then the swap is refused, too.
            note_refusal(core, error)
            answer = yield from _by_swaps(core, change, deadline_ms, idempotent)
            core.lacks_modify = True
            return answer
        core.is_tikv = False
        if result.error:
            raise refused(result.error, change.key, 0)
        return result.answer
    return (yield from _by_swaps(core, change, deadline_ms, idempotent))


def swap_keeping_expiry(core: Core, key: bytes, old: bytes, new: bytes, deadline_ms: int) -> Plan[SwapResult]:
    """Write ``new`` if the value is ``old``, and let it expire when that would have. Errors: ClientError."""
    while (kept := (yield from _kept_expiry(core, key, old, deadline_ms))) is None:
        if (value := (yield from core.call_with_retry(key, lambda _region: Get(0, key), deadline_ms))) != old:
            return SwapResult(False, value)
    ttl_ms, expires_ms = kept
    operation: Operation = (SWAP_EXPIRING, 0, key, old, new, ttl_ms) if ttl_ms else (COMPARE_AND_SWAP, 0, key, old, new)
    swap = Write([operation], len(key) + len(old) + len(new))
    outcome: CasResult = yield from core.call_with_retry(key, partial(_given, swap), deadline_ms)
    if outcome.succeeded:
        _remember(core, key, new, expires_ms)
    return SwapResult(outcome.succeeded, outcome.previous)


def as_number(change: Plan[bytes | None]) -> Plan[int]:
    """The plan of a change whose answer is a number."""
    answer = yield from change
    assert answer is not None
    return int(answer)


def _by_swaps(core: Core, change: Change, deadline_ms: int, idempotent: bool) -> Plan[bytes | None]:
    """Read the value and write the changed one, until no other client has written the key in between."""
    if change.action == Action.REMOVE:
        yield from require_conditional_delete(core, change.key, deadline_ms)
    first_ms, lost = core.now_ms(), 0
    while True:
        took_ms = core.now_ms() - first_ms
        try:
            result = yield from _swap_once(core, change, deadline_ms, idempotent)
        except ClientError as error:
            raise conflicts(error, lost, took_ms) from error.__cause__
        if result is not None:
            return result.answer
        lost += 1


def _swap_once(core: Core, change: Change, deadline_ms: int, idempotent: bool) -> Plan[Modified | None]:
    """Result: None if another client has come in between."""
    key, get = change.key, Get(change.cf, change.key)
    while True:
        value = yield from core.call_with_retry(key, lambda _region: get, deadline_ms)
        result = modify(change.action, value, change.operand)
        if result.error:
            raise refused(result.error, key, 0)
        if result.value == value and (value is None or change.action not in (Action.EXPIRE, Action.REPLACE)):
            return result
        ttl_ms, expires_ms = change.ttl_ms, change.ttl_ms and core.now_ms() + change.ttl_ms
        if value is not None and change.action in KEEPING_EXPIRY and not change.cf:
            kept = yield from _kept_expiry(core, key, value, deadline_ms)
            if kept is None:
                continue
            ttl_ms, expires_ms = kept
        operation: Operation = (SWAP_EXPIRING, change.cf, key, value, result.value, ttl_ms)
        swap = Write([operation], len(key) + len(value or b"") + len(result.value or b""))
        outcome: CasResult = yield from core.call_with_retry(
            key, partial(_given, swap), deadline_ms, idempotent=idempotent
        )
        if not outcome.succeeded:
            return None
        _remember(core, key, result.value, expires_ms)
        return result


def _kept_expiry(core: Core, key: bytes, value: bytes, deadline_ms: int) -> Plan[tuple[int, int] | None]:
    """Result: the ttl of a swap that keeps the value's expiry, and that expiry, both 0 for never; None: read again.

    A swap sets the ttl anew, in whole seconds, so each one can delay the expiry by up to a second. The client goes by
    the time that it first learned, so that these delays do not add up.
    """
    if not (yield from has_expiry(core, key, deadline_ms)):
        return 0, 0
    left = yield from core.call_with_retry(key, lambda _region: GetTtl(key), deadline_ms)
    if not left.left_ms:
        return (0, 0) if left.exists else None
    now_ms = core.now_ms()
    known_ms, written = core.swapped.get(key, (0, 0))
    known_left_ms = -((now_ms - known_ms) // SECOND_MS) * SECOND_MS
    if known_ms and 0 <= left.left_ms - known_left_ms <= SECOND_MS:  # otherwise somebody has set another ttl
        if known_left_ms > 0:
            return known_left_ms, known_ms
        if written == hash(value) and now_ms + left.left_ms < deadline_ms:
            del core.swapped[key]
            yield Wait(left.left_ms)  # it is overdue, and another swap would give it another second
            return None
    return left.left_ms, now_ms + left.left_ms


def _remember(core: Core, key: bytes, value: bytes | None, expires_ms: int) -> None:
    core.swapped.pop(key, None)
    if expires_ms:
        core.swapped[key] = expires_ms, hash(value)
        if len(core.swapped) > REMEMBERED_MAX:
            del core.swapped[next(iter(core.swapped))]


def _given(command: Write, _region: Region) -> Write:
    return command
