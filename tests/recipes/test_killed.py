"""Recipes keep their promises while stores are killed: real processes, threads as clients."""

import threading
import time
from collections.abc import Callable, Iterator

import pytest

import flaredb
from flaredb import ClientOptions
from flaredb.errors import ClientError
from flaredb.recipes import Cache, Counter, Election, LeaseLostError, Lock, Queue, RateLimiter, Semaphore
from flaredb.testing import Cluster
from tests.marks import nightly_after
from tests.patience import HANG_S

JOBS = 60
PLACES = 2
ALLOWED = 5


class Fenced:
    """What a lock protects: it refuses the tokens of holders that were replaced."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self.tokens: list[int] = []

    def write(self, token: int) -> bool:
        with self._mutex:
            if self.tokens and token <= self.tokens[-1]:
                return False
            self.tokens.append(token)
            return True


class Crew:
    """Threads, each with a client of its own, that run until ``stop`` is set."""

    def __init__(self, cluster: Cluster, connect=flaredb.connect) -> None:
        self.connect = lambda **options: connect(cluster.url, **options)
        self.stop = threading.Event()
        self.errors: list[BaseException] = []
        self.threads: list[threading.Thread] = []

    def add(self, count: int, work: Callable[[flaredb.Client], None]) -> None:
        def run() -> None:
            with self.connect() as db:
                while not self.stop.is_set():
                    try:
                        work(db)
                    except ClientError, LeaseLostError:
                        continue  # a store was killed
                    except BaseException as error:
                        self.errors.append(error)
                        return

        self.threads += [threading.Thread(target=run) for _ in range(count)]

    def __enter__(self) -> Crew:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        for thread in self.threads:
            thread.join(HANG_S)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """A cluster for one test: each kills a store, and two lost ones of three would end all writes."""
    with Cluster(stores=3) as cluster:
        yield cluster


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("connect", nightly_after(1, [flaredb.open, flaredb.connect]))
def test_locks_queues_and_counters_through_a_killed_store(cluster: Cluster, connect) -> None:
    crew = Crew(cluster, connect)
    resource = Fenced()
    done, given_up = set[bytes](), set[bytes]()
    added = {"sure": 0, "perhaps": 0}
    enough = threading.Event()

    def hold(db: flaredb.Client) -> None:
        lock = Lock(db, b"lock", ttl=3)
        with lock as token:
            assert resource.write(token) or not lock.is_held, "two hold the lock"

    def work(db: flaredb.Client) -> None:
        job = Queue(db, b"queue/", deadline=2, tries_max=100).claim(timeout=1)
        if job is None:
            return
        if job.tries == 1 and int(job.data) % 10 == 0:
            given_up.add(job.data)  # this worker dies
            return
        done.add(job.data)
        job.done()
        if len(done) == JOBS:
            enough.set()

    def count(db: flaredb.Client) -> None:
        try:
            Counter(db, b"counter").add()
            added["sure"] += 1
        except ClientError as error:
            added["perhaps"] += error.undetermined

    crew.add(3, hold)
    crew.add(3, work)
    crew.add(1, count)
    with crew.connect(options=ClientOptions(timeout_ms=60_000)) as db:
        queue = Queue(db, b"queue/")
        with crew:
            for number in range(JOBS):
                queue.put(b"%d" % number)
                if number == JOBS // 2:
                    cluster.kill(cluster.leader(b"lock"))
            assert enough.wait(HANG_S), f"{JOBS - len(done)} jobs are left"
        assert not crew.errors
        assert done == {b"%d" % number for number in range(JOBS)} >= given_up != set()
        assert len(resource.tokens) > 5
        assert added["sure"] <= Counter(db, b"counter").value <= added["sure"] + added["perhaps"]


@pytest.mark.process
@pytest.mark.thorough
def test_elections_semaphores_limits_and_caches_through_a_killed_store(cluster: Cluster) -> None:
    crew = Crew(cluster)
    terms = Fenced()
    holds: list[tuple[float, float]] = []
    allowed: list[int] = []
    squares: list[int] = []
    killed = threading.Event()
    enough = threading.Event()

    def stand(db: flaredb.Client) -> None:
        over = threading.Event()

        def lead(term: Lock) -> None:
            assert terms.write(term.token) or not term.is_held, "two lead"
            over.set()

        Election(db, b"leader", "candidate", ttl=3).run(lead, over)

    def hold(db: flaredb.Client) -> None:
        with Semaphore(db, b"places", PLACES, ttl=3):
            began_s = time.monotonic()
            crew.stop.wait(0.02)
            ended_s = time.monotonic()
        holds.append((began_s, ended_s))  # not if the place was lost
        if killed.is_set() and len(holds) > 20 and len(terms.tokens) > 10:
            enough.set()

    def try_and_compute(db: flaredb.Client) -> None:
        @Cache(db, b"squares/", ttl=3600)
        def square(number: int) -> int:
            return number * number

        squares.append(square(len(squares)))
        squares[-1] = square(len(squares) - 1)
        if RateLimiter(db, b"tries/", ALLOWED, per=3600).allow("ada"):
            allowed.append(1)

    crew.add(3, stand)
    crew.add(3, hold)
    crew.add(1, try_and_compute)
    with crew:
        cluster.kill(cluster.leader(b"leader"))
        killed.set()
        assert enough.wait(HANG_S), f"{len(holds)} holds, {len(terms.tokens)} terms"
    assert not crew.errors
    for began_s, _ in holds:
        assert sum(begin <= began_s < end for begin, end in holds) <= PLACES
    assert len(allowed) <= ALLOWED
    assert squares == [number * number for number in range(len(squares))]
