"""The calls of workers_calls.py, as a program would write them for MongoDB and for etcd."""

from typing import Any

import grpc
from bench.applications.workers_calls import (
    ACCOUNTS,
    BATCH,
    CUSTOMERS,
    FEED,
    PAGE,
    VALUE,
    Calls,
    Order,
    account,
    moved,
)
from bench.harness import etcd_client
from bench.harness.mongo_cluster import mongo_client


class MongoCalls(Calls):
    """Through PyMongo. Keys are text, because MongoDB sorts bytes by their length first."""

    def __init__(self, worker: int, url: str) -> None:
        from pymongo import UpdateOne
        from pymongo.read_concern import ReadConcern

        super().__init__(worker)
        self._update, self._snapshot = UpdateOne, ReadConcern("snapshot")
        self._client = mongo_client(url)
        self._session = self._client.start_session()
        self._kv, self._jobs, self._table = (self._client.bench[name] for name in ("pairs", "jobs", "orders"))

    def prepare(self) -> None:
        self._jobs.create_index(["claimed", "_id"])
        self._table.create_index("reference", unique=True)
        self._table.create_index(["customer", "_id"])
        self._kv.insert_many({"_id": account(number).decode(), "value": b"0"} for number in range(ACCOUNTS))
        self._kv.insert_one({"_id": "counter", "value": 0})
        self._table.insert_many(self._documents(4 * PAGE * CUSTOMERS))

    def check(self) -> None:
        assert sum(map(int, self._balances(*map(account, range(ACCOUNTS))).values())) == 0

    def close(self) -> None:
        self._client.close()

    def get(self) -> None:
        assert self._kv.find_one({"_id": self._account().decode()})

    def put(self) -> None:
        value = b"%0*d" % (len(VALUE), next(self._ids))  # MongoDB would not write an equal value again
        self._kv.replace_one({"_id": self._account().decode() + "+"}, {"value": value}, upsert=True)

    def increment(self) -> None:
        assert self._kv.find_one_and_update({"_id": "counter"}, {"$inc": {"value": 1}})

    def _move(self, payer: bytes, payee: bytes) -> None:
        def work(session: Any) -> None:
            pairs = moved(self._balances(payer, payee, session=session), payer, payee)
            updates = [self._update({"_id": key.decode()}, {"$set": {"value": value}}) for key, value in pairs]
            self._kv.bulk_write(updates, session=session)

        self._session.with_transaction(work, read_concern=self._snapshot)

    def queue(self) -> None:
        self._jobs.insert_one({"body": VALUE, "claimed": False})
        job = None
        while job is None:
            job = self._jobs.find_one_and_update({"claimed": False}, {"$set": {"claimed": True}}, sort=[("_id", 1)])
        self._jobs.delete_one({"_id": job["_id"]})

    def insert(self) -> None:
        self._table.insert_one(*self._documents(1))

    def page(self) -> None:
        rows = self._table.find({"customer": self._customer()}).sort("_id").limit(PAGE)
        assert len([Order(*row.values()) for row in rows]) == PAGE

    def feed(self) -> None:
        rows = self._table.find({"customer": {"$in": self._friends()}}).sort("_id", -1).limit(FEED)
        assert len([Order(*row.values()) for row in rows]) == FEED

    def scan(self) -> None:
        rows = self._kv.find({"_id": {"$gte": self._account(ACCOUNTS - BATCH).decode()}}).sort("_id").limit(BATCH)
        assert len(rows.batch_size(BATCH + 1).to_list()) == BATCH  # in one response, which also closes the cursor

    def load(self) -> None:
        self._kv.insert_many([{"_id": key.decode(), "value": value} for key, value in self._pairs()])

    def load_table(self) -> None:
        self._table.insert_many(self._documents(BATCH))

    def _balances(self, *keys: bytes, session: Any = None) -> dict[bytes, bytes]:
        rows = self._kv.find({"_id": {"$in": [key.decode() for key in keys]}}, session=session)
        return {row["_id"].encode(): row["value"] for row in rows}

    def _documents(self, size: int) -> list[dict[str, Any]]:
        orders = self._orders(size)
        return [{"_id": o.id, "reference": o.reference, "customer": o.customer, "note": o.note} for o in orders]


class EtcdCalls(Calls):
    """Blocking gRPC calls to the leader, with the requests of etcd_client.py. ``load`` serves only ``--rows``."""

    def __init__(self, worker: int, url: str) -> None:
        super().__init__(worker)
        self._channel = grpc.insecure_channel(url.removeprefix("etcd://"))
        self._put, self._range, self._txn = etcd_client.methods(self._channel)

    def prepare(self) -> None:
        self._write_all([(account(number), b"0") for number in range(ACCOUNTS)])

    def check(self) -> None:
        rows = self._range(etcd_client.pair(account(0), account(ACCOUNTS))).kvs
        assert sum(int(row.value) for row in rows if not row.key.endswith(b"+")) == 0

    def close(self) -> None:
        self._channel.close()

    def get(self) -> None:
        assert len(self._range(etcd_client.pair(self._account())).kvs) == 1

    def put(self) -> None:
        self._put(etcd_client.pair(self._account() + b"+", VALUE))

    def _move(self, payer: bytes, payee: bytes) -> None:
        while True:
            responses = self._txn(etcd_client.gets([payer, payee])).responses
            found = {row.key: row.value for each in responses for row in each.range.kvs}
            changes = [(key, found[key], value) for key, value in moved(found, payer, payee)]
            if self._txn(etcd_client.swaps(changes)).succeeded:
                return

    def scan(self) -> None:
        first = self._chance.randrange(ACCOUNTS - BATCH)  # without an end, etcd would count all later keys
        rows = self._range(etcd_client.pair(account(first), account(first + BATCH)) + etcd_client.limit(BATCH)).kvs
        assert len([(row.key, row.value) for row in rows]) == BATCH

    def load(self) -> None:
        self._write_all(self._pairs())

    def _write_all(self, pairs: list[tuple[bytes, bytes]]) -> None:
        for first in range(0, len(pairs), etcd_client.WRITES_MAX):
            self._txn(etcd_client.puts(pairs[first : first + etcd_client.WRITES_MAX]))
