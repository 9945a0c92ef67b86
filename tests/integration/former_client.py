"""A program of the former version: it moves money until its input ends. It prints a line for each commit."""

import random
import select
import sys

import flaredb

ACCOUNTS = [b"A/1", b"A/2", b"z/1", b"z/2"]


def transfer(txn, pessimistic, rng):
    """Move 1 between two accounts, and count that."""
    read = txn.get_for_update if pessimistic else txn.get
    changes = dict(zip(rng.sample(ACCOUNTS, 2), (-1, 1), strict=True)) | {b"transfers": 1}
    for key, change in sorted(changes.items()):
        txn.put(key, b"%d" % (int(read(key) or b"0") + change))


def main(address):
    assert not hasattr(flaredb, "open"), "the former version runs"
    rng = random.Random(2)
    with flaredb.connect(address, timeout=60) as db:
        while not select.select([sys.stdin], [], [], 0.2)[0]:
            locks = rng.random() < 0.5
            try:
                db.run_transaction(lambda txn, locks=locks: transfer(txn, locks, rng), pessimistic=locks, timeout=60)
            except flaredb.errors.UndeterminedError:
                print("unknown", flush=True)
            else:
                print("done", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
