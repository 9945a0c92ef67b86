"""What each recipe does as long as nothing fails: in memory, with a clock that the test sets."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest

from flaredb.errors import ConnectionError, RequestRefusedError
from flaredb.recipes import Cache, Counter, Election, LeaseLostError, Lock, Queue, RateLimiter, Semaphore
from flaredb.testing import AsyncMemoryClient
from tests.patience import HANG_S
from tests.recipes.conftest import Rig


def test_a_lock_has_one_holder_and_growing_tokens(rig: Rig) -> None:
    first, second = Lock(rig.db, b"l", name="a"), Lock(rig.db, b"l", name="b")
    with first as token:
        assert (first.token, first.is_held, second.holder()) == (token, True, "a")
        assert second.acquire(timeout=0) is None
        with pytest.raises(RuntimeError):
            first.acquire()
    assert (first.is_held, second.holder()) == (False, None)
    assert second.acquire(timeout=0) > token
    second.release()


def test_tokens_grow_if_their_counter_is_set_back_deleted_or_ahead(rig: Rig) -> None:
    lock, tokens = Lock(rig.db, b"l"), []
    for counter in (b"1", b"1", None, b"%d" % 2**62):
        rig.now_s += 0.001
        rig.db.compare_and_swap(b"l/token", rig.db.get(b"l/token"), counter)
        for _ in range(2):
            with lock as token:
                tokens.append(token)
    assert tokens == sorted(set(tokens))
    assert tokens[-3] < 2**53, "a double holds it"
    assert tokens[-1] == 2**62 + 2


def test_threads_share_a_lock(rig: Rig) -> None:
    lock = Lock(rig.db, b"l")
    inside: list[int] = []
    most: list[int] = []
    start = threading.Barrier(4)

    def work() -> None:
        start.wait()
        for _ in range(5):
            with lock as token:
                inside.append(token)
                most.append(len(inside))
                assert lock.is_held
                inside.remove(token)

    with ThreadPoolExecutor(4) as pool:
        for done in [pool.submit(work) for _ in range(4)]:
            done.result(HANG_S)
        assert (most, lock.holder()) == ([1] * 20, None)
        with lock as token:
            assert pool.submit(lock.acquire, 0.01).result(HANG_S) is None
            assert lock.is_held
            pool.submit(lock.release).result(HANG_S)
            assert lock.holder() is None
            assert lock.acquire(0) > token
    assert not [thread for thread in threading.enumerate() if thread.name == "flaredb-lease"]


@pytest.mark.thorough
def test_a_lock_that_was_lost_or_failed_can_be_taken_again(rig: Rig) -> None:
    lock = Lock(rig.db, b"l", ttl=1)
    first = lock.acquire()
    rig.now_s += 1
    assert lock.lost.wait(HANG_S)
    assert lock.acquire(timeout=HANG_S) > first
    lock.release()

    rig.db.put(b"l/token", b"no integer")
    with pytest.raises(RequestRefusedError):
        lock.acquire()
    rig.db.put(b"l/token", b"2")
    assert lock.holder() is None
    assert lock.acquire(timeout=0) > first
    lock.release()


@pytest.mark.thorough
def test_the_loss_of_a_lock_is_told(rig: Rig) -> None:
    late, next_one = Lock(rig.db, b"l", ttl=1), Lock(rig.db, b"l", ttl=1000)
    with contextlib.ExitStack() as work:
        token = work.enter_context(late)
        rig.now_s += 1
        assert next_one.acquire() > token
        assert late.lost.wait(HANG_S)
        assert not late.is_held
        with pytest.raises(LeaseLostError, match="others may have had it"):
            work.close()
    assert next_one.is_held
    next_one.release()


def test_a_semaphore_has_so_many_places(rig: Rig) -> None:
    holders = [Semaphore(rig.db, b"s", 2, ttl=100) for _ in range(3)]
    assert [holder.acquire(timeout=0) for holder in holders] == [True, True, False]
    holders[0].release()
    with holders[2]:
        assert not holders[0].acquire(timeout=0)
    holders[1].release()


@pytest.mark.thorough
def test_a_semaphore_that_threads_share_says_so(rig: Rig) -> None:
    semaphore = Semaphore(rig.db, b"s", 2)
    is_inside, may_end = threading.Event(), threading.Event()
    take = rig.db.compare_and_swap

    def take_slowly(*arguments: Any, **named: Any) -> Any:
        is_inside.set()
        may_end.wait(HANG_S)
        return take(*arguments, **named)

    rig.db.compare_and_swap = take_slowly  # type: ignore[method-assign]
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(semaphore.acquire)
        assert is_inside.wait(HANG_S)
        with pytest.raises(RuntimeError, match="make an object for each holder"):
            semaphore.acquire()
        may_end.set()
        assert first.result(HANG_S)
    semaphore.release()
    assert not list(rig.db.keys())


def test_an_election_replaces_its_leader(rig: Rig) -> None:
    stop, terms = threading.Event(), []
    both = threading.Barrier(2)

    def stand(name: str) -> None:
        election = Election(rig.db, b"e", name)

        def lead(lock: Lock) -> None:
            terms.append((name, lock.token, election.leader()))
            if len(terms) == 4:
                stop.set()

        both.wait()
        election.run(lead, stop)

    threads = [threading.Thread(target=stand, args=(name,)) for name in "ab"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    assert terms[0][1] < terms[1][1] < terms[2][1] < terms[3][1]
    assert all(name == leader for name, _, leader in terms)


def test_jobs_are_claimed_in_order_and_come_back(rig: Rig) -> None:
    queue, other = (Queue(rig.db, b"q/", deadline=10, tries_max=2) for _ in range(2))
    first, second = queue.put(b"1"), queue.put(b"2")
    job = queue.claim(0)
    assert job is not None
    assert (job.id, job.data, job.tries, len(queue)) == (first, b"1", 1, 2)
    late = other.claim(0)
    assert late is not None
    assert (late.id, other.claim(0)) == (second, None)
    job.done()
    rig.now_s += 10
    again = queue.claim(0)
    assert again is not None
    assert (again.id, again.tries, late.extend(10), again.extend(5)) == (second, 2, False, True)
    again.retry(after=3)
    assert other.claim(0) is None
    rig.now_s += 3
    assert other.claim(0) is None, "it was tried twice"
    assert (list(queue.dead_letters()), len(queue)) == ([(second, b"2")], 0)
    queue.revive(second)
    revived = other.claim(0)
    assert revived is not None
    assert (revived.data, revived.tries, list(queue.dead_letters())) == (b"2", 1, [])
    revived.done()
    assert [key for key in rig.db if not key.startswith((b"q/head/", b"q/tries-max"))] == [b"q/next"] * rig.is_raw


def test_numbers_that_cannot_work_are_refused_at_once(rig: Rig) -> None:
    makers: list[tuple[str, Callable[[int], object]]] = [
        ("ttl", lambda number: Lock(rig.db, b"l", ttl=number)),
        ("ttl", lambda number: Election(rig.db, b"l", "a", ttl=number)),
        ("ttl", lambda number: Semaphore(rig.db, b"l", 1, ttl=number)),
        ("count", lambda number: Semaphore(rig.db, b"l", number)),
        ("deadline", lambda number: Queue(rig.db, b"q/", deadline=number)),
        ("tries_max", lambda number: Queue(rig.db, b"q/", tries_max=number)),
        ("per", lambda number: RateLimiter(rig.db, b"r/", 1, number)),
        ("ttl", lambda number: Cache(rig.db, b"c/", ttl=number)),
    ]
    for name, make in makers:
        make(1)
        for number in (0, -1):
            with pytest.raises(ValueError, match=f"{name} must be at least 1, not {number}"):
                make(number)
    with pytest.raises(ValueError, match="limit must be at least 0"):
        RateLimiter(rig.db, b"r/", -1, 1)


def test_a_counter(rig: Rig) -> None:
    counter = Counter(rig.db, b"c")
    assert [counter.value, counter.add(), counter.add(-3), counter.value, counter.reset(), counter.value] == [
        0,
        1,
        -2,
        -2,
        -2,
        0,
    ]


def test_a_rate_has_a_limit(rig: Rig) -> None:
    limiter = RateLimiter(rig.db, b"r/", limit=2, per=10)
    assert [limiter.allow("a"), limiter.wait("a"), limiter.allow("a"), limiter.allow("a")] == [True, 0, True, False]
    assert limiter.allow("b")
    rig.now_s += 4
    assert limiter.wait("a") == 6
    rig.now_s += 6
    assert (limiter.wait("a"), limiter.allow("a")) == (0, True)


@dataclass
class Report:
    day: str
    lines: list[int]


def test_a_cache(rig: Rig) -> None:
    calls: list[str] = []

    @Cache(rig.db, b"cache/", ttl=60)
    def report(day: str, lines: int = 1) -> Report:
        """Makes a report."""
        calls.append(day)
        return Report(day, [7] * lines)

    assert report("mon") == report("mon") == Report("mon", [7])
    assert report("mon", lines=2) == Report("mon", [7, 7])
    assert (calls, report.__doc__) == (["mon", "mon"], "Makes a report.")
    report.forget("mon")
    report("mon")
    rig.now_s += 60
    report("mon")
    assert len(calls) == 4

    def fail(*_arguments: object, **_named: object) -> None:
        raise ConnectionError("away")

    rig.db.get = rig.db.get_dict = rig.db.put_many = fail  # type: ignore[method-assign]
    assert report("mon") == Report("mon", [7])
    assert len(calls) == 5


def test_what_a_cache_can_hold(rig: Rig) -> None:
    calls: list[object] = []

    @Cache(rig.db, b"cache/", ttl=60)
    def names(of: object) -> dict[int, str]:
        calls.append(of)
        return {2: "two", 1: "one"}

    @Cache(rig.db, b"cache/", ttl=60)
    def thing() -> object:
        return object()

    assert names({"b": 1, "a": 2}) == names({"b": 1, "a": 2}) == {1: "one", 2: "two"}
    assert len(calls) == 1
    assert names({1: 2, 3: 4}) == names({1: 2, 3: 4})
    assert len(calls) == 2
    with pytest.raises(TypeError, match="names cannot be cached for these arguments"):
        names(object())
    with pytest.raises(TypeError, match=r"the result of .*thing cannot be cached: .*object"):
        thing()


def test_recipes_refuse_the_client_for_asyncio() -> None:
    """Nothing would be locked, because nobody awaits its calls."""
    db: Any = AsyncMemoryClient()
    for make in (
        lambda: Lock(db, b"l"),
        lambda: Semaphore(db, b"s", 1),
        lambda: Queue(db, b"q/"),
        lambda: RateLimiter(db, b"r/", 1, 1),
        lambda: Counter(db, b"c"),
        lambda: Election(db, b"e", "a"),
        lambda: Cache(db, b"c/", ttl=1),
    ):
        with pytest.raises(TypeError, match="not one for asyncio"):
            make()


def test_functions_made_by_one_function_have_results_of_their_own(rig: Rig) -> None:
    cache = Cache(rig.db, b"cache/", ttl=60)

    def converter(rate: int) -> Any:
        @cache
        def convert(amount: int) -> int:
            return amount * rate

        return convert

    assert [converter(2)(10), converter(150)(10), converter(2)(10)] == [20, 1500, 20]


def test_a_method_cannot_be_cached(rig: Rig) -> None:
    class Shop:
        @Cache(rig.db, b"cache/", ttl=60)
        def price(self) -> int:
            return 5

    with pytest.raises(TypeError, match="price is a method"):
        Shop().price()


def test_a_cache_gives_the_first_caller_what_the_others_get(rig: Rig) -> None:
    @Cache(rig.db, b"cache/", ttl=60)
    def unannotated():  # type: ignore[no-untyped-def]
        return "mon", 1

    @Cache(rig.db, b"cache/", ttl=60)
    def wrong() -> int:
        return "text"  # type: ignore[return-value]

    assert [unannotated() for _ in range(2)] == [["mon", 1]] * 2
    with pytest.raises(TypeError, match=r"the result of .*wrong cannot be cached: Expected `int`, got `str`"):
        wrong()


def test_times_can_be_timedeltas(rig: Rig) -> None:
    minute = timedelta(minutes=1)
    with Lock(rig.db, b"l", ttl=minute), Semaphore(rig.db, b"s", 1, ttl=minute):
        assert [rig.db.ttl(b"l"), rig.db.ttl(b"s/0")] == pytest.approx([60, 60], abs=1)
    assert Election(rig.db, b"e", "a", ttl=minute).leader() is None
    limiter = RateLimiter(rig.db, b"r/", 1, minute)
    assert limiter.allow("a")
    assert limiter.wait("a") == pytest.approx(60, abs=1)
    assert Cache(rig.db, b"c/", ttl=minute)(lambda: 1)() == 1
    assert [rig.db.ttl(key) for key in rig.db.scan(prefix=b"c/", keys_only=True)] == pytest.approx([660, 60], abs=1)

    queue = Queue(rig.db, b"q/", deadline=minute)
    queue.put(b"job")
    job = queue.claim(timeout=0)
    assert job.extend(2 * minute)
    job.retry(after=minute)
    assert queue.claim(timeout=0) is None
    rig.now_s += 62
    assert queue.claim(timeout=HANG_S).tries == 2


@pytest.mark.parametrize(
    "make",
    [
        Lock,
        Queue,
        Counter,
        lambda db, key: Election(db, key, "a"),
        lambda db, key: Semaphore(db, key, 1),
        lambda db, key: RateLimiter(db, key, 1, 1),
        lambda db, key: Cache(db, key, ttl=1),
    ],
)
def test_a_key_that_is_text_is_refused_at_once(rig: Rig, make: Callable[..., object]) -> None:
    with pytest.raises(TypeError, match="must be bytes, not str: write b'name'"):
        make(rig.db, "name")


@pytest.mark.thorough
def test_the_recipes_for_asyncio_need_no_import_of_their_own() -> None:
    subprocess.run([sys.executable, "-c", "import flaredb; flaredb.recipes.aio.Lock"], check=True)
