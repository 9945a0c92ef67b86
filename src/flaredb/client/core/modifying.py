"""Changes of one value: in one call on FlareDB, by compare-and-swap on TiKV, which lacks them."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from flaredb.client.core.errors import RequestRefusedError
from flaredb.client.core.retry import Core, refused
from flaredb.client.core.steps import Plan
from flaredb.model.commands import MODIFY, SWAP_EXPIRING, Get, GetTtl, Operation, Write
from flaredb.model.modify import KEEPING_EXPIRY, Action, modify
from flaredb.model.region import Region


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one value, as model/modify.py documents it."""

    action: Action
    key: bytes
    operand: bytes = b""
    cf: int = 0
    ttl_ms: int = 0


def run_change(core: Core, change: Change, deadline_ms: int, idempotent: bool) -> Plan:
    """Result: the action's answer. Errors: ClientError; RequestRefusedError if the value does not allow the change."""
    if not core.lacks_modify:
        operation: Operation = (MODIFY, change.cf, change.key, change.action, change.operand, change.ttl_ms)
        command = Write([operation], len(change.key) + len(change.operand))
        try:
            result = yield from core.call_with_retry(
                change.key, lambda _region: command, deadline_ms, idempotent=idempotent
            )
        except RequestRefusedError:
            # The cluster is TiKV's, or the request is wrong: then the swap is refused, too.
            answer = yield from _by_swaps(core, change, deadline_ms, idempotent)
            core.lacks_modify = True
            return answer
        if result.error:
            raise refused(result.error, change.key, 0)
        return result.answer
    return (yield from _by_swaps(core, change, deadline_ms, idempotent))


def _by_swaps(core: Core, change: Change, deadline_ms: int, idempotent: bool) -> Plan:
    """Read the value and write the changed one, until no other client has written the key in between.

    A swap sets the ttl anew, so a value that keeps its expiry is written with the whole seconds that it has left.
    """
    key, get = change.key, Get(change.cf, change.key)
    while True:
        value = yield from core.call_with_retry(key, lambda _region: get, deadline_ms)
        result = modify(change.action, value, change.operand)
        if result.error:
            raise refused(result.error, key, 0)
        if result.value == value and (value is None or change.action != Action.EXPIRE):
            return result.answer
        ttl_ms = change.ttl_ms
        if value is not None and change.action in KEEPING_EXPIRY and not change.cf:
            try:
                left = yield from core.call_with_retry(key, lambda _region: GetTtl(key), deadline_ms)
            except RequestRefusedError:  # nothing expires in this cluster
                ttl_ms = 0
            else:
                if not left.exists:
                    continue
                ttl_ms = left.left_ms
        operation: Operation = (SWAP_EXPIRING, change.cf, key, value, result.value, ttl_ms)
        swap = Write([operation], len(key) + len(value or b"") + len(result.value or b""))
        outcome = yield from core.call_with_retry(key, partial(_given, swap), deadline_ms, idempotent=idempotent)
        if outcome.succeeded:
            return result.answer


def _given(command: Write, _region: Region) -> Write:
    return command
