"""The dashboard and the alerts ask for metrics that a cluster exports, and Prometheus understands them."""

import json
import os
import re
import shutil
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from flaredb.local.ports import PortPicker
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

MONITORING = ROOT / "deploy" / "monitoring"
OF_PROMETHEUS = {"job", "instance", "machine", "le"}
"""Labels that Prometheus adds, or that bound a bucket."""

SELECTOR = re.compile(r"\b((?:tikv|pd|flaredb|process|service|etcd)_\w+)(?:\{([^}]*)\})?")
MATCHER = re.compile(r'(\w+)(=~|!=|=)"([^"]*)"')
needs_prometheus = pytest.mark.skipif(
    shutil.which("prometheus") is None or shutil.which("promtool") is None,
    reason="Prometheus is not installed (on Debian: apt-get install --no-install-recommends prometheus)",
)


def panels() -> dict[str, list[str]]:
    """The expressions of every graph, by title."""
    dashboard = json.loads((MONITORING / "dashboard.json").read_text(encoding="utf-8"))
    return {
        panel["title"]: [target["expr"] for target in panel["targets"]]
        for panel in dashboard["panels"]
        if panel["type"] != "row"
    }


def alerts() -> dict[str, str]:
    """The expression of every alert, by name."""
    file = yaml.safe_load((MONITORING / "alerts.yml").read_text(encoding="utf-8"))
    return {rule["alert"]: rule["expr"] for group in file["groups"] for rule in group["rules"]}


class Monitored:
    """A cluster with TLS and what Prometheus needs to know of it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        local = cluster._running()
        self.tls = local.tls
        self.targets = {
            "pd": [f"127.0.0.1:{pd.ports.client}" for pd in local.pds],
            "tikv": [f"127.0.0.1:{store.ports.status}" for store in local.stores],
        }

    def ask_pd(self, page: str, order: dict[str, Any] | None = None) -> Any:
        """A page of PD's API; with ``order`` it is sent there."""
        body = None if order is None else json.dumps(order).encode()
        request = urllib.request.Request(f"https://{self.targets['pd'][0]}/pd/api/v1/{page}", body)
        with urllib.request.urlopen(request, context=self.tls.client_context()) as answer:
            return json.load(answer)

    def samples(self) -> list[Any]:
        """What all processes export."""
        found = []
        for target in [*self.targets["pd"], *self.targets["tikv"]]:
            with urllib.request.urlopen(
                f"https://{target}/metrics?health", context=self.tls.client_context()
            ) as answer:
                text = answer.read().decode()
            found += [sample for family in text_string_to_metric_families(text) for sample in family.samples]
        return found

    def samples_after_a_move(self) -> list[Any]:
        """PD's leader counts operators from its first one on, and on a slow machine another member may take over."""
        found: list[Any] = []

        def has_counted() -> bool:
            found[:] = self.samples()
            if any(_is_selected(sample, "pd_schedule_operators_count", "") for sample in found):
                return any(sample.name == "flaredb_cluster_health" for sample in found)
            try:
                region = self.ask_pd("regions")["regions"][0]
                to = next(peer["store_id"] for peer in region["peers"] if peer["id"] != region["leader"].get("id"))
                self.ask_pd("operators", {"name": "transfer-leader", "region_id": region["id"], "to_store_id": to})
            except urllib.error.HTTPError as error:  # a new leader does not know the region's leader yet
                error.close()
            return False

        assert wait_until(has_counted, HANG_S), "PD counts no operator"
        return found


def back_up(monitored: Monitored, directory: Path) -> None:
    """As the timer does it, whose success an alert watches."""
    files = monitored.tls.files
    certificates = {"FLAREDB_CA": str(files.ca), "FLAREDB_CERT": str(files.cert), "FLAREDB_KEY": str(files.key)}
    command = [sys.executable, "-m", "flaredb", "backup", "create", directory, "--pd", monitored.cluster.address]
    ran = subprocess.run(command, env={**os.environ, **certificates}, capture_output=True, text=True, timeout=HANG_S)
    assert ran.returncode == 0, ran
    assert "PD's metrics" not in ran.stderr


@pytest.fixture(scope="module")
def monitored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Monitored]:
    with Cluster(stores=3, pds=3, tls=True) as cluster, cluster.connect(timeout=HANG_S, idempotent=True) as db:
        db.put(b"key", b"value")
        assert db.get(b"key") == b"value"
        monitored = Monitored(cluster)
        back_up(monitored, tmp_path_factory.mktemp("backups"))
        yield monitored


@pytest.mark.process
def test_metrics_in_dashboard_and_alerts_exist(monitored: Monitored) -> None:
    samples = monitored.samples_after_a_move()
    expressions = [*alerts().values(), *(expression for graph in panels().values() for expression in graph)]
    selectors = {match.groups(default="") for expression in expressions for match in SELECTOR.finditer(expression)}
    assert len(selectors) > 30
    missing = [
        (name, labels)
        for name, labels in selectors
        if not any(_is_selected(sample, name, labels) for sample in samples)
    ]
    assert not missing


def _is_selected(sample: Any, name: str, labels: str) -> bool:
    if sample.name.removesuffix("_total") != name.removesuffix("_total"):  # the parser adds it to every counter
        return False
    for label, how, value in MATCHER.findall(labels):
        if label in OF_PROMETHEUS:
            continue
        equal = re.fullmatch(value if how == "=~" else re.escape(value), sample.labels.get(label, "")) is not None
        if equal == (how == "!="):
            return False
    return True


@pytest.mark.thorough
def test_the_dashboard_is_up_to_date() -> None:
    made = subprocess.run([sys.executable, ROOT / "scripts" / "gen_dashboard.py", "--check"], check=False)
    assert made.returncode == 0


class Prometheus:
    """A Prometheus that watches the cluster, with the project's settings but shorter intervals."""

    def __init__(self, directory: Path, monitored: Monitored) -> None:
        settings = yaml.safe_load((MONITORING / "prometheus.yml").read_text(encoding="utf-8"))
        settings["global"] = dict.fromkeys(settings["global"], "1s")
        rules = yaml.safe_load((MONITORING / "alerts.yml").read_text(encoding="utf-8"))
        for rule in rules["groups"][0]["rules"]:
            rule["for"] = "1s"
        (directory / "alerts.yml").write_text(json.dumps(rules), encoding="utf-8")
        settings["rule_files"] = [str(directory / "alerts.yml")]
        files = monitored.tls.files
        for job in settings["scrape_configs"]:
            assert set(job["tls_config"]) == {"ca_file", "cert_file", "key_file"}
            job["tls_config"] = {"ca_file": files.ca, "cert_file": files.cert, "key_file": files.key}
        of_pd, of_stores = settings["scrape_configs"]
        of_pd["static_configs"] = [{"targets": monitored.targets["pd"]}]
        for source, member in zip(of_stores["http_sd_configs"], monitored.targets["pd"], strict=True):
            assert set(source["tls_config"]) == set(of_pd["tls_config"])
            url = urllib.parse.urlsplit(source["url"])._replace(netloc=member).geturl()
            source.update(url=url, refresh_interval="1s", tls_config=of_pd["tls_config"])
        file = directory / "prometheus.yml"
        file.write_text(json.dumps(settings), encoding="utf-8")
        self._address = f"127.0.0.1:{PortPicker().pick()}"
        options = [f"--config.file={file}", f"--storage.tsdb.path={directory}", f"--web.listen-address={self._address}"]
        options.append("--scrape.discovery-reload-interval=100ms")
        with open(directory / "log", "wb") as log:
            self.process = subprocess.Popen(["prometheus", *options], stderr=log)

    def ask(self, path: str, **query: str) -> Any:
        """The data of an answer; None as long as there is none."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        try:
            with urllib.request.urlopen(url) as answer:
                return json.load(answer)["data"]
        except ConnectionError:
            return None
        except urllib.error.HTTPError as error:
            with error:
                if error.code == 503:  # it is starting
                    return None
                raise AssertionError(f"{query}: {error.read().decode()}") from error
        except urllib.error.URLError:
            return None

    def values(self, expression: str) -> list[Any]:
        """What an expression selects now."""
        found = self.ask("query", query=expression.replace("$__rate_interval", "1m").replace("$by", "machine"))
        return found["result"] if found else []


@pytest.fixture
def prometheus(monitored: Monitored, tmp_path: Path) -> Iterator[Prometheus]:
    running = Prometheus(tmp_path, monitored)
    try:
        yield running
    finally:
        running.process.terminate()
        running.process.wait(HANG_S)


@pytest.mark.process
@pytest.mark.thorough
@needs_prometheus
def test_a_real_prometheus(prometheus: Prometheus, monitored: Monitored) -> None:
    assert wait_until(lambda: len(prometheus.values("up == 1")) == 6, HANG_S), prometheus.ask("targets")

    def is_drawn(expression: str) -> bool:
        if prometheus.values(expression):
            return True
        monitored.samples_after_a_move()
        return False

    for title, expressions in panels().items():
        for expression in expressions:
            assert wait_until(lambda expression=expression: is_drawn(expression), HANG_S), title
    assert wait_until(lambda: not prometheus.values('ALERTS{severity="critical"}'), HANG_S)
    assert not prometheus.values(alerts()["FlareDBMetricsMissing"])
    assert len(prometheus.values(alerts()["FlareDBStoreSaturated"].replace("> 0.9", "> -9"))) > 0

    assert wait_until(lambda: bool(prometheus.values("flaredb_cluster_health == 0")), HANG_S)

    monitored.ask_pd("config", {"max-store-down-time": "3s"})
    monitored.cluster.kill(3)
    monitored.cluster.kill_pd(monitored.cluster.pd_leader() % 3 + 1)
    for alert in ("FlareDBProcessDown", "FlareDBStoreDown", "FlareDBUnhealthy"):
        firing = f'ALERTS{{alertname="{alert}",alertstate="firing"}}'
        assert wait_until(lambda firing=firing: bool(prometheus.values(firing)), HANG_S), alert
    assert wait_until(lambda: bool(prometheus.values("flaredb_cluster_health > 0")), HANG_S)
    scraped = [each["metric"] for each in prometheus.values('up{job="tikv"}')]
    assert sorted(each["instance"] for each in scraped) == sorted(monitored.targets["tikv"])
    assert {each["machine"] for each in scraped} == {"127.0.0.1"}
    fired = prometheus.ask("alerts")["alerts"]
    assert not [alert for alert in fired if "error" in alert["annotations"]["summary"]]
    groups = prometheus.ask("rules")["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    assert {rule["name"] for rule in rules} == set(alerts())
    assert {rule["health"] for rule in rules} == {"ok"}, [rule.get("lastError") for rule in rules]
