"""The most contended keys of all stores, and the transactions that hold locks."""

from collections.abc import Iterable
from typing import Any

from flaredb.model.contention import KEY_BYTES_MAX, KeyContention, ranked
from flaredb.model.holds import LOCKS, Cause, Hold, name_of_txn
from flaredb.model.notation import readable_key
from flaredb.status.clients import printable
from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import Page, ask_stores, items_in, status_addresses

SHOWN_MAX = 20


def ask_all_stores(pd: Pd, path: str) -> Iterable[Page]:
    """Errors: PdUnreachable, PdRefused."""
    return ask_stores(status_addresses(pd.stores_if_any(), pd.hosts), path, pd.tls).values()


def contended_keys(pages: Iterable[Page]) -> list[KeyContention]:
    """Add up the stores' responses to /contention, the most contended key first."""
    return ranked(contention_in(each) for page in pages for each in items_in(page))


def contention_in(found: dict[str, Any]) -> KeyContention:
    """An item of a store's or PD's page."""
    return KeyContention(bytes.fromhex(found["key_hex"]), found["conflicts"], found["lock_waits"], found["waited_ms"])


def contention_json(each: KeyContention) -> dict[str, Any]:
    """An item of PD's page. ``key`` is for people, and has no control characters."""
    label = printable(readable_key(each.key, alone=True)) + "..." * (len(each.key) >= KEY_BYTES_MAX)
    counts = {"conflicts": each.conflicts, "lock_waits": each.lock_waits, "waited_ms": each.waited_ms}
    return {"key": label, "key_hex": each.key.hex(), **counts}


def lock_holds(pages: Iterable[Page]) -> list[Hold]:
    """The stores' responses to /lock-holders, the oldest transaction first."""
    found = [each for page in pages for each in items_in(page)]
    by_txn = {each["start_ts"]: each for each in sorted(found, key=lambda each: bool(each["client"]))}
    holds = []
    for start_ts, each in sorted(by_txn.items()):
        what = f"holds the lock on key {readable_key(bytes.fromhex(each['key_hex']))}"
        holds.append(Hold(LOCKS, Cause.TRANSACTION, each["age_s"], False, name_of_txn(start_ts), each["client"], what))
    return holds
