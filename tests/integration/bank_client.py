"""A client that moves money until it is killed: python -m tests.integration.bank_client URL NAME."""

import random
import sys
from typing import Any

import flaredb
from flaredb.errors import ClientError, UndeterminedError

ACCOUNTS = [b"account/%02d" % number for number in range(20)]


def main(url: str, name: str) -> None:
    """Print "committed N", "unknown N" or "failed N" for transfer N, which also writes done/NAME/N."""
    rng = random.Random(name)
    with flaredb.open(url) as db:
        for number in range(1_000_000):

            def transfer(txn: Any, number: int = number) -> None:
                source, target = rng.sample(ACCOUNTS, 2)
                amount = rng.randint(0, 9)
                txn.put(source, b"%d" % (int(txn.get_for_update(source)) - amount))
                txn.put(target, b"%d" % (int(txn.get_for_update(target)) + amount))
                txn.put(b"done/%s/%06d" % (name.encode(), number), b"")

            try:
                db.run_transaction(transfer, pessimistic=rng.random() < 0.4)
                outcome = "committed"
            except UndeterminedError:
                outcome = "unknown"
            except ClientError:
                outcome = "failed"
            print(outcome, number, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
