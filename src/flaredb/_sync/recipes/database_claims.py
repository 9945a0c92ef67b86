"""Generated from recipes/aio/database_claims.py by scripts/gen_sync_calls.py: change that file instead."""

import contextlib
import random
import secrets
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from msgspec import msgpack

from flaredb import Database, Transaction
from flaredb._sync.interface.clients import check_write, read_once, take_first
from flaredb._sync.recipes.calls import Alarm, seconds_until
from flaredb._sync.recipes.database_jobs import CLAIMED_MAX, DatabaseJobs
from flaredb._sync.recipes.tries_limit import TriesLimit
from flaredb.client.interface import Plan, ScanSpec, now_s, prefix_end
from flaredb.client.interface.plans import KEYS_ONLY, Guess, TxnOperations
from flaredb.errors import ClientError, ConflictError, LockTimeoutError, TransactionError
from flaredb.recipes.claims import Claim
from flaredb.recipes.job_states import ID_AT, SECOND, State, place_at, reason_in, state_in, ts_after, ts_of
from flaredb.recipes.threads import whole
from flaredb.txn.clauses import Take

LAG_S = 5
"""The head stays so far behind the present, so that commits under way rarely conflict with it."""

SWEEP_S = 1.0
"""How often a busy worker looks from the head on, for jobs that were committed behind its own position."""

HORIZON_S = 5
"""How far a waiting worker looks ahead for jobs that will be due."""

WAIT_S_MAX = 30
"""After so long a worker polls although it has had no turn, and so notices an outage."""

EVENTS_MAX = 256
"""A worker that has missed more changes polls, instead of reading them all."""

PAGE_JOBS, RUN_JOBS = 16, 8
"""A poll reads so many places. Workers that race spread over as many runs of places."""

MISSES_MAX = 7
"""After so many, only every 64th claim asks the store to choose a job."""

CHECK_PAUSES = 50
"""A poll behind the head passes deleted keys, so the pause after it is this many times as long as it took."""

SLOW_CHECK_S = 0.2
"""After a longer one all workers pause, until the key ``checked`` expires."""

CHECK_S = 60
"""Workers that are too short-lived for such a poll take one when the head enters another period of this length."""

MISSING_S = 3600
"""How long a place waits for its job, which a copy in key order brings later."""

DEADLINE_PASSED = "its worker did not finish before the deadline"
OVERTAKEN = "another worker was quicker"


class _Offer(NamedTuple):
    """A place, and the values at ``ts`` that its claim depends on."""

    ts: int
    place: bytes
    is_listed: bool
    state: bytes | None
    data: bytes | None


class _Poll(NamedTuple):
    """What a worker has seen at one timestamp."""

    ts: int
    head: bytes | None
    """None: it has begun further on."""

    due: list[bytes]
    ahead: list[bytes]
    """The places that are not due yet."""

    end: bytes
    """How far it has looked."""

    untried: list[bytes]
    """The places of the due jobs, without that of ``offer``."""

    offer: _Offer | None


def _ends_of_keys(
    txn: TxnOperations, prefix: bytes, low: bytes, high: bytes | None, limit: int, reverse: bool = False
) -> Plan[list[bytes]]:
    """What follows ``prefix`` in the first keys from ``low`` up to ``high``."""
    end, found = prefix_end(prefix) if high is None else prefix + high, list[bytes]()
    cursor = txn.cursor(ScanSpec(prefix + low, end, limit=limit, reverse=reverse, projection=KEYS_ONLY))
    while prefix + low < end and not cursor.finished:
        found += [key.removeprefix(prefix) for key, _ in (yield from txn.page(cursor))]
    return found


class _Search:
    """How far one ``claim`` has got."""

    def __init__(self, start: bytes | None) -> None:
        self.start = start
        """Where to look next; None: at the head."""
        self.is_idle = False
        """It has waited, or the claim before it has."""
        self.ts, self.seen_s = 0, now_s()
        """The timestamp by which it tells the time, and when it saw that."""
        self.ahead: set[bytes] = set()
        self.end = b""
        """It knows the places before this one: ``ahead`` has those that it has yet to try."""

    def note(self, place: bytes, is_listed: bool, ts: int) -> None:
        """Take a change of due/."""
        if not is_listed:
            self.ahead.discard(place)
        elif place < self.end:
            self.ahead.add(place)
        if ts > self.ts + (now_s() - self.seen_s) * SECOND:  # most changes are old when its turn comes
            self.ts, self.seen_s = ts, now_s()

    @property
    def next_s(self) -> float:
        """In how many seconds the next job will be due, as far as known."""
        return (ts_of(min(self.ahead, default=self.end)) - self.ts) / SECOND - (now_s() - self.seen_s)


class DatabaseClaims(DatabaseJobs):
    """See Queue."""

    def __init__(self, db: Database, prefix: bytes, deadline: float, limit: TriesLimit) -> None:
        super().__init__(db, prefix, deadline, limit)
        self._receipt = prefix + b"chosen/"
        self._checked = prefix + b"checked"
        self._check_s = 0.0
        """When to look behind the head again."""
        self._position: bytes | None = None
        """Where this object found its last job."""
        self._known_head, self._head_s = b"", 0.0
        """The head as last read, and when an idle worker reads it again."""
        self._has_waited = False
        """In its last claim."""
        self._sweep_s = 0.0
        self._crowded_until_s = 0.0
        """Other workers have reached for the same job a moment ago."""
        self._random = random.SystemRandom()
        self._run: list[bytes] = []
        """The rest of its last run, in reverse. Nothing is reserved: other workers can claim these jobs."""
        self._misses = self._polls_left = 0
        """How often in a row the store has chosen no job, and how many claims do not ask it because of that."""

    # ------------------------------------------------ claiming

    def claim(self, claims: list[Claim], due_s: float | None) -> float:
        """Wait until a job is claimed and added to ``claims``, or until ``due_s``. Returns when it last woke up."""
        check_write(self._db)
        awake_s, search = now_s(), _Search(self._position)
        alarm = Alarm(self._db, self._due, prefix_end(self._due))
        search.is_idle, self._has_waited = self._has_waited and seconds_until(due_s, 1) > 0, False
        if search.is_idle:  # it will probably wait again, and then needs only one poll
            alarm.set()
            search.start = None
        elif self._take_chosen(claims) or self._take_from_run(claims):
            return awake_s
        while True:
            if now_s() >= self._sweep_s:
                search.start = None
            is_from_head = search.start is None
            try:
                if self._poll(claims, search, alarm.is_set):
                    return awake_s
            except LockTimeoutError:  # a large commit of jobs is under way
                if seconds_until(due_s, 1) <= 0:
                    return awake_s
                continue
            if seconds_until(due_s, 1) <= 0:
                if is_from_head:
                    return awake_s
                search.start = None
            elif not alarm.is_set:
                alarm.set()
                search.start = None
            else:
                self._wait(search, alarm, now_s() + seconds_until(due_s, WAIT_S_MAX))
                awake_s, search.is_idle, self._has_waited = now_s(), True, True
                if search.start and search.ahead and self._ask_store(claims, search.start):
                    return awake_s

    def _wait(self, search: _Search, alarm: Alarm, due_s: float) -> None:
        """Return when it is this worker's turn to claim a job, or to look further ahead."""
        while (left_s := due_s - now_s()) > 0:
            events = alarm.wait_in_turn(max(0, search.next_s) + 0.002, left_s)
            if len(events) > EVENTS_MAX:
                alarm.set()
                break
            if alarm.is_blind:
                break
            for event in events:
                search.note(event.key.removeprefix(self._due), event.value is not None, event.commit_ts)
            if search.next_s <= 0:
                search.start = search.start and min([search.start, *search.ahead])
                return
        search.start = None

    def _poll(self, claims: list[Claim], search: _Search, looks_ahead: bool) -> bool:
        """Claim a job that is due, from ``search.start`` on. False if there is none."""
        while True:
            is_sweep = search.start is None and now_s() >= self._sweep_s
            start = search.start or (self._known_head if search.is_idle and now_s() < self._head_s else None)
            checks = looks_ahead or 0 < self._sweep_s <= now_s()
            with self._sweeping() if is_sweep else contextlib.nullcontext():
                poll = read_once(self._db, partial(self._look, start=start, looks_ahead=looks_ahead))
            search.ts, search.seen_s, search.ahead, search.end = poll.ts, now_s(), set(poll.ahead), poll.end
            head, due = poll.head, poll.due
            if head is not None:
                self._known_head, self._head_s = head, now_s() + HORIZON_S
                if is_sweep:
                    new = self._move_head(head, due, search.ts)
                    checks |= ts_of(new) // (CHECK_S * SECOND) > ts_of(head) // (CHECK_S * SECOND)
                if checks and self._move_head_back(head):
                    self._head_s = 0
                    continue
            self._position = search.start = due[0] if due else place_at(search.ts)
            if self._take_one(claims, poll, is_sweep):
                return True
            if not due:
                self._misses, self._polls_left = 0, 1  # an empty queue says nothing of the store's choice
                return False
            search.start = due[-1] + b"\x00"

    @contextlib.contextmanager
    def _sweeping(self) -> Iterator[None]:
        """The other tasks that claim meanwhile must not sweep too, or their polls would slow each other down."""
        try:
            self._sweep_s = now_s() + self._timeout  # a process that is forked meanwhile never sees the end
            yield
        finally:
            self._sweep_s = now_s() + SWEEP_S

    def _look(self, txn: TxnOperations, start: bytes | None, looks_ahead: bool) -> Plan[_Poll]:
        ts, head = (yield from txn.begin()), None
        if start is None:
            head = b"".join((yield from _ends_of_keys(txn, self._head, b"", None, 1, reverse=True)))
        end = place_at(ts + (HORIZON_S * SECOND if looks_ahead else 1))
        limit = PAGE_JOBS * (RUN_JOBS if self._is_crowded else 1)
        places = yield from _ends_of_keys(txn, self._due, start or head or b"", end, limit)
        due = [place for place in places if ts_of(place) <= ts]
        untried = [place for place in due if place[ID_AT:]]
        # Neither a write nor the store's choice comes between this and the claim.
        is_next = head is None and self._misses and 0 < len(untried) == len(due)
        offer = (yield from self._read_offer(txn, self._pick(untried, False), is_listed=True)) if is_next else None
        return _Poll(ts, head, due, places[len(due) :], places[-1] if len(places) == limit else end, untried, offer)

    @property
    def _is_crowded(self) -> bool:
        return now_s() < self._crowded_until_s

    def _take_chosen(self, claims: list[Claim]) -> bool:
        """Let the store choose a job, so that workers do not race. Where that fails, it is tried ever more rarely."""
        self._polls_left -= 1
        if self._polls_left >= 0 or self._position is None or now_s() >= self._sweep_s:
            return False
        misses = min(self._misses + 1, MISSES_MAX)  # those of simultaneous claims count as one
        self._misses = 0 if self._ask_store(claims, self._position) else misses
        self._polls_left = (1 << self._misses >> 1) - 1
        return bool(claims)

    def _ask_store(self, claims: list[Claim], start: bytes) -> bool:
        with contextlib.suppress(ConflictError, LockTimeoutError):
            whole(self._take_first, claims, start)
        return bool(claims)

    def _take_first(self, claims: list[Claim], start: bytes) -> None:
        """Claim the first job from ``start`` on that is due, if it is small and has not been tried."""
        owner, new = secrets.token_hex(8).encode(), b""

        def make(ts: int) -> tuple[bytes, Take]:
            nonlocal new
            new = place_at(ts_after(ts, self._deadline), number=int(owner[:8], 16))
            inserts = [(self._due + new, b"job"), (self._state, State(new + b"*", 1, owner).encoded())]
            places = self._due + min(start, place_at(ts)), self._due + place_at(ts + 1), len(self._due) + ID_AT
            return self._receipt + owner, Take(self._receipt, prefix_end(self._state), *places, self._job, inserts)

        def find(txn: TxnOperations) -> Plan[tuple[bytes, bytes] | None]:
            for job_id in (yield from _ends_of_keys(txn, self._due + new, b"", None, PAGE_JOBS)):
                _, state, data = yield from txn.get_many(self._keys_of(new + job_id))
                if state_in(state).owner == owner and data is not None:
                    return job_id, data
            return None

        result = take_first(self._db, make)
        if result:
            entry, data = msgpack.decode(result)
            self._position, job_id = entry.removeprefix(self._due), entry[len(self._due) + ID_AT :]
        elif result is not None and (found := read_once(self._db, find)) is not None:
            job_id, data = found
        else:
            return
        self._note_claim(claims, Claim(job_id, data, 1, owner), State(new + job_id, 1, owner))

    def _take_from_run(self, claims: list[Claim]) -> bool:
        """Claim the next job of the last run. If another worker has got there, the run is left to that one."""
        with contextlib.suppress(IndexError, ConflictError, LockTimeoutError):
            if now_s() < self._sweep_s:
                offer = read_once(self._db, partial(self._read_offer, place=self._run.pop()))
                if whole(self._take, claims, offer):
                    return True
        self._run = []
        return False

    def _take_one(self, claims: list[Claim], poll: _Poll, is_sweep: bool) -> bool:
        """Claim one of the jobs that a poll has found."""
        offer, times = poll.offer, {place_at(ts_of(place)) for place in poll.due if place[ID_AT:]}
        if pins := times.intersection(poll.due):  # their jobs have come
            self._db.delete_many([self._due + pin for pin in pins])
        if offer is None and poll.untried and self._take_chosen(claims):
            return True
        while offer is not None or poll.untried:
            try:
                if offer is None:
                    offer = read_once(self._db, partial(self._read_offer, place=self._pick(poll.untried, is_sweep)))
                if whole(self._take, claims, offer):
                    return True
            except ConflictError, LockTimeoutError:
                self._crowded_until_s = now_s() + SWEEP_S
            offer, is_sweep = None, False
        return False

    def _pick(self, places: list[bytes], is_sweep: bool) -> bytes:
        """Remove the place to try next. A sweep tries the oldest job."""
        if is_sweep or not self._is_crowded:
            return places.pop(0)
        at = self._random.randrange(0, len(places), size := max(1, len(places) // PAGE_JOBS))
        self._run = places[at + 1 : at + size][::-1]
        return places.pop(at)

    def _read_offer(self, txn: TxnOperations, place: bytes, is_listed: bool = False) -> Plan[_Offer]:
        """``is_listed``: the same transaction has found the place."""
        *listed, state, data = yield from txn.get_many(self._keys_of(place)[is_listed:])
        return _Offer(txn.txn.start_ts, place, listed != [None], state, data)

    def _keys_of(self, place: bytes) -> list[bytes]:
        return [self._due + place, self._state + place[ID_AT:], self._job + place[ID_AT:]]

    def _take(self, claims: list[Claim], offer: _Offer) -> bool:
        """Claim a job. False if its place has only been tidied up. Errors: also ConflictError."""
        job_id, owner = offer.place[ID_AT:], secrets.token_hex(8).encode()
        if not offer.is_listed:
            raise ConflictError(OVERTAKEN)
        if offer.state is None and offer.data is not None:  # whoever has changed the job since has written its state
            state = State(place_at(ts_after(offer.ts, self._deadline), job_id), 1, owner)
            guess = Guess({self._due + offer.place: None, **self._rows_of(state)}, start_ts=offer.ts)
            if not self._db._write_if(guess, None, self._timeout):
                raise ConflictError(OVERTAKEN)
            self._note_claim(claims, Claim(job_id, offer.data, 1, owner), state)
        elif (taken := self._take_again(offer.place, owner)) is not None:
            self._note_claim(claims, *taken)
        return bool(claims)

    def _note_claim(self, claims: list[Claim], claim: Claim, state: State) -> None:
        claims.append(claim)
        if len(self._claimed) >= CLAIMED_MAX:
            self._claimed.clear()
        self._claimed[claim.owner] = state

    def _take_again(self, place: bytes, owner: bytes) -> tuple[Claim, State] | None:
        """Claim a job that has been tried, or tidy up its place."""
        job_id = place[ID_AT:]
        with self._db.transaction(isolation="snapshot") as txn:
            txn.join().make_one_call()
            keys = [*self._keys_of(place), self._reason + job_id, self._limit.key]
            listed, state, data, noted, limit = txn.get_many(keys)
            if listed is None:
                raise ConflictError(OVERTAKEN)
            known = state_in(state)
            if known.place not in (b"", place) and txn.get(self._due + known.place):
                txn.delete(self._due + place)  # a former place was copied back
                return None
            if data is None:
                self._postpone(txn, place, listed)
                return None
            tries = known.tries + 1
            failed_try, reason = reason_in(noted if known.tries else None)
            if known.owner and failed_try != known.tries:
                reason = DEADLINE_PASSED
                self._note(txn, job_id, known.tries, reason)
            if tries > self._limit.of(limit):
                self._remove(txn, job_id, place, with_reason=False)
                txn.put(self._dead + job_id, data)
                return None
            claimed = State(place_at(ts_after(txn.start_ts, self._deadline), job_id), tries, owner)
            self._move(txn, place, claimed)
        return Claim(job_id, data, tries, owner, reason), claimed

    def _postpone(self, txn: Transaction, place: bytes, listed: bytes) -> None:
        """Move a place whose job is missing. Its value gets the timestamp at which that was first seen."""
        job_id, since = place[ID_AT:], int(listed.removeprefix(b"job") or txn.start_ts)
        missing_s = (txn.start_ts - since) / SECOND
        if missing_s > MISSING_S:
            self._remove(txn, job_id, place)
        else:
            txn.delete(self._due + place)
            txn.put(self._due + place_at(ts_after(txn.start_ts, max(SWEEP_S, missing_s)), job_id), b"job%d" % since)

    # ------------------------------------------------ the head

    def _move_head(self, head: bytes, due: list[bytes], ts: int) -> bytes:
        """Move the head up to the first job, if that is worth a write and nobody is in the way. Returns the aim."""
        new = min([*due[:1], place_at(max(0, ts - LAG_S * SECOND))])
        if new <= head or (new not in due and ts_of(new) - ts_of(head) < LAG_S * SECOND):
            return head
        with contextlib.suppress(TransactionError), self._db.transaction(isolation="serializable") as txn:
            has_moved = (head and not txn.get(self._head + head)) or txn.count(*self._heads_after(head))
            if not has_moved and not txn.count(self._due + head, self._due + new):
                txn.delete(self._head + head)
                txn.put(self._head + new, b"head")
        return new

    def _move_head_back(self, head: bytes) -> bool:
        """Move the head to the first job behind it. False if there is none, or if it is too early to look again."""
        if not head or now_s() < self._check_s or self._db.get(self._checked):
            return False
        began_s = now_s()
        self._check_s = began_s + SWEEP_S
        with contextlib.suppress(ClientError):  # the jobs ahead can still be claimed
            for first in self._db.scan(self._due, self._due + head, keys_only=True, limit=1):
                with self._db.transaction(isolation="snapshot") as txn:
                    new = self._head + first.removeprefix(self._due)
                    txn.delete_many([key for key, _ in txn.scan(new, prefix_end(self._head))])
                    txn.put(new, b"head")
                return True
        took_s = now_s() - began_s
        pause_s = min(CHECK_PAUSES * took_s, 10 * CHECK_S)
        self._check_s += pause_s
        if took_s > SLOW_CHECK_S:
            with contextlib.suppress(ClientError):
                self._db.put(self._checked, b"slow", ttl=pause_s)
        return False
