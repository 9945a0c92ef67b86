"""The processes of test_kills.py: ``python -m tests.client.tables.programs ROLE URL SEED``. Each step prints a line."""

from __future__ import annotations

import random
import sys
from contextlib import suppress
from dataclasses import dataclass, replace

import flaredb
from flaredb.errors import ClientError, CodecError, TableError
from tests.client.tables.issues import Issue, declare, issue

ROWS = 300
"""Of the project "web", which writers only update. They also put and delete rows of "app"."""


@dataclass
class Old:
    project: str
    number: int
    state: str


def write(db, chance):
    """Knows no index, and fewer fields."""
    old, new = declare(db, {}, Old), declare(db, {}, Issue)

    def work(txn):
        state, number = chance.choice(["open", "closed"]), chance.randrange(40)
        old.within(txn).update(("web", chance.randrange(ROWS)), lambda found: replace(found, state=state))
        if chance.random() < 0.3:
            old.within(txn).delete(("app", number))
        else:
            made = issue(number, project="app", slug=f"app-{number}-{state}", labels=chance.sample("abc", 2))
            new.within(txn).put(made, ttl=chance.choice([None, 1, 3600]))

    while True:
        isolation = chance.choice(["snapshot", "serializable"])
        try:
            db.run_transaction(work, isolation=isolation, pessimistic=chance.random() < 0.1)
            print("written", flush=True)
        except CodecError, TableError:
            raise
        except ClientError as error:
            if not error.retryable and not error.undetermined:
                raise


def build(db, _chance):
    declare(db).build_indexes(batch=20, progress=lambda done: print(done, flush=True))


def rewrite(db, _chance):
    def vote(found):
        return replace(found, votes=found.votes + 1, labels=[*found.labels, "voted"])

    declare(db, {}).rewrite("vote", vote, batch=20, progress=lambda done: print(done, flush=True))


if __name__ == "__main__":
    role, url, seed = sys.argv[1:]
    with flaredb.open(url, timeout=60) as db, suppress(BrokenPipeError):
        globals()[role](db, random.Random(seed))
