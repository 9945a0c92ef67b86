"""In CI, a skipped test fails, unless its reason is listed here. ``.ci/install`` provides what the rest need."""

import os

import pytest

NO_CONTAINER_ENGINE = "needs a container engine with the image: see deploy/Dockerfile"
IDLE_SWITCH = "the case never takes the shortcut that is switched off"

ALLOWED = (NO_CONTAINER_ENGINE, IDLE_SWITCH)


def pytest_configure(config):
    if os.environ.get("CI", "").lower() in ("true", "1"):
        config.pluginmanager.register(RefusedSkips())


class RefusedSkips:
    """A plugin that turns the report of a skipped test, or of a skipped file, into that of a failure."""

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self):
        return _judged((yield))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(self):
        return _judged((yield))


def _judged(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        path, line, text = report.longrepr
        if (reason := text.removeprefix("Skipped: ")) not in ALLOWED:
            report.outcome = "failed"
            report.longrepr = f"{path}:{line}: CI allows only the skips in tests/skips.py, and this one is: {reason}"
    return report
