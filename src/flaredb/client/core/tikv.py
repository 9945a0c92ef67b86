"""Finds out whether raw calls go to TiKV, before a call that TiKV would get wrong (docs/reference/tikv.md).

TiKV up to 8.5 skips ``delete`` in a compare-and-swap and writes an empty value. Without storage.enable-ttl, its store
crashes when it is asked for a ttl. A client checks each of these once, by a request that changes nothing.
"""

from flaredb.client.core.errors import (
    NotSupportedError,
    RequestRefusedError,
    TimeoutError,
    TtlNotEnabledError,
    UndeterminedError,
    shown,
)
from flaredb.client.core.history import History
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan
from flaredb.model.commands import MODIFY, SWAP_EXPIRING, Operation, Write

_NO_ACTION = 255
_FLAREDB_SAYS = ("flaredb.modify:", "FlareDB")  # the names of the call and of the product, not a wording
_TIKV_SAYS = ("Coprocessor plugin is disabled", "No registered coprocessor")


def note_refusal(core: Core, error: RequestRefusedError) -> None:
    """Learn from the refusal of a call of FlareDB's own."""
    if any(words in str(error) for words in _TIKV_SAYS):
        core.is_tikv = True


def is_tikv(core: Core, key: bytes, deadline_ms: int) -> Plan[bool]:
    """Result: True unless the stores show that they are FlareDB's. Errors: ClientError; nothing was applied."""
    if core.is_tikv is None:
        if core.cache.find(key, core.now_ms()) is None:
            yield from core.locate(key, deadline_ms, History(core.now_ms()))
        if not core.cluster_id:  # there are no servers
            return False
        refusal = yield from _refusal_of(core, (MODIFY, 0, key, _NO_ACTION, b"", 0), deadline_ms)
        if refusal is None or any(words in str(refusal) for words in _FLAREDB_SAYS):
            core.is_tikv = False
        elif isinstance(refusal, NotSupportedError) or any(words in str(refusal) for words in _TIKV_SAYS):
            core.is_tikv = True
        else:
            raise refusal  # of the key, for example
    return core.is_tikv


def has_expiry(core: Core, key: bytes, deadline_ms: int) -> Plan[bool]:
    """Result: whether raw values can expire in this cluster. Errors: ClientError; nothing was applied."""
    if not (yield from is_tikv(core, key, deadline_ms)):
        return True
    if core.has_expiry is None:
        absent = core.rng.randbytes(32)  # no key has this value
        refusal = yield from _refusal_of(core, (SWAP_EXPIRING, 0, key, absent, absent, 1_000), deadline_ms)
        if refusal is not None and not isinstance(refusal, TtlNotEnabledError):
            raise refusal
        core.has_expiry = refusal is None
    return core.has_expiry


def require_conditional_delete(core: Core, key: bytes, deadline_ms: int) -> Plan[None]:
    """Errors: NotSupportedError on TiKV."""
    if (yield from is_tikv(core, key, deadline_ms)):
        raise NotSupportedError(
            f"TiKV cannot delete a raw key depending on its value, so {shown(key)} is unchanged: use delete, swap in a "
            "value that stands for none, or use a transaction",
            key=key,
        )


def _refusal_of(core: Core, operation: Operation, deadline_ms: int) -> Plan[RequestRefusedError | None]:
    """Send a write that cannot take effect. Result: the refusal, if any."""
    key = operation[2]
    command = Write([operation], len(key))
    try:
        yield from core.call_with_retry(key, lambda _region: command, deadline_ms, idempotent=True)
    except RequestRefusedError as error:
        return error
    except UndeterminedError as error:
        text = f"no store has answered in time for key {shown(key)} (tried: {error.history}); nothing was applied"
        raise TimeoutError(text, key=key, region_id=error.region_id, history=error.history) from None
    return None
