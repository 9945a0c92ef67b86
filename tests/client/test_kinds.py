"""The kind of a transaction tells the parts of a program apart, also behind a shared decorator or helper."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest

from flaredb.client.core.txn.admission.kinds import callers, functions_in


def order(_txn):
    pass


def bill(_txn):
    pass


def decorated(function):
    def logged(txn):
        return function(txn) or logged

    return logged


class Logged:
    def __init__(self, function):
        self._function = function

    def __call__(self, txn):
        return self._function(txn)


@pytest.mark.parametrize(
    "wrap",
    [
        decorated,
        Logged,
        lambda it: Logged(it).__call__,
        lambda it: decorated(decorated(it)),
        lambda it: partial(decorated, it),
    ],
)
def test_a_wrapper_has_the_kind_of_what_it_wraps(wrap):
    assert functions_in(wrap(order)) == functions_in(wrap(order)) != functions_in(wrap(bill))


def test_the_arguments_of_a_function_do_not_count():
    assert len({functions_in(partial(order, at)) + functions_in(lambda _, at=at: at) for at in range(3)}) == 1


def test_a_helper_has_the_kind_of_its_caller_whatever_runs_the_task():
    @asynccontextmanager
    async def helper():
        yield callers()

    async def page():
        async with helper() as kind:
            return kind

    async def report():
        async with helper() as kind:
            return kind

    first = asyncio.run(page())
    assert first == asyncio.run(page()) != asyncio.run(report())
