"""Clients of today's version and of the former one, which work on the same keys while a cluster is upgraded."""

import contextlib
import os
import random
import subprocess
import sys
import threading
from collections import Counter
from functools import partial

import flaredb
from flaredb.client.core.limits import ClientOptions
from flaredb.client.sync_client import Client
from flaredb.local.waiting import wait_until
from tests.integration import former_client
from tests.integration.former_client import ACCOUNTS, database_works, repeat, table_works, transfer
from tests.patience import HANG_S


class Load:
    """Each kind of work has a thread. At the end all that was acknowledged must be there."""

    def __init__(self, address, former, version, *, with_database=False, with_tables=False):
        """``with_database``: both versions also use ttls, watches and a Lock. ``with_tables``: and a table."""
        self._open = contextlib.ExitStack()
        self.db = flaredb.open(address, timeout=HANG_S)
        self._raw = Client(address, options=ClientOptions(timeout_ms=60_000, idempotent=True))
        self._former = subprocess.Popen(
            [sys.executable, "-P", former_client.__file__, address, version],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | former,
        )
        self._rng = random.Random(1)
        self._is_over = threading.Event()
        self._done, self._unknown, self._failed = Counter(), Counter(), []
        works = {
            "raw": self._put_raw,
            "puts": self._put_and_get,
            "serializable": lambda: self._transfer(False),
            "pessimistic": lambda: self._transfer(True),
            "hot": lambda: self.db.increment(b"hot"),
            "also hot": lambda: self.db.increment(b"hot"),
            "sums": self._check_sum,
        }
        shared = database_works(address, self._open) if with_database else {}
        if with_tables:
            shared |= table_works(address, self._open)
        works |= shared
        self._names = [*works, *(f"former {name}" for name in ("transfer", *shared))]
        self._threads = [
            threading.Thread(target=repeat, args=(work, self._is_over, partial(self._note, name)))
            for name, work in works.items()
        ]
        self._threads.append(threading.Thread(target=self._follow_former))

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind, *_):
        self._is_over.set()
        with self._open, self.db, self._raw, self._former:
            self._former.stdin.close()
            for thread in self._threads:
                thread.join()
            if kind is None:
                assert not self._failed
                assert self._former.wait() == 0
                self._check_all()

    def await_progress(self, steps=3):
        """Wait until each kind of work has succeeded some more times."""
        before = self._done.copy()
        wait_until(lambda: self._failed or all(self._done[at] >= before[at] + steps for at in self._names), HANG_S)
        assert not self._failed
        assert not [name for name in self._names if self._done[name] < before[name] + steps]

    def _note(self, name, outcome):
        if outcome in ("done", "unknown"):
            (self._done if outcome == "done" else self._unknown)[name] += 1
        else:
            self._failed.append((name, outcome))

    def _follow_former(self):
        for line in self._former.stdout:
            self._note(*line.decode().strip().split(":", 1))
        if not self._is_over.is_set():
            self._failed.append(("former", "has ended"))

    def _put_raw(self):
        self._raw.put_many({letter + b"%06d" % self._done["raw"]: b"1" for letter in (b"A", b"z")})

    def _put_and_get(self):
        number = b"%06d" % self._done["puts"]
        for key in (b"B" + number, b"y"):
            self.db.put(key, number)
            assert self.db.get(key) == number

    def _transfer(self, locks):
        self.db.run_transaction(lambda txn: transfer(txn, locks, self._rng), pessimistic=locks, timeout=HANG_S)

    def _check_sum(self):
        assert sum(int(value or b"0") for value in self.db.get_many(ACCOUNTS)) == 0

    def _check_all(self):
        self._check_sum()
        for client, name, letter in ((self._raw, "raw", b"A"), (self._raw, "raw", b"z"), (self.db, "puts", b"B")):
            found = dict(client.scan(prefix=letter, limit=None))
            assert found.keys() >= {letter + b"%06d" % number for number in range(self._done[name])}
        for key, names in (
            (b"hot", ["hot", "also hot"]),
            (b"transfers", ["serializable", "pessimistic", "former transfer"]),
        ):
            done, unknown = (sum(counts[name] for name in names) for counts in (self._done, self._unknown))
            assert done <= int(self.db.get(key)) <= done + unknown
