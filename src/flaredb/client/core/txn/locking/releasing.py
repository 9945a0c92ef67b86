"""Removes the pessimistic locks of a transaction that does not commit them."""

from flaredb.client.core.steps import Background, Plan
from flaredb.client.core.txn.cluster.regions import Items, ask_first_region, ask_region, run_by_range, run_by_region
from flaredb.client.core.txn.resolving.locks import CLEANUP_MS
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.attempt import Attempt
from flaredb.client.core.txn.state.key_ranges import NO_RANGES, KeyRanges, Range
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.txn.answers import PessimisticRollbackAnswer
from flaredb.txn.commands import MAX_TS, PessimisticRollback


def release(
    core: TxnCore, attempt: Attempt, keys: list[bytes], is_final: bool = False, deadline_ms: int = 0
) -> Plan[None]:
    """Remove pessimistic locks. Without a deadline it is for the background, and goes on for CLEANUP_MS at most.

    ``is_final``: the transaction will not lock these keys again, so that a late request can do no harm.
    """
    return _release(core, attempt.start_ts, MAX_TS if is_final else attempt.for_update_ts, keys, deadline_ms)


def _release(core: TxnCore, start_ts: int, for_update_ts: int, keys: list[bytes], deadline_ms: int) -> Plan[None]:
    deadline_ms = deadline_ms or core.now_ms() + CLEANUP_MS

    def ask(items: Items) -> Plan[PessimisticRollbackAnswer]:
        command = PessimisticRollback(start_ts, for_update_ts, [key for (key,) in items])
        return ask_region(core, items, lambda: command, deadline_ms)

    if keys:
        yield from run_by_region(core, [(key,) for key in sorted(set(keys))], ask, deadline_ms)


def release_ranges(core: TxnCore, attempt: Attempt, left_out: KeyRanges = NO_RANGES) -> Plan[None]:
    """Remove the locks by which a transaction that has ended protected ranges. For the background."""
    start_ts, deadline_ms = attempt.start_ts, core.now_ms() + CLEANUP_MS

    def make(low: bytes, _high: bytes) -> PessimisticRollback:
        return PessimisticRollback(start_ts, MAX_TS, [low[: core.options.key_size_bytes_max] or b"\x00"])

    def ask(part: Range) -> Plan[bytes]:
        return (yield from ask_first_region(core, part, make, deadline_ms))[1]

    return run_by_range(
        core, [part for each in attempt.asked_ranges for part in left_out.outside(*each)], ask, deadline_ms
    )


def release_all(core: TxnCore, attempt: Attempt) -> list[Background]:
    """The steps that remove all locks of a transaction that has prewritten no key."""
    if attempt.asked:  # such a request can arrive after the release
        core.local.outcomes.note(attempt.start_ts, 0)
    keys = [*attempt.locks, *attempt.asked]
    plans = [release(core, attempt, keys, is_final=True)] if keys else []
    return [Background(plan) for plan in plans + ([release_ranges(core, attempt)] if attempt.asked_ranges else [])]


def withdraw(core: TxnCore, txn: TxnState) -> list[Background]:
    """The steps that take a transaction out of the queue for a lock, if it is in one. It then fails.

    A commit counts only if it waits itself. One that goes on beside the request of an earlier call can still succeed.
    """
    attempt, is_waiting = txn.attempt, (txn, txn.phase) in core.local.under_way.lock_waits
    if attempt.is_withdrawn or attempt.commit_key is not None or not is_waiting:
        return []
    attempt.withdraw()
    return release_all(core, attempt)
