"""orders_app.py on PostgreSQL. Each call of a table is one statement, and ``update`` is two."""

import time
from collections.abc import Callable, Sequence
from typing import Any

from bench.applications.orders_app import SCHEMAS, Scale, Shop, Tables

RETRY_SECONDS_MAX = 30
"""As in FlareDB's ``run_transaction``."""

Key = tuple[int, ...]


class PostgresShop(Shop):
    """Through psycopg 3, which prepares statements that are repeated."""

    def __init__(self, url: str, scale: Scale) -> None:
        import psycopg

        self.scale = scale
        # A sequential scan of a small table would make a serializable transaction depend on all of its rows.
        self._db: Any = psycopg.connect(url, autocommit=True, options="-c enable_seqscan=off")
        self._db.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
        self._conflicts = psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected
        self._tables = {name: _Table(self._db, name, schema.key) for name, schema in SCHEMAS.items()}

    def load(self) -> None:
        for name, schema in SCHEMAS.items():
            columns = "".join(f"{column} bigint, " for column in schema.columns)
            self._db.execute(f"DROP TABLE IF EXISTS {name}")
            self._db.execute(f"CREATE TABLE {name} ({columns}PRIMARY KEY ({', '.join(schema.key)}))")
            for index in schema.indexes.values():
                self._db.execute(f"CREATE INDEX ON {name} ({', '.join(index)})")
        super().load()

    def run[T](self, work: Callable[[Tables], T]) -> T:
        end_s = time.monotonic() + RETRY_SECONDS_MAX
        while time.monotonic() < end_s:
            try:
                with self._db.transaction():
                    return work(lambda name, _: self._tables[name])
            except self._conflicts:
                continue
        raise TimeoutError

    def close(self) -> None:
        self._db.close()


class _Table:
    """The calls of FlareDB's tables that the application makes. A query gives values for the first of ``searched``."""

    def __init__(self, db: Any, name: str, searched: Sequence[str]) -> None:
        self._db = db
        self._name = name
        self._schema = SCHEMAS[name]
        self._matches = [f"{column} = %s::bigint" for column in searched]

    def index(self, name: str) -> _Table:
        return _Table(self._db, self._name, self._schema.indexes[name])

    def get(self, key: Key) -> Any:
        (row,) = self.scan(key)
        return row

    def get_many(self, keys: list[Key]) -> list[Any]:
        """Pre: the keys differ only in their last field."""
        among = f"{self._schema.key[-1]} = ANY(%s::bigint[])"
        return self._select([*self._matches[:-1], among], [*keys[0][:-1], [key[-1] for key in keys]])

    def scan(self, prefix: Key, reverse: bool = False, limit: int = 0) -> list[Any]:
        return self._select(self._matches[: len(prefix)], prefix, "DESC" if reverse else "ASC", limit)

    def insert(self, row: Any) -> None:
        self._insert([row], "")

    def put(self, row: Any) -> None:
        self.put_many([row])

    def put_many(self, rows: list[Any]) -> None:
        key = self._schema.key
        changes = ", ".join(f"{column} = excluded.{column}" for column in self._schema.columns[len(key) :])
        self._insert(rows, f"ON CONFLICT ({', '.join(key)}) DO " + (f"UPDATE SET {changes}" if changes else "NOTHING"))

    def update(self, key: Key, change: Callable[[Any], Any]) -> None:
        self.put(change(self.get(key)))

    def delete(self, key: Key) -> None:
        self._db.execute(f"DELETE FROM {self._name} WHERE {' AND '.join(self._matches)}", key)

    def _select(self, where: list[str], values: Sequence[Any], direction: str = "ASC", limit: int = 0) -> list[Any]:
        order = ", ".join(f"{column} {direction}" for column in self._schema.key)
        query = f"SELECT * FROM {self._name} WHERE {' AND '.join(where)} ORDER BY {order} LIMIT {limit or 'ALL'}"
        return [self._schema.row(*row) for row in self._db.execute(query, values).fetchall()]

    def _insert(self, rows: list[Any], on_conflict: str) -> None:
        arrays = [[getattr(row, column) for row in rows] for column in self._schema.columns]
        places = ", ".join("%s::bigint[]" for _ in arrays)
        self._db.execute(f"INSERT INTO {self._name} SELECT * FROM unnest({places}) {on_conflict}", arrays)
