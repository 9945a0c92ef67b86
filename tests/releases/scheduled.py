"""A queue with a stored limit of tries, and jobs that have keys and times."""

from datetime import UTC, datetime

from flaredb.recipes import Queue
from tests.patience import HANG_S
from tests.releases.database import LASTING_S

PAST = datetime(2020, 1, 1, tzinfo=UTC)


def write(db):
    queue = Queue(db, b"jobs/", deadline=LASTING_S, tries_max=1)
    queue.put(b"dead", key="dead")
    queue.claim(HANG_S).retry()
    queue.put(b"running", key="running", at=PAST)
    assert queue.claim(HANG_S).data == b"running"
    queue.put(b"ready", key="ready", at=PAST)


def check(db):
    queue = Queue(db, b"jobs/")
    for key in ("running", "ready"):
        queue.put(b"again", key=key)
    assert queue.stats()[:4] == (1, 0, 1, 1)
    [(dead, _)] = queue.dead_letters()
    assert (queue.revive(dead), queue.put(b"again", key="dead")) == (True, dead)
    for data in (b"ready", b"dead"):
        job = queue.claim(HANG_S)
        assert job.data == data
        job.retry()
    assert (queue.claim(0), queue.stats().dead, db.count(prefix=b"jobs/key/")) == (None, 2, 1)
