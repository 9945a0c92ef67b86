"""Each kind of write to one row, by a program that declares no index. The last release can run them too."""

from contextlib import suppress
from dataclasses import replace
from functools import cache

from flaredb.client.core.txn.reads import read_leases
from flaredb.errors import ConflictError
from tests.client.tables.issues import declare, issue


def _changed(**fields):
    return lambda table, n: table.update(("web", n), lambda old: replace(old, **fields))


def _replace(table, n):
    table.delete(("web", n))
    table.insert(issue(n, project="app"))


WRITES = {
    "update": lambda table, n: table.put(issue(n, slug=f"new{n}", state="closed", labels=["b", "c"])),
    "clear": _changed(slug=None, labels=[]),
    "vote": _changed(votes=1),
    "move": _changed(project="zoo"),
    "delete": lambda table, n: table.delete(("web", n)),
    "delete_range": lambda table, n: table.delete_range("web", start=n, end=n + 1),
    "insert": lambda table, n: table.insert(issue(n, project="app", slug=f"app{n}", labels=["a"])),
    "give_slug_away": _replace,
    "expire": lambda table, n: table.expire(("web", n), 7200),
    "persist": lambda table, n: table.expire(("web", n), None),
}
_open = []
_table = cache(lambda db, name: declare(db, {}, name=name))


def write(db, name, kind, number):
    """As a call of the table, which has the shortest commits."""
    WRITES[kind](_table(db, name), number)


def begin(db, name, kind, number, mode):
    _open.append(txn := db.transaction(**mode))
    WRITES[kind](_table(db, name).within(txn), number)


def commit(_db):
    """True if it has committed under a lease."""
    with suppress(ConflictError):
        (txn := _open.pop()).commit()
        return bool(txn._operations.txn.attempt.leased)
    return False


def always_lease(_db):
    read_leases.USES_PER_S_MIN = 0
