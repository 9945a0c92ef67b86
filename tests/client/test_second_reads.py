"""A page or scan that was tried without a timestamp reads again within the same timeout."""

import pytest

from flaredb.client.core.steps import AskTimestamp, AskTxnStore
from flaredb.testing import MemoryDatabase
from flaredb.testing.memory import MemoryStore
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import MAX_TS
from tests.client.direct_rig import Note

REFUSAL_MS = 4_000
READS = {
    "scan": lambda db, _, **timeout: list(db.scan(prefix=b"k", limit=5, **timeout)),
    "page": lambda db, _, **timeout: db.page(b"k", **timeout).records,
    "table": lambda _, notes, **timeout: notes.page(**timeout).records,
    "index": lambda _, notes, **timeout: notes.index("author").page("Ada", **timeout).records,
    "feed": lambda _, notes, **timeout: notes.index("author").page(prefixes=["Ada", "Bob"], **timeout).records,
}


class SlowRefusals(MemoryStore):
    """Once ``refuses`` is set, the clients' clock moves only while a read without a timestamp is refused."""

    def __init__(self):
        super().__init__()
        self.refuses, self.dues = False, []

    def _outcome(self, core, step):
        outcome = super()._outcome(core, step)
        if self.refuses and isinstance(step, AskTimestamp | AskTxnStore):
            self.dues.append(step.due_ms)
        if self.refuses and isinstance(outcome, PairsAnswer) and step.command.version == MAX_TS:
            self.client_ms += REFUSAL_MS
            return PairsAnswer([], rest=b"")
        return outcome


@pytest.mark.parametrize("timeout", [None, 5])
@pytest.mark.parametrize("read", READS.values(), ids=READS)
def test_a_refusal_does_not_start_the_timeout_again(read, timeout):
    with MemoryDatabase(store := SlowRefusals()) as db:
        notes = db.table("notes", Note, key="id", indexes={"author": "author"})
        notes.put_many([Note(1, "Ada"), Note(2, "Bob")])
        db.put(b"k", b"v")
        expected = read(db, notes)
        core = db._client._core
        store.refuses, store.client_ms = True, (began_ms := core.now_ms())
        core.now_ms = core.txn.now_ms = lambda: store.client_ms
        assert read(db, notes, timeout=timeout) == expected
        assert store.client_ms == began_ms + REFUSAL_MS
        assert len(store.dues) >= 3
        assert max(store.dues) <= began_ms + (timeout * 1000 if timeout else core.options.timeout_ms)


def test_a_scan_of_no_rows_needs_no_client(monkeypatch):
    with MemoryDatabase() as db:
        monkeypatch.setattr(type(db), "_run", None)
        assert list(db.scan(prefix=b"k", limit=0)) == []
