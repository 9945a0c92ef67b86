import logging
import re

import pytest

from tests.promises.kinds import KINDS, SAMPLE, SHORTCUTS

SETTINGS = {"all on": (), "all off": SHORTCUTS, **{f"no {name}": (name,) for name in SHORTCUTS}}


def marks_of(off, is_sample=True):
    """`make test` runs the sample with all shortcuts. `make thorough` adds the sample with each one off, and all other
    rows with all on and all off. `make nightly` has the rest."""
    if is_sample and not off:
        return []
    return [pytest.mark.thorough, pytest.mark.simulated] if is_sample or len(off) != 1 else [pytest.mark.nightly]


def excluded_marks(config):
    """The marks that ``-m`` rules out, if it is a plain conjunction."""
    expression = config.option.markexpr
    return set() if re.search(r"\bor\b|\(", expression) else set(re.findall(r"not (\w+)", expression))


def pytest_generate_tests(metafunc):
    """``off`` has the shortcuts that are switched off, and ``name`` is a row of the table if the test has ``rows``."""
    if (wanted := getattr(metafunc.function, "rows", None)) is not None:
        rows = [name for name, kind in KINDS.items() if wanted(kind)]
        cases = [(setting, name, marks_of(off, name in SAMPLE)) for setting, off in SETTINGS.items() for name in rows]
        if metafunc.function.is_costly:
            cases = [(each, name, [pytest.mark.nightly] if SETTINGS[each] else marks) for each, name, marks in cases]
        # Collecting thousands of cases only to deselect them takes seconds. A test without any would count as skipped.
        excluded = excluded_marks(metafunc.config)
        cases = [case for case in cases if excluded.isdisjoint(mark.name for mark in case[2])] or cases[:1]
        metafunc.parametrize(
            ("name", "off"),
            [
                pytest.param(name, SETTINGS[setting], id=f"{setting}-{name}", marks=marks)
                for setting, name, marks in cases
            ],
        )
    elif "off" in metafunc.fixturenames:
        cases = [pytest.param(off, id=setting, marks=marks_of(off)) for setting, off in SETTINGS.items()]
        metafunc.parametrize("off", cases)


@pytest.fixture(autouse=True)
def no_errors_are_logged(caplog):
    yield
    assert not [record for record in caplog.get_records("call") if record.levelno >= logging.ERROR]
