"""The bounds of a query select what SQL's comparison of rows selects."""

import random
import sqlite3
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import product

import pytest

VALUES = [None, 1, 2]
FIELDS = ("a", "b", "c")


@dataclass
class Point:
    id: int
    a: int | None
    b: int | None
    c: int | None
    is_marked: bool = False


POINTS = [Point(number, *values) for number, values in enumerate(product(VALUES, repeat=3))]


@pytest.fixture
def points(db):
    table = db.table("points", Point, key="id", indexes={"place": FIELDS})
    table.put_many(POINTS)
    return table


@pytest.fixture
def sql():
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute("CREATE TABLE points (id, a, b, c)")
        connection.executemany("INSERT INTO points VALUES (:id, :a, :b, :c)", map(vars, POINTS))
        yield connection


def selected(sql, prefixes, bounds):
    fixed = len(prefixes[0])
    terms = [" OR ".join(f"({', '.join(FIELDS[:fixed]) or 1}) IS ({listed(each) or 1})" for each in prefixes)]
    for name, bound in bounds.items():
        terms.append(f"({', '.join(FIELDS[: len(bound)])}) {'>=' if name == 'start' else '<'} ({listed(bound)})")
    order = ", ".join((*FIELDS[fixed:], "id"))
    return [row[0] for row in sql.execute(f"SELECT id FROM points WHERE ({') AND ('.join(terms)}) ORDER BY {order}")]


def listed(values):
    return ", ".join("NULL" if value is None else str(value) for value in values)


def paged(query, **arguments):
    found, cursor = [], None
    while True:
        page = query.page(**arguments, limit=2, after=cursor)
        found += [point.id for point in page.records]
        if (cursor := page.cursor) is None:
            return found


@pytest.mark.parametrize("seed", range(30))
def test_every_call_selects_what_sql_does(db, points, sql, seed):
    rng = random.Random(seed)
    prefixes = rng.choice([[()], [()], [(2,)], [(1,), (2,)]])
    names = rng.choice([["end"], ["end"], ["start"], ["start", "end"]])
    values = {"start": [0, 1, 1, 2], "end": [1, 2, 2, 2, 3]}
    bounds = {name: tuple(rng.choices(values[name], k=rng.randint(1, 3))) for name in names}
    expected, reverse = selected(sql, prefixes, bounds), rng.random() < 0.5
    arguments = bounds | ({"prefixes": prefixes} if len(prefixes) > 1 else {"prefix": prefixes[0]})
    ordered, index = expected[::-1] if reverse else expected, points.index("place")
    with db.transaction() as txn:
        for query in (index, points.within(txn).index("place")):
            assert [point.id for point in query.scan(**arguments, reverse=reverse)] == ordered
            assert list(query.scan(**arguments, reverse=reverse, keys_only=True, offset=1, limit=9)) == ordered[1:10]
            assert paged(query, **arguments, reverse=reverse) == ordered
            assert query.count(**arguments) == len(expected)
    index.update_range(lambda point: replace(point, is_marked=True), **arguments)
    assert [point.id for point in points.scan() if point.is_marked] == sorted(expected)
    assert sum(index.delete_range(prefix, **bounds) for prefix in prefixes) == len(expected)
    assert not any(point.is_marked for point in points.scan())


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(("end", "expected"), [((2, 2), [0, 1, 2, 3]), ((2,), [0, 1, 2]), ((1, 2), [0]), ((1, 1), [])])
def test_bounds_of_the_primary_key(db, end, expected, reverse):
    table = db.table("points", Point, key=("a", "b"))
    table.put_many(Point(number, *key, 0) for number, key in enumerate([(1, 1), (1, 2), (1, 3), (2, 1), (2, 2)]))
    ordered = expected[::-1] if reverse else expected
    assert [point.id for point in table.scan(end=end, reverse=reverse)] == ordered
    assert [point.id for point in table.scan(end=end, reverse=reverse, offset=1, limit=2)] == ordered[1:3]
    assert paged(table, end=end, reverse=reverse) == ordered
    assert table.count(end=end) == table.delete_range(end=end) == len(expected)


def test_a_bound_that_names_none_includes_it(points):
    index = points.index("place")
    assert index.count(start=(None,), end=2) == 18
    assert index.count(start=(None, 1), end=(None, 2)) == 3
    assert index.count(end=(None, 2)) == 3


@pytest.mark.parametrize("flag", [None, 0, 1])
def test_a_page_of_an_index_takes_any_flag_that_a_scan_takes(points, flag):
    index = points.index("place")
    assert index.page(1, limit=2, reverse=flag).records == list(index.scan(1, limit=2, reverse=flag))
