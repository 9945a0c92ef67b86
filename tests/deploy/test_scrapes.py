"""FlareDBUnhealthy gets its metric with every scrape configuration. test_containers.py tries those of containers."""

import re
import urllib.parse

from tests.deploy.scrapes import SIGNS, configurations_in, files_with, urls_of_pd
from tests.tidy.sources import ROOT


def test_every_configuration_asks_each_member_of_pd_for_the_verdict() -> None:
    found = {name: configurations_in(name) for name in files_with(SIGNS)}
    assert {"deploy/compose.yaml", "deploy/monitoring/prometheus.yml", "docs/reference/containers.md"} <= set(found)
    for name, configurations in found.items():
        assert configurations, f"{name} has a kind of configuration that this test cannot read"
        for configuration in configurations:
            urls = [urllib.parse.urlsplit(url) for url in urls_of_pd(configuration)]
            assert len({url.netloc for url in urls}) == 3, f"{name}: any member may be the leader"
            assert all("health" in urllib.parse.parse_qs(url.query) for url in urls), name
            assert [file.rpartition("/")[2] for file in configuration["rule_files"]] == ["alerts.yml"], name


def test_no_document_describes_a_scrape_in_words_alone() -> None:
    for name in files_with("[Ss]crape"):
        if name.endswith(".md"):
            for paragraph in (ROOT / name).read_text(encoding="utf-8").split("\n\n"):
                if re.search(r"\b[Ss]crape (port|the|each|every|all|PD|`)", paragraph):
                    assert re.search(r"prometheus\.yml|\?health", paragraph), f"{name}: {paragraph}"
