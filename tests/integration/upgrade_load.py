"""Clients of today's version and of the former one, which work on the same keys while a cluster is upgraded."""

import contextlib
import os
import random
import subprocess
import sys
import threading
from collections import Counter
from functools import partial
from queue import SimpleQueue

import flaredb
from flaredb.client.core.limits import ClientOptions
from flaredb.client.raw.sync_client import Client
from tests.integration import former_client
from tests.integration.former_client import ACCOUNTS, database_works, outcome_of, table_works, transfer
from tests.patience import HANG_S

PAUSE_S = 1.0


class Load:
    """Each kind of work has a thread. At the end all that was acknowledged must be there.

    The threads pause between calls, and those that have made their progress wait for the others. Otherwise they would
    use all CPU time, and the quick kinds would take it from the transfers, which need several attempts.
    """

    def __init__(self, address, former, version):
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
        self._changed, self._is_over, self._goal = threading.Condition(), False, None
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
        shared = database_works(address, self._open) | table_works(address, self._open)
        self._former_outcomes = {name: SimpleQueue() for name in ("transfer", *shared)}
        calls = {name: partial(outcome_of, work) for name, work in (works | shared).items()}
        calls |= {f"former {name}": partial(self._ask_former, name) for name in self._former_outcomes}
        self._names = list(calls)
        self._threads = [threading.Thread(target=self._repeat, args=each) for each in calls.items()]
        self._follower = threading.Thread(target=self._follow_former)

    def __enter__(self):
        for thread in (self._follower, *self._threads):
            thread.start()
        return self

    def __exit__(self, kind, *_):
        with self._changed:
            self._is_over = True
            self._changed.notify_all()
        with self._open, self.db, self._raw, self._former:
            for thread in self._threads:
                thread.join()
            self._former.stdin.close()
            self._follower.join()
            if kind is None:
                assert not self._failed
                assert self._former.wait() == 0
                self._check_all()

    def await_progress(self):
        """Wait until each kind of work has succeeded twice more, so at least once in a call that begins from now on."""
        with self._changed:
            goal = self._goal = self._done + Counter(2 * self._names)
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._failed or self._done >= goal, HANG_S)
            self._goal = None
            self._changed.notify_all()  # so the next stop of a server meets calls of every kind
            assert not self._failed
            assert not goal - self._done

    def _repeat(self, name, call):
        while True:
            outcome = call()
            with self._changed:
                if outcome in ("done", "unknown"):
                    (self._done if outcome == "done" else self._unknown)[name] += 1
                else:
                    self._failed.append((name, outcome))
                self._changed.notify_all()
                self._await_turn(name)
                if self._is_over or self._failed:
                    return

    def _await_turn(self, name):
        if self._goal is None:
            self._changed.wait_for(lambda: self._is_over or self._goal, PAUSE_S)
        self._changed.wait_for(lambda: self._is_over or not self._goal or self._done[name] < self._goal[name])

    def _ask_former(self, name):
        with contextlib.suppress(BrokenPipeError):
            os.write(self._former.stdin.fileno(), f"{name}\n".encode())
        return self._former_outcomes[name].get()

    def _follow_former(self):
        for line in self._former.stdout:
            name, outcome = line.decode().strip().split(":", 1)
            self._former_outcomes[name].put(outcome)
        for outcomes in self._former_outcomes.values():
            outcomes.put("the program has ended")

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
