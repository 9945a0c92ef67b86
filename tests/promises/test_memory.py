"""A small write can have a long result. The store makes no more of them at a time than it has memory for."""

import asyncio

import pytest

from flaredb.model.limits import KIB
from flaredb.sim.system.network import Weather
from tests.promises.kinds import CALLS, HOUR
from tests.promises.rig import Rig

VALUE = bytes(512 * KIB)
CALLERS = 24
ROOM = 4
"""In values."""


async def get_for_update(db, key):
    async with db.transaction(pessimistic=True) as txn:
        return await txn.get_for_update(key)


async def failing_swap(db, key):
    return (await db.compare_and_swap(key, b"other", b"")).previous


WITH_RESULTS = {
    "compare_and_swap": (failing_swap, VALUE),
    "put_if_absent": (lambda db, key: db.put_if_absent(key, b""), False),
    "setdefault": (lambda db, key: db.setdefault(key, b""), VALUE),
    "get_and_set": (lambda db, key: db.get_and_set(key, b""), VALUE),
    "get_and_delete": (lambda db, key: db.get_and_delete(key), VALUE),
    "pop": (lambda db, key: db.pop(key), VALUE),
    "append": (lambda db, key: db.append(key, b"x"), len(VALUE) + 1),
    "expire": (lambda db, key: db.expire(key, HOUR), True),
    "persist": (lambda db, key: db.persist(key), True),
    "get_for_update": (get_for_update, VALUE),
}
WITHOUT = {"put", "put_many", "delete", "delete_many", "delete_range", "increment", "add", "maximum", "minimum"}
"""These read no value, or a number. Tables and recipes are made of the same calls."""


def test_every_call_on_keys_is_considered():
    assert {name.split()[0] for name in CALLS} <= WITH_RESULTS.keys() | WITHOUT


def long_values_in(answer):
    found = [answer, getattr(answer, "result", None), getattr(answer, "value", None), *getattr(answer, "values", ())]
    return (found + [each.value for each in getattr(answer, "results", ())]).count(VALUE)


@pytest.mark.thorough
@pytest.mark.parametrize("name", WITH_RESULTS)
def test_results_stay_within_the_limit_of_the_store(name, off):
    call, expected = WITH_RESULTS[name]

    async def test(rig):
        db, keys = await rig.open(timeout=60), [b"%d" % number for number in range(CALLERS)]
        for key in keys:
            await db.put(key, VALUE)
        loop, at_once = rig.cluster.stores[0].server.loop, []
        perform = loop._perform

        def count(effect):
            at_once.append(sum(long_values_in(answer) for _, answer in getattr(effect, "answers", ())))
            perform(effect)

        loop._perform, rig.cluster.network.weather = count, Weather(100, 100)  # all requests arrive together
        results = await asyncio.gather(*(call(db, key) for key in keys))
        assert results.count(expected) == CALLERS
        assert max(at_once) <= ROOM + 1
        assert sum(at_once) >= CALLERS or expected != VALUE

    Rig(off, answers_bytes_max=ROOM * len(VALUE)).run(test)
