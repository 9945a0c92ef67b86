"""The gets, puts and transfers that `spread` and `store_costs` make on a database."""

import random
from collections.abc import Awaitable, Callable
from typing import Any

from flaredb import aio

KEYS = 20_000
VALUE = b"0" * 128
Operation = Callable[[], Awaitable[Any]]


def key_of(number: int) -> bytes:
    """The key of an account."""
    return b"key-%012d" % number


def single_call(db: Any, work: str) -> Operation:
    """A get or a put of a random key."""
    if work == "get":
        return lambda: db.get(key_of(random.randrange(KEYS)))
    return lambda: db.put(key_of(random.randrange(KEYS)), VALUE)


def transfer(db: aio.Database, work: str, isolation: Any) -> Operation:
    """A transfer between two random accounts."""

    async def move(txn: aio.Transaction) -> None:
        keys = [key_of(number) for number in random.sample(range(KEYS), 2)]
        source, target, *_ = await txn.get_many(keys if work == "transfer" else [*keys, b"fee"])
        await txn.put_many({keys[0]: b"%d" % (int(source or 0) - 1), keys[1]: b"%d" % (int(target or 0) + 1)})

    return lambda: db.run_transaction(move, isolation=isolation)
