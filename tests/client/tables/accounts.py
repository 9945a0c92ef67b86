"""Three versions of a program, with the migrations of the guide: a rename, a change of unit, and a new field."""

from __future__ import annotations

from dataclasses import dataclass

import flaredb


@dataclass
class First:
    id: int
    email: str
    credit: float = 0


@dataclass
class Second:
    id: int
    email: str
    balance: int = 0


@dataclass
class Third:
    id: int
    email: str
    balance: int
    domain: str


KINDS = {1: First, 2: Second, 3: Third}
UPGRADES = {
    2: {"balance": lambda row: round(row["credit"] * 100), "credit": None},
    3: lambda row: row | {"balance": row["balance"] * 10, "domain": row["email"].partition("@")[2]},
}
EMAIL = {"email": flaredb.Unique("email")}
INDEXES = {1: EMAIL | {"money": "credit"}, 2: EMAIL | {"money": "balance"}, 3: EMAIL | {"money": ("domain", "balance")}}


def accounts(db, version, indexes=None):
    upgrades = {number: UPGRADES[number] for number in range(2, version + 1)}
    versions = {"version": version, "upgrades": upgrades} if upgrades else {}
    indexes = INDEXES[version] if indexes is None else indexes
    return db.table("accounts", KINDS[version], key="id", indexes=indexes, **versions)


def account(version, number, email, euros):
    """What each version makes of an account. The third counts tenths of cents."""
    rest = {1: [euros], 2: [euros * 100], 3: [euros * 1000, email.partition("@")[2]]}[version]
    return KINDS[version](number, email, *rest)


def euros_of(record):
    return int(record.credit) if type(record) is First else record.balance // {Second: 100, Third: 1000}[type(record)]
