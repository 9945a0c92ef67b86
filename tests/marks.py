"""Dividing the cases of one test between `make test` and `make thorough`."""

import pytest


def quick_first(count, cases):
    """Parameters of which `make test` runs the first ``count``, and `make thorough` the others."""
    return [pytest.param(case, marks=[pytest.mark.thorough] * (at >= count)) for at, case in enumerate(cases)]


conflicts_with_itself = pytest.mark.filterwarnings("ignore::flaredb.errors.SelfConflictWarning")
"""For a test whose function of run_transaction plays the other writer."""
