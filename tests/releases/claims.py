"""A queue whose jobs the store has chosen for a worker. Each such claim leaves a receipt: a key without a value."""

from flaredb.cli.disk.directory import open_store
from flaredb.model.commands import DATA_CFS, TXN_CFS
from flaredb.recipes import Queue
from tests.patience import HANG_S
from tests.releases.database import LASTING_S

JOBS = [b"job %02d" % number for number in range(20)]
DONE, RUNNING = 10, 5


def queue_in(db):
    return Queue(db, b"jobs/", deadline=LASTING_S)


def write(db):
    queue = queue_in(db)
    for data in JOBS:
        queue.put(data)
    for number in range(DONE + RUNNING):
        job = queue.claim(HANG_S)
        assert job.data == JOBS[number]
        if number < DONE:
            job.done()


def count_receipts(store):
    """In the directory of a stopped store. Keys are stored in groups of eight bytes."""
    with open_store(store) as engine:
        return sum(b"jobs/cho\xffsen/" in key for cf in TXN_CFS for key, _ in engine.scan(DATA_CFS[cf], b"", None))


def check(db):
    queue = queue_in(db)
    assert not list(db.scan(prefix=b"jobs/chosen/"))
    assert queue.stats().running == RUNNING
    assert [queue.claim(HANG_S).data for _ in JOBS[DONE + RUNNING :]] == JOBS[DONE + RUNNING :]
    assert queue.claim(0) is None
