"""Clients with the real plans and driver, on two regions in memory. A test serves their requests one at a time."""

from copy import deepcopy

from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import AskPd, AskTimestamp, KeepVersions
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.local_latches import LocalLatches
from flaredb.client.core.txn.single_calls import SingleCalls, once
from flaredb.client.txn.cores import txn_core
from flaredb.testing.memory_txn import MemoryTransactions
from flaredb.txn.commands import ScanLock
from flaredb.txn.rows import encode_key
from tests.client.driving import TimedDriver, region, route

HALVES = (region(1, b"", encode_key(b"m")), region(2, encode_key(b"m"), b""))


class Stepped(TimedDriver):
    """A client. Its rows and its time are those of ``beside``, if that is given."""

    def __init__(self, beside=None, **options):
        super().__init__(**options)
        if beside is None:
            self.rows = MemoryTransactions(lambda: 1_000_000 + self.script.now_ms / 1000)
        else:
            self.rows, self.script, self.core.now_ms = beside.rows, beside.script, beside.core.now_ms
        self.txns = txn_core(self.core)
        self.txns.local.latches, self.txns.small_range_keys = LocalLatches(self.txns.now_ms), 1
        self.calls = SingleCalls(self.txns)

    def perform(self, step, run):
        self.asked.append((step, run))

    def apply(self, step):
        """What the servers make of a request."""
        if isinstance(step, AskPd):
            return self.txns.learn([route(each) for each in HALVES])
        if isinstance(step, AskTimestamp):
            return self.rows.timestamp()
        return 0 if isinstance(step, KeepVersions) else self.rows.answer(deepcopy(step.command))

    def serve(self, until, outcome_of=None):
        """Answer requests, and let time pass between them, until the condition holds."""
        end_ms = self.script.now_ms + 600_000
        while not until():
            assert self.script.now_ms < end_ms, "it never ends"
            if self.asked:
                step, run = self.asked.pop(0)
                run.answered((outcome_of or self.apply)(step))
            else:
                self.pass_time(max(self.timers[0][0] - self.script.now_ms, 0) if self.timers else 1_000)

    def serve_for(self, duration_ms, outcome_of=None):
        end_ms = self.script.now_ms + duration_ms
        self.serve(lambda: self.script.now_ms >= end_ms and not self.asked, outcome_of)

    def result(self, answer, outcome_of=None):
        self.serve(lambda: answer.done() and not self.asked, outcome_of)
        return answer.result(0)

    def do(self, plan):
        return self.result(self.run(plan))

    def transaction(self, pessimistic=False, serializable=True):
        return TxnOperations(self.txns, pessimistic, None, is_serializable=serializable)

    def write(self, pairs):
        self.do(once(self.txns, lambda txn: txn.put_many(pairs), None))

    def stored(self):
        """All rows, as a new client finds them."""
        reader, found = Stepped(self, timeout_ms=60_000), {}
        _, page = reader.calls.scan(ScanSpec(b"", b""), None, None)
        while rows := reader.do(page()):
            found.update(rows)
        return found

    def locks(self):
        return self.rows.answer(ScanLock(self.rows.timestamp())).locks
