"""What the recorded databases of a release hold. ``write`` runs with that release, ``check`` with today's code."""

import math
import secrets
from datetime import datetime

from flaredb import codecs
from flaredb.recipes import Cache, Counter, Lock, Queue, RateLimiter
from tests.patience import HANG_S

LASTING_S = 25 * 365 * 86_400
ROWS = {b"db/plain": b"2", b"db/long": b"long" * 100, b"db/lasting": b"1", b"db/counter": b"7"}
CHANGES = [(b"db/long", ROWS[b"db/long"]), (b"db/plain", b"2"), (b"db/deleted", None)]
"""What happened behind the stored revision, which is in the middle of a transaction."""


def recipes(db):
    return (
        Lock(db, b"db-lock"),
        Queue(db, b"db-jobs/", deadline=LASTING_S, tries_max=1),
        Counter(db, b"db-visits"),
        RateLimiter(db, b"db-rates/", limit=1, per=LASTING_S),
    )


def cached(db):
    @Cache(db, b"db-cache/", ttl=LASTING_S)
    def answer(question: str) -> int:
        return secrets.randbits(60)

    return answer("why")


def write(db):
    db.put_many({b"db/plain": b"1", b"db/deleted": b"1"})
    db.put(b"db/lasting", b"1", ttl=LASTING_S)
    db.put(b"db-expired", b"1", ttl=0.001)
    with db.watch(prefix=b"db/") as watch:
        with db.transaction() as txn:
            txn.increment(b"db/counter", 7, ttl=LASTING_S)
            txn.put(b"db/long", ROWS[b"db/long"], ttl=LASTING_S)
            txn.put(b"db/plain", b"2")
        db.put(b"db-revision", watch.next(HANG_S).revision.encode())
    db.delete(b"db/deleted")
    db.view("db-view/", codecs.json(dict[str, datetime])).put("one", {"at": datetime(2025, 1, 1)})
    lock, queue, counter, limiter = recipes(db)
    with lock:
        counter.add(3)
    for data in (b"dead", b"claimed", b"waiting"):
        queue.put(data)
        if data == b"dead":
            queue.claim(HANG_S).retry()
            assert queue.claim(1) is None
        elif data == b"claimed":
            assert queue.claim(HANG_S).data == data
    assert limiter.allow("ada")
    db.put(b"db-answer", b"%d" % cached(db))


def check(db, *, has_history=True):
    """``has_history``: False after a restore, which ends watches."""
    assert dict(db.scan(prefix=b"db/")) == ROWS
    assert [key for key in ROWS if db.ttl(key) == math.inf] == [b"db/plain"]
    assert all(0 < db.ttl(key) < LASTING_S for key in ROWS if key != b"db/plain")
    assert db.get(b"db-expired") is None
    assert db.view("db-view/", codecs.json(dict[str, datetime])).get("one") == {"at": datetime(2025, 1, 1)}
    if has_history:
        with db.watch(prefix=b"db/", after=db.get(b"db-revision").decode()) as watch:
            db.put(b"db/today", b"1")
            events = [watch.next(HANG_S) for _ in range(len(CHANGES) + 1)]
        assert [(event.key, event.value) for event in events] == [*CHANGES, (b"db/today", b"1")]
    lock, queue, counter, limiter = recipes(db)
    with lock as token:
        assert token >= 2
        assert counter.add() == 4
    assert [data for _, data in queue.dead_letters()] == [b"dead"]
    assert (len(queue), queue.claim(HANG_S).data, queue.claim(0)) == (2, b"waiting", None)
    assert not limiter.allow("ada")
