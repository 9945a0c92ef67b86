"""Transactions of database clients that add to counters, read without a check, and take ids.

Each transaction of a group adds another power of four. So a sum tells whose adds it has, and how often.
"""

from collections.abc import Callable
from random import Random

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import prefix_end
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.sim.checks.serializability import Observed, Writers

PREFIXES = (b"d/counters/", b"x/counters/")
COUNTERS_OF_A_PREFIX = 2
TRANSACTIONS_OF_A_GROUP = 30
"""Their sum fits 64 bits."""


def count(txn: TxnOperations, record: Observed, rng: Random, more: Callable[[], Plan[None]]) -> Plan[None]:
    """Add to some counters, perhaps read some before or after, do ``more``, and commit. Errors: ClientError."""
    group, place = divmod(record.number, TRANSACTIONS_OF_A_GROUP)
    keys = [b"%b%04d/%d" % (prefix, group, number) for prefix in PREFIXES for number in range(COUNTERS_OF_A_PREFIX)]
    try:
        if rng.random() < 0.2:
            record.id = yield from txn.new_id()
        if rng.random() < 0.15:
            yield from _read(txn, record, rng.choice(keys), rng)
        yield from more()
        for key in rng.sample(keys, rng.choice((0, 1, 1, 2, 2, 3))):
            record.adds.append(key)
            yield from txn.add(key, 4**place)
        if rng.random() < 0.2:
            yield from _read(txn, record, rng.choice(keys), rng)
        if rng.random() < 0.2:
            yield from txn.unchecked().get_many(keys)
        yield from txn.commit()
    except ClientError:
        yield from txn.roll_back()
        raise


def read_and_add(record: Observed, rng: Random) -> Callable[[TxnOperations], Plan[None]]:
    """Work that reads a counter and adds to it. It uses no other key, so it is serializable in any isolation."""
    group, place = divmod(record.number, TRANSACTIONS_OF_A_GROUP)
    key = b"%b%04d/%d" % (rng.choice(PREFIXES), group, rng.randrange(COUNTERS_OF_A_PREFIX))
    record.adds = [key]

    def work(txn: TxnOperations) -> Plan[None]:
        found = yield from (_scan(txn, key) if rng.random() < 0.4 else txn.get_dict([key]))
        record.sums = [(key, _adders(key, int(found.get(key, 0))))]
        yield from txn.add(key, 4**place)

    return work


def _read(txn: TxnOperations, record: Observed, key: bytes, rng: Random) -> Plan[None]:
    own = 4 ** (record.number % TRANSACTIONS_OF_A_GROUP)
    if rng.random() < 0.4:
        prefix = key[:-1]
        found = yield from _scan(txn, prefix)
        keys = [prefix + b"%d" % number for number in range(COUNTERS_OF_A_PREFIX)]
    else:
        found = {key: (yield from rng.choice((txn.get, txn.get, txn.get_for_update))(key)) or b"0"}
        keys = [key]
    record.sums += [(key, _adders(key, int(found.get(key, 0)) - own * (key in record.adds))) for key in keys]


def read_all(txn: TxnOperations) -> Plan[dict[bytes, Writers]]:
    """Result: for each counter, the transactions whose adds it has."""
    rows = (yield from _scan(txn, PREFIXES[0])) | (yield from _scan(txn, PREFIXES[1]))
    return {key: _adders(key, int(value)) for key, value in rows.items()}


def _scan(txn: TxnOperations, prefix: bytes) -> Plan[dict[bytes, bytes]]:
    cursor = txn.cursor(ScanSpec(prefix, prefix_end(prefix)))
    found: dict[bytes, bytes] = {}
    while rows := (yield from txn.page(cursor)):
        found.update(rows)
    return found


def _adders(key: bytes, total: int) -> Writers:
    first = int(key.split(b"/")[2]) * TRANSACTIONS_OF_A_GROUP
    return tuple(first + place for place in range(TRANSACTIONS_OF_A_GROUP) for _ in range(total >> 2 * place & 3))
