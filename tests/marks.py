"""Dividing the cases of one test between `make test`, `make thorough`, `make nightly` and `make soak`."""

import pytest


def quick_first(count, cases):
    """Parameters of which `make test` runs the first ``count``, and `make thorough` the others."""
    return [pytest.param(case, marks=[pytest.mark.thorough] * (at >= count)) for at, case in enumerate(cases)]


def nightly_after(count, cases):
    """Parameters of which CI runs the first ``count``, and `make nightly` the others."""
    return [pytest.param(case, marks=[pytest.mark.nightly] * (at >= count)) for at, case in enumerate(cases)]


def soak_except(kept, cases):
    """Parameters of a nightly test, of which all but those ``kept`` are left to `make soak`."""
    return [pytest.param(case, marks=[pytest.mark.soak] * (case not in kept)) for case in cases]
