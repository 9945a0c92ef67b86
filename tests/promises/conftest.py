import logging
import re
import zlib
from inspect import signature
from itertools import product

import pytest

from tests.promises.kinds import KINDS, QUICK_ROW, SAMPLE, SHORTCUTS
from tests.promises.reach import idle_switches
from tests.skips import IDLE_SWITCH

SETTINGS = {"all on": (), "all off": SHORTCUTS, **{f"no {name}": (name,) for name in SHORTCUTS}}
IN_CI = [pytest.mark.thorough, pytest.mark.simulated]


def marks_of(off, is_quick=True):
    """CI runs a test with all shortcuts on and with all off, and `make nightly` with each single one off."""
    if is_quick and not off:
        return []
    return [pytest.mark.nightly] if len(off) == 1 else IN_CI


def marks_of_row(name, off, is_costly):
    """CI runs every row with all shortcuts, and the sample also without any, and without each of its own."""
    if not off:
        return marks_of(off, name == QUICK_ROW)
    is_in_ci = name in SAMPLE and not is_costly and (off == SHORTCUTS or off[0] in SAMPLE[name])
    return IN_CI if is_in_ci else [pytest.mark.nightly]


def cases_of(test):
    """CI runs the sample in all variants of a test, and each other row in one, which its name chooses.

    `make nightly` runs the other variants with all shortcuts and with none, and a third of CI's without each single
    one. `make soak` runs the rest without each single one.
    """
    variants = list(product(*test.variants.values()))
    for (setting, off), (name, kind) in product(SETTINGS.items(), KINDS.items()):
        if test.rows(kind):
            chosen = variants if name in SAMPLE else [variants[zlib.crc32(name.encode()) % len(variants)]]
            for variant in variants:
                marks = marks_of_row(name, off, test.is_costly) if variant in chosen else [pytest.mark.nightly]
                is_kept = variant in chosen and zlib.crc32(f"{test.__name__} {name} {variant}".encode()) % 3 == 0
                if len(off) == 1 and marks != IN_CI and not is_kept:
                    marks = [*marks, pytest.mark.soak]
                yield pytest.param(name, off, *variant, id="-".join(map(str, (setting, name, *variant))), marks=marks)


def excluded_marks(config):
    """The marks that ``-m`` rules out, if it is a conjunction."""
    expression = re.sub(r"\([^()]*\)", "*", config.option.markexpr)
    return set() if re.search(r"\bor\b|\(", expression) else set(re.findall(r"not (\w+)", expression))


def pytest_generate_tests(metafunc):
    """``off`` has the shortcuts that are switched off, and ``name`` is a row of the table if the test has ``rows``."""
    if hasattr(test := metafunc.function, "rows"):
        cases = list(cases_of(test))
        # Collecting thousands of cases only to deselect them takes seconds. A test without any would count as skipped.
        excluded = excluded_marks(metafunc.config)
        cases = [case for case in cases if excluded.isdisjoint(mark.name for mark in case.marks)] or cases[:1]
        metafunc.parametrize(("name", "off", *test.variants), cases)
    elif "off" in metafunc.fixturenames:
        cases = [pytest.param(off, id=setting, marks=marks_of(off)) for setting, off in SETTINGS.items()]
        metafunc.parametrize("off", cases)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Skip a nightly case whose switch changes nothing. One run with all shortcuts tells that for all switches."""
    test = pyfuncitem.function
    if hasattr(test, "rows") and pyfuncitem.get_closest_marker("nightly"):
        arguments = dict(pyfuncitem.callspec.params)
        has_fixtures = signature(test).parameters.keys() != arguments.keys()
        if len(off := arguments.pop("off")) == 1 and not has_fixtures and off[0] in idle_switches(test, **arguments):
            pytest.skip(IDLE_SWITCH)


@pytest.fixture(autouse=True)
def no_errors_are_logged(caplog):
    yield
    assert not [record for record in caplog.get_records("call") if record.levelno >= logging.ERROR]
