"""Every configuration of Prometheus that the project ships or describes."""

import re
import subprocess
import urllib.parse
from collections.abc import Iterator
from typing import Any

import yaml

from tests.docs.blocks import blocks_of, commands_of
from tests.tidy.sources import ROOT

SIGNS = r"scrape_configs|job_name|(Service|Pod)Monitor|ScrapeConfig|prometheus\.io/scrape|monitoring/prometheus\.yml >"
"""Of a file that tells Prometheus what to scrape."""


def files_with(pattern: str) -> list[str]:
    """Outside the tests."""
    command = ["git", "grep", "--untracked", "-lIE", pattern, "--", ":!tests"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()


def configurations_in(name: str) -> list[dict[str, Any]]:
    """Those that a file has, or that the commands of a document derive from prometheus.yml."""
    if not name.endswith(".md"):
        return list(_within(list(yaml.safe_load_all((ROOT / name).read_text(encoding="utf-8")))))
    texts = []
    for block in blocks_of(ROOT / name):
        for command in commands_of(block) if block.kind == "console" else ():
            if derived := re.fullmatch(r"(sed .* deploy/monitoring/prometheus\.yml) > \S+", command.text):
                texts.append(subprocess.check_output(derived[1], shell=True, cwd=ROOT, text=True))
        texts.append(block.text)
    return list(_within(texts))


def _within(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, str) and "scrape_configs:" in value:
        value = yaml.safe_load(value)
    if isinstance(value, dict) and "scrape_configs" in value:
        yield value
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _within(each)


def urls_of_pd(configuration: dict[str, Any]) -> list[str]:
    """What Prometheus requests for the job pd."""
    (job,) = (job for job in configuration["scrape_configs"] if job["job_name"] == "pd")
    page = f"{job.get('metrics_path', '/metrics')}?{urllib.parse.urlencode(job.get('params', {}), doseq=True)}"
    return [f"{job.get('scheme', 'http')}://{at}{page}" for group in job["static_configs"] for at in group["targets"]]
