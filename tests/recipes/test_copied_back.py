"""The keys of a queue are copied back from a backup, while its workers have gone on."""

import pytest

from flaredb.recipes import Queue
from tests.patience import HANG_S

LETTERS = [b"%02d" % number for number in range(20)]


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    """Their length follows the speed of the machine."""
    monkeypatch.setattr("flaredb._sync.recipes.database_claims.CHECK_PAUSES", 0)
    monkeypatch.setattr("flaredb._sync.recipes.database_claims.SLOW_CHECK_S", HANG_S)


def new_queue(shop):
    return Queue(shop.db, b"q/", deadline=100_000, tries_max=1)


def lost_jobs(shop):
    for letter in LETTERS:
        new_queue(shop).put(letter)
    rows = dict(shop.db.scan(b"q/", b"q/tries-max"))
    shop.db.delete_range(prefix=b"q/")
    shop.now_s += 20
    assert new_queue(shop).claim(0) is None
    assert shop.db.count(prefix=b"q/head/")
    return rows


@pytest.mark.thorough
def test_a_worker_that_would_wait_finds_them(shop):
    shop.db.put_many(lost_jobs(shop))
    assert new_queue(shop).claim(HANG_S).data == LETTERS[0]
    assert [new_queue(shop).claim(0).data for _ in LETTERS[1:]] == LETTERS[1:]


@pytest.mark.thorough
def test_a_worker_that_is_never_idle_finds_them(shop, monkeypatch):
    monkeypatch.setattr("flaredb._sync.recipes.database_claims.SWEEP_S", 0)
    shop.db.put_many(lost_jobs(shop))
    queue = new_queue(shop)
    for _ in range(30):
        queue.put(b"new")
    assert {queue.claim(0).data for _ in range(22)} == {b"new", *LETTERS}


def test_workers_that_look_only_once_find_them_within_a_minute(shop):
    shop.db.put_many(lost_jobs(shop))
    shop.now_s += 60
    assert [new_queue(shop).claim(0).data for _ in LETTERS] == LETTERS


@pytest.mark.thorough
def test_a_place_waits_an_hour_for_its_job(shop):
    rows = list(lost_jobs(shop).items())
    shop.db.put_many(dict(rows[:20]))
    shop.now_s += 60
    assert new_queue(shop).claim(0) is None
    shop.db.put_many(dict(rows[20:-1]))
    shop.now_s += 4000
    for _ in range(19):
        new_queue(shop).claim(0).done()
    assert new_queue(shop).claim(0) is None
    assert shop.db.count(prefix=b"q/due/") == 0


def test_a_claimed_job_stays_with_its_worker(shop):
    new_queue(shop).put(b"letter")
    rows = dict(shop.db.scan())
    job = new_queue(shop).claim(0)
    shop.db.put_many(rows)
    assert new_queue(shop).claim(0) is None
    assert job.extend(10)
