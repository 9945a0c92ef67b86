"""Checks of requests that need no row. What fails gets an Abort whose text tells the user what to change."""

from flaredb.model.modify import Action
from flaredb.model.notation import readable_key
from flaredb.txn.answers import Abort
from flaredb.txn.clauses import CHECKED_ROWS_MAX, RANGES_MAX
from flaredb.txn.commands import (
    MAX_TS,
    PASSED_BY_GC,
    ConditionalWrite,
    Mutation,
    Op,
    PessimisticLock,
    Prewrite,
)

LOCK_TTL_MS_MAX = 24 * 60 * 60 * 1000
"""Longest time to live of a lock. A client that dies leaves its keys locked for so long."""

_PREWRITTEN = (Op.PUT, Op.DELETE, Op.LOCK, Op.INSERT, Op.CHECK_NOT_EXISTS)
_CONDITIONAL = (Op.PUT, Op.INSERT, Op.DELETE, Op.LOCK)


def check_prewrite(command: Prewrite, safe_point: int) -> Abort | None:
    """What is wrong with a prewrite."""
    mutations = command.mutations
    if command.for_update_ts:
        # TiKV's old clients send the actions of all regions with each region's keys. TiKV ignores those without a key.
        if len(command.pessimistic_actions) < len(mutations):
            return Abort(f"pessimistic_actions has {len(command.pessimistic_actions)} items for {len(mutations)} keys")
        if any(mutation.op == Op.CHECK_NOT_EXISTS for mutation in mutations):
            return Abort("CheckNotExists needs an optimistic transaction; lock the key with the assertion NotExist")
    for mutation in mutations:
        if mutation.op not in _PREWRITTEN:
            return Abort(
                f"a prewrite cannot have the operation {Op(mutation.op).name} for key {readable_key(mutation.key)}"
            )
    if command.use_async_commit or command.try_one_pc:
        refusal = _check_commit_in_one_step(command)
        if refusal is not None:
            return refusal
    return _check_locking(command, mutations, safe_point)


def _check_commit_in_one_step(command: Prewrite) -> Abort | None:
    keys = {mutation.key for mutation in command.mutations if mutation.op != Op.CHECK_NOT_EXISTS}
    if command.primary not in keys:
        if command.try_one_pc and keys:
            return Abort("a one-phase commit needs all keys in one request, but the primary is missing")
        return None
    if command.use_async_commit and not command.try_one_pc:
        missing = keys - set(command.secondaries) - {command.primary}
        if missing:
            return Abort(f"secondaries of the asynchronous commit lack key {min(missing)!r}, which it would lose")
    return None


def check_conditional_write(command: ConditionalWrite, safe_point: int) -> Abort | None:
    """What is wrong with a conditional write."""
    mutations, clauses = command.mutations, command.clauses
    is_plain = not clauses.ttls_ms and not clauses.changes
    for at, mutation in enumerate(mutations):
        if is_plain and mutation.op in _CONDITIONAL:
            continue
        if mutation.op not in _CONDITIONAL or clauses.ttls_ms.get(at, 0) < 0:
            return Abort(f"a conditional write cannot have this operation or ttl for key {readable_key(mutation.key)}")
        if (change := clauses.changes.get(at)) is not None:
            if mutation.op == Op.INSERT:
                return Abort(f"key {readable_key(mutation.key)} cannot be both inserted and changed")
            if change.action not in (None, Action.REMOVE) and mutation.op != Op.PUT:
                return Abort(
                    f"the change of key {readable_key(mutation.key)} can add data, so its operation must be a put"
                )
            is_simple = change.expected is None and change.action in (None, Action.INCREMENT)
            if not is_simple and not clauses.wants_result:
                return Abort("a change that can read a long value must be alone, and ask for its result")
    if clauses.wants_result and (len(mutations) > 1 or 0 not in clauses.changes or clauses.has_conditions):
        return Abort("only a single change without conditions has a result")
    if clauses.has_conditions:
        rows = [len(clauses.values), *(scan.rows for scan in clauses.ranges)]
        if min(rows) < 0 or sum(rows) > CHECKED_ROWS_MAX or len(clauses.ranges) > RANGES_MAX:
            return Abort(f"conditions can have at most {CHECKED_ROWS_MAX} rows and {RANGES_MAX} ranges")
    return _check_locking(command, mutations, safe_point)


def check_pessimistic_lock(command: PessimisticLock, safe_point: int) -> Abort | None:
    """What is wrong with a request for pessimistic locks."""
    if command.lock_only_if_exists and not command.return_values:
        return Abort("lock_only_if_exists needs return_values")
    if command.force_lock and len(command.mutations) != 1:
        return Abort(f"WakeUpModeForceLock takes one key per request, not {len(command.mutations)}")
    if command.for_update_ts == 0:
        return Abort("a pessimistic lock needs a for_update_ts")
    return _check_locking(command, command.mutations, safe_point)


def _check_locking(command: Prewrite | PessimisticLock, mutations: list[Mutation], safe_point: int) -> Abort | None:
    start_ts = command.start_ts
    if not 0 < start_ts < MAX_TS:
        return Abort(f"start timestamp {start_ts} is not one of PD's")
    if start_ts < safe_point:
        return Abort(
            f"transaction {start_ts} {PASSED_BY_GC} (safe point {safe_point}). "
            "Begin it again, or keep versions for longer with PD's setting gc-life-time"
        )
    if command.for_update_ts == MAX_TS:
        return Abort(f"for_update_ts {command.for_update_ts} is not one of PD's timestamps")
    if command.lock_ttl > LOCK_TTL_MS_MAX:
        return Abort(f"a lock may live for {LOCK_TTL_MS_MAX} ms without a heartbeat, not {command.lock_ttl}")
    if len({mutation.key for mutation in mutations}) != len(mutations):
        return Abort("a request can lock each key once only")
    return None
