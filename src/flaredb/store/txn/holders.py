"""Which of the transactions that contention.py remembers still hold their locks."""

from collections.abc import Iterator

from flaredb.engine.base import BadBlock
from flaredb.store.state import StoreState
from flaredb.txn.rows import encode_key
from flaredb.txn.versions import lock_on


def lock_holders(store: StoreState) -> Iterator[tuple[int, bytes, str]]:
    """The start_ts, a locked key and the client of each. The client is "" if another leader has granted the lock."""
    for start_ts, (key, client) in store.contention.holders.items():
        encoded = encode_key(key)
        if (region := store.region_map.find(encoded)) is None:
            continue
        try:
            lock, range_records = lock_on(store.engine, encoded), store.peers[region.id].range_records
        except BadBlock:  # the next request for the key reports the damage
            continue
        ranges = (
            [*range_records.protecting.covering(encoded), *range_records.deleting.covering(encoded)]
            if range_records
            else []
        )
        if (lock is not None and lock.start_ts == start_ts) or any(record.start_ts == start_ts for record in ranges):
            yield start_ts, key, client
