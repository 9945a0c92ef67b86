"""What recorded databases also hold from 0.5 on. ``write`` runs with the release, ``check`` with today's code."""

from dataclasses import dataclass

import pytest

import flaredb
from flaredb.errors import IndexNotReadyError, TableError, UniqueError


@dataclass
class Parcel:
    id: int
    code: str
    weight: int


UPGRADES = {2: {"weight": lambda row: row["weight"] * 1000}, 3: {"code": lambda row: "P-" + row["code"]}}
"""The fields stay the same, so only its stored version tells which of these a row needs."""
INDEXES = {"code": flaredb.Unique("code"), "by_weight": ("weight",)}
PARCELS = [Parcel(1, "P-a", 3000), Parcel(2, "P-b", 200), Parcel(3, "P-c", 10)]


def parcels_in(db, version, name="db-parcels"):
    upgrades = {number: UPGRADES[number] for number in range(2, version + 1)}
    return db.table(name, Parcel, key="id", indexes=INDEXES, version=version, upgrades=upgrades)


def write(db):
    """One table has a row of each version. In the other, an upgrade has left an index to be built again."""
    for version, parcel in enumerate([Parcel(1, "a", 3), Parcel(2, "b", 200), PARCELS[2]], 1):
        parcels_in(db, version).build_indexes()
        parcels_in(db, version).put(parcel)
    parcels_in(db, 1, "db-returns").put(Parcel(1, "a", 3))
    parcels_in(db, 2, "db-returns").put(Parcel(2, "b", 200))


def check_contract(db):
    other = db.table("db-returns", Parcel, key="id", indexes=INDEXES, version=2, upgrades={2: UPGRADES[3]})
    with pytest.raises(TableError, match="the upgrade to version 2 sets weight"):
        other.put(Parcel(4, "d", 1))


def check(db):
    assert db.tables() == ["db-issues", "db-parcels", "db-returns"]
    with pytest.raises(TableError, match="has version 3"):
        parcels_in(db, 2).put(Parcel(4, "d", 1))
    parcels = parcels_in(db, 3)
    assert list(parcels.scan()) == PARCELS
    assert list(parcels.index("by_weight").scan()) == PARCELS[::-1]
    with pytest.raises(UniqueError):
        parcels.insert(Parcel(4, "P-a", 1))
    parcels.rewrite("version-3")
    without_upgrades = db.table("db-parcels", Parcel, key="id", indexes=INDEXES, version=3)
    assert list(without_upgrades.scan()) == PARCELS
    assert without_upgrades.check() == flaredb.TableCheck(3, {"code": 3, "by_weight": 3}, [], [])

    returns = parcels_in(db, 2, "db-returns")
    with pytest.raises(IndexNotReadyError):
        returns.index("by_weight").count()
    returns.build_indexes()
    assert [parcel.weight for parcel in returns.index("by_weight").scan()] == [200, 3000]
