"""The calls that ``python -m bench workers`` measures, as a program would write them for FlareDB and for PostgreSQL."""

import random
from dataclasses import dataclass
from itertools import count
from typing import Any

import flaredb
from flaredb.recipes import Queue

ACCOUNTS = 20_000
HOT_ACCOUNTS = 20
CUSTOMERS = 20
PAGE = 50
FIRST_ID = 1 << 40
"""Of the records that the first worker writes, which fills the table."""
FEED, FEED_CUSTOMERS = 20, 15
BATCH = 1_000
VALUE = b"x" * 100
CALL_SECONDS_MAX = 60


@dataclass
class Order:
    """A row of the table, which has a unique index of ``reference`` and an index of ``customer``."""

    id: int
    reference: str
    customer: int
    note: str


def account(number: int) -> bytes:
    """Its key. The value is the balance as text."""
    return b"a%08d" % number


class Calls:
    """Chooses the arguments, so that a worker's calls are alike on all sides."""

    def __init__(self, worker: int) -> None:
        self._chance = random.Random(worker)
        self._ids = count((worker + 1) * FIRST_ID)

    def transfer(self) -> None:
        self._move(*self._two_accounts(ACCOUNTS))

    def contended(self) -> None:
        self._move(*self._two_accounts(HOT_ACCOUNTS))

    def _move(self, payer: bytes, payee: bytes) -> None:
        raise NotImplementedError

    def _two_accounts(self, among: int) -> list[bytes]:
        return [account(number * (ACCOUNTS // among)) for number in self._chance.sample(range(among), 2)]

    def _account(self, below: int = ACCOUNTS) -> bytes:
        return account(self._chance.randrange(below))

    def _customer(self) -> int:
        return self._chance.randrange(CUSTOMERS)

    def _friends(self) -> list[int]:
        return self._chance.sample(range(CUSTOMERS), FEED_CUSTOMERS)

    def _orders(self, size: int) -> list[Order]:
        ids = (next(self._ids) for _ in range(size))
        return [Order(each, f"r{each}", each % CUSTOMERS, "x" * 60) for each in ids]

    def _pairs(self) -> list[tuple[bytes, bytes]]:
        return [(b"n%d" % next(self._ids), VALUE) for _ in range(BATCH)]


class FlareCalls(Calls):
    """Needs only what the last release has, since ``--before`` runs it with that."""

    def __init__(self, worker: int, url: str) -> None:
        super().__init__(worker)
        self._db = flaredb.open(url, timeout=CALL_SECONDS_MAX)
        self._producer, self._worker = Queue(self._db, b"jobs/"), Queue(self._db, b"jobs/")  # as in two programs
        self._table = self._db.table(
            "orders", Order, key="id", indexes={"reference": flaredb.Unique("reference"), "customer": "customer"}
        )

    def prepare(self) -> None:
        self._db.put_many(dict.fromkeys(map(account, range(ACCOUNTS)), b"0"))
        self._table.put_many(self._orders(4 * PAGE * CUSTOMERS))

    def check(self) -> None:
        assert sum(int(value or b"") for value in self._db.get_many(map(account, range(ACCOUNTS)))) == 0

    def close(self) -> None:
        self._db.close()

    def get(self) -> None:
        assert self._db.get(self._account()) is not None

    def put(self) -> None:
        self._db.put(self._account() + b"+", VALUE)

    def increment(self) -> None:
        self._db.increment(b"counter")

    def _move(self, payer: bytes, payee: bytes) -> None:
        def work(txn: flaredb.Transaction) -> None:
            txn.put_many(moved(txn.get_dict([payer, payee]), payer, payee))

        self._db.run_transaction(work)

    def queue(self) -> None:
        self._producer.put(VALUE)
        job = self._worker.claim(timeout=CALL_SECONDS_MAX)
        assert job is not None
        job.done()

    def insert(self) -> None:
        self._table.insert(*self._orders(1))

    def page(self) -> None:
        assert len(self._table.index("customer").page(self._customer(), limit=PAGE).records) == PAGE

    def feed(self) -> None:
        found = self._table.index("customer").page(prefixes=self._friends(), reverse=True, limit=FEED).records
        assert len(found) == FEED

    def scan(self) -> None:
        assert len(list(self._db.scan(start=self._account(ACCOUNTS - BATCH), limit=BATCH))) == BATCH

    def load(self) -> None:
        self._db.put_many(self._pairs())

    def load_table(self) -> None:
        self._table.put_many(self._orders(BATCH))


SCHEMA = """
CREATE TABLE pairs (key bytea PRIMARY KEY, value bytea);
CREATE TABLE counter (value bigint);
INSERT INTO counter VALUES (0);
CREATE TABLE jobs (id bigserial PRIMARY KEY, body bytea, claimed boolean DEFAULT false);
CREATE INDEX ON jobs (id) WHERE NOT claimed;
CREATE TABLE orders (id bigint PRIMARY KEY, reference text UNIQUE, customer integer, note text);
CREATE INDEX ON orders (customer, id);
"""
PUT = "INSERT INTO pairs VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
INSERT = "INSERT INTO orders VALUES (%(id)s, %(reference)s, %(customer)s, %(note)s)"
CLAIM = """
UPDATE jobs SET claimed = true
WHERE id = (SELECT id FROM jobs WHERE NOT claimed ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id, body
"""


class PostgresCalls(Calls):
    """Through psycopg 3, which prepares statements that are repeated. Only transfers pay for SERIALIZABLE."""

    def __init__(self, worker: int, url: str) -> None:
        import psycopg

        super().__init__(worker)
        self._db: Any = psycopg.connect(url, autocommit=True)
        self._db.isolation_level = psycopg.IsolationLevel.SERIALIZABLE  # of transaction() alone
        self._conflict = psycopg.errors.SerializationFailure

    def prepare(self) -> None:
        self._db.execute(SCHEMA)
        self._write_all(PUT, [(account(number), b"0") for number in range(ACCOUNTS)])
        self._write_all(INSERT, list(map(vars, self._orders(4 * PAGE * CUSTOMERS))))
        self._db.execute("ANALYZE pairs, orders")

    def check(self) -> None:
        rows = self._db.execute("SELECT value FROM pairs WHERE key = ANY(%s)", [list(map(account, range(ACCOUNTS)))])
        assert sum(int(value) for (value,) in rows) == 0

    def close(self) -> None:
        self._db.close()

    def get(self) -> None:
        assert self._db.execute("SELECT value FROM pairs WHERE key = %s", [self._account()]).fetchone()

    def put(self) -> None:
        self._db.execute(PUT, [self._account() + b"+", VALUE])

    def increment(self) -> None:
        self._db.execute("UPDATE counter SET value = value + 1 RETURNING value").fetchone()

    def _move(self, payer: bytes, payee: bytes) -> None:
        while True:
            try:
                with self._db.transaction():
                    rows = self._db.execute("SELECT * FROM pairs WHERE key IN (%s, %s)", [payer, payee]).fetchall()
                    for key, value in moved(dict(rows), payer, payee):
                        self._db.execute("UPDATE pairs SET value = %s WHERE key = %s", [value, key])
            except self._conflict:
                continue
            return

    def queue(self) -> None:
        self._db.execute("INSERT INTO jobs (body) VALUES (%s)", [VALUE])
        job = None
        while job is None:
            job = self._db.execute(CLAIM).fetchone()
        self._db.execute("DELETE FROM jobs WHERE id = %s", [job[0]])

    def insert(self) -> None:
        self._db.execute(INSERT, vars(self._orders(1)[0]))

    def page(self) -> None:
        query = f"SELECT * FROM orders WHERE customer = %s ORDER BY id LIMIT {PAGE}"
        assert len([Order(*row) for row in self._db.execute(query, [self._customer()]).fetchall()]) == PAGE

    def feed(self) -> None:
        query = f"SELECT * FROM orders WHERE customer = ANY(%s) ORDER BY id DESC LIMIT {FEED}"
        assert len([Order(*row) for row in self._db.execute(query, [self._friends()]).fetchall()]) == FEED

    def scan(self) -> None:
        query = f"SELECT * FROM pairs WHERE key >= %s ORDER BY key LIMIT {BATCH}"
        assert len(self._db.execute(query, [self._account(ACCOUNTS - BATCH)]).fetchall()) == BATCH

    def load(self) -> None:
        self._write_all(PUT, self._pairs())

    def load_table(self) -> None:
        self._write_all(INSERT, list(map(vars, self._orders(BATCH))))

    def _write_all(self, statement: str, rows: list[Any]) -> None:
        with self._db.pipeline(), self._db.cursor() as cursor:
            self._db.execute("BEGIN")
            cursor.executemany(statement, rows)
            self._db.execute("COMMIT")


def moved(balances: dict[bytes, bytes], payer: bytes, payee: bytes) -> list[tuple[bytes, bytes]]:
    """The new balances in key order, in which PostgreSQL's updates cannot deadlock."""
    return sorted([(payer, b"%d" % (int(balances[payer]) - 1)), (payee, b"%d" % (int(balances[payee]) + 1))])
