"""The rows of ``bench growth``, and its clients. Each of these runs in a process of its own."""

import random
import time
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import count
from typing import Any, NamedTuple

from bench.harness.demo import pause

import flaredb

ROW_BYTES = 8192
BATCH_ROWS = 100
TENANTS = 64
BULK_TIMEOUT_S = 60.0
BULK_TRIES = 10
CALL_PAUSE_S = 0.025
WRONG = "wrong or missing rows"
_NOISE = random.Random(1).randbytes(16 << 20)

_database = cache(flaredb.open)


class Call(NamedTuple):
    """A get or put of a single row."""

    kind: str
    number: int
    began_at_s: float
    took_s: float
    failure: str


def row_key(number: int) -> bytes:
    """The tenants take turns to append a batch."""
    return b"t%02d/row/%010d" % (number // BATCH_ROWS % TENANTS, number)


def single_key(number: int) -> bytes:
    """The key of a single put. These go to all tenants, and so to all regions."""
    return b"t%02d/single/%010d" % (number * 27 % TENANTS, number)


def value_of(number: int) -> bytes:
    """Half of it cannot be compressed."""
    half = ROW_BYTES // 2
    at = number * 40_009 % (len(_NOISE) - half)
    return _NOISE[at : at + half] + number.to_bytes(8) * (half // 8)


def load_batch(url: str, batch: int) -> list[str]:
    """Returns the failures."""
    rows = {row_key(number): value_of(number) for number in _numbers(batch)}
    return _with_retries(lambda: _database(url).put_many(rows, timeout=BULK_TIMEOUT_S))


def verify_tenant(url: str, batches: int, tenant: int) -> list[str]:
    """Compare all that was loaded for a tenant. Returns the failures."""
    expected = {row_key(number): number for batch in range(tenant, batches, TENANTS) for number in _numbers(batch)}
    return _with_retries(partial(_compare, url, b"t%02d/row/" % tenant, expected, set()))


def verify_puts(url: str, puts: Sequence[Call], tenant: int) -> list[str]:
    """The same for its single puts. One that has failed may be missing."""
    prefix = b"t%02d/single/" % tenant
    expected = {key: put.number for put in puts if (key := single_key(put.number)).startswith(prefix)}
    optional = {single_key(put.number) for put in puts if put.failure}
    return _with_retries(partial(_compare, url, prefix, expected, optional))


def call_singly(url: str, loaded_batches: Any, is_over: Any, calls: Any) -> None:
    """Get a loaded row and put a new one in turns, with the default timeout. Each Call goes to the queue ``calls``."""

    def call(kind: str, number: int) -> None:
        began_at_s, began_s, failure = time.time(), time.monotonic(), ""
        try:
            if kind == "put":
                db.put(single_key(number), value_of(number))
            elif db.get(row_key(number)) != value_of(number):
                failure = f"{WRONG}: {row_key(number)!r}"
        except flaredb.FlareDBError as error:
            failure = repr(error)
        calls.put(Call(kind, number, began_at_s, time.monotonic() - began_s, failure))
        pause(CALL_PAUSE_S)

    with flaredb.open(url) as db:
        for number in count():
            call("put", number)
            if loaded_batches.value:
                call("get", random.randrange(loaded_batches.value * BATCH_ROWS))
            if is_over.value:
                return


def _numbers(batch: int) -> range:
    return range(batch * BATCH_ROWS, (batch + 1) * BATCH_ROWS)


def _compare(url: str, prefix: bytes, expected: dict[bytes, int], optional: set[bytes]) -> str | None:
    left = dict(expected)
    rows = _database(url).scan(prefix=prefix, timeout=BULK_TIMEOUT_S)
    wrong = [key for key, value in rows if key not in left or value != value_of(left.pop(key))]
    wrong += left.keys() - optional
    return f"{WRONG}: {len(wrong)}, such as {wrong[0]!r}" if wrong else None


def _with_retries(work: Callable[[], str | None]) -> list[str]:
    """The errors of all tries, and what the last one has found wrong. Errors: FlareDBError after BULK_TRIES."""
    failures: list[str] = []
    while True:
        try:
            wrong = work()
        except flaredb.FlareDBError as error:
            failures.append(repr(error))
            if len(failures) == BULK_TRIES:
                raise
            pause(1)
        else:
            return [*failures, wrong] if wrong else failures
