"""A plugin for `make release-check`: leaves out the tests listed in FLAREDB_PASSED_TESTS, and adds those that pass."""

import os
from pathlib import Path

import pytest

from tests.skips import IDLE_SWITCH


def pytest_configure(config):
    config.pluginmanager.register(PassedTests(config, Path(os.environ["FLAREDB_PASSED_TESTS"])))


class PassedTests:
    def __init__(self, config, path):
        self._path, self._is_worker, self._passing = path, hasattr(config, "workerinput"), set()
        if self._is_worker:  # all must collect the same tests, even one that replaces a crashed worker
            self._earlier = set(config.workerinput["passed_tests"])
        else:
            self._earlier = set(path.read_text().splitlines() if path.exists() else ())

    def pytest_configure_node(self, node):
        node.workerinput["passed_tests"] = list(self._earlier)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self._earlier])
        items[:] = [item for item in items if item.nodeid not in self._earlier]

    def pytest_runtest_logreport(self, report):
        is_idle = report.skipped and IDLE_SWITCH in report.longreprtext  # it took a whole run to find that out
        if self._is_worker or not (report.passed or is_idle):
            return
        if report.when == "call":
            self._passing.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._passing:
            with self._path.open("a") as file:
                print(report.nodeid, file=file)

    def pytest_sessionfinish(self, session):
        if self._earlier and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
