"""The guide's commands find the hot row of its program, and its remedy ends the conflicts."""

import re

import pytest

import flaredb
from flaredb.status.pd_http import Pd
from flaredb.status.poller import Poller
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.tidy.sources import ROOT


@pytest.mark.process
@pytest.mark.thorough
def test_the_hot_row_is_found_and_mended():
    page = (ROOT / "docs/transactions.md").read_text()
    section = page.split("## My transactions are slow")[1].split("\n## ")[0]
    slow, session, mended = re.findall(r"^```\w+\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    command, _, heading, row = session.splitlines()
    names = {"__name__": __name__, "flaredb": flaredb}

    def conflicts_after(code):
        with flaredb.open(cluster.url) as names["db"]:
            exec(code, names)
        return sum(each.conflicts for each in Poller(Pd(cluster.url)).poll().contention)

    with Cluster(stores=1) as cluster:
        before = conflicts_after(slow)
        shown = [line.split() for line in run(*command.split()[2:-1], cluster.url).out.splitlines()]
        assert shown[shown.index(heading.split()) + 1][:-3] == row.split()[:-3]
        assert conflicts_after(mended) == before > 0
