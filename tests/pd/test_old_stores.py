"""PD refuses a store that is too old, in a way that leaves the store able to join once it is upgraded."""

import pytest

from flaredb.model.cluster import NO_PROCESS, StoreProcess, StoreStats
from flaredb.model.ids import StoreId
from flaredb.model.releases import UPGRADE_ADVICE
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Bootstrap, PdErrorKind, PutStore, ReportStore
from flaredb.pd_member.start import OUTDATED
from tests.pd.helpers import Driver, cluster_of, region, store


def is_refused_for_age(error):
    """After any other kind, or these words, an old server would mark its directory as removed or as a copy."""
    marks_directory = "was removed" in error.message or OUTDATED in error.message
    return error.kind is PdErrorKind.STORE_TOMBSTONE and UPGRADE_ADVICE in error.message and not marks_directory


@pytest.mark.parametrize("release", ["0.2.0", "0.9.0", "0.10.0"])
def test_an_old_store_is_refused_until_it_is_upgraded(release):
    driver, stats = cluster_of(3), StoreStats(StoreId(3))
    old, upgraded = StoreProcess(1, 11, release), StoreProcess(1, 12, "0.11.0")
    assert is_refused_for_age(driver.ask(PutStore(store(3), old)))
    assert is_refused_for_age(driver.ask(ReportStore(stats, old)))
    assert driver.ask(PutStore(store(3), upgraded)) is None
    assert not isinstance(driver.ask(ReportStore(stats, upgraded)), Exception)


def test_the_first_release_is_told_from_tikv_by_its_lack_of_a_commit():
    driver = cluster_of(3)
    assert is_refused_for_age(driver.ask(PutStore(store(4, deploy_path="/opt"), NO_PROCESS)))
    assert driver.ask(PutStore(store(4, deploy_path="/opt", git_hash="d190c0e"), NO_PROCESS)) is None


def test_only_a_store_that_is_new_enough_can_bootstrap():
    driver, first = Driver(PdConfig()), store(1, deploy_path="/opt")
    assert is_refused_for_age(driver.ask(Bootstrap(first, region(2), StoreProcess(1, 11, "0.10.0"))))
    assert driver.ask(Bootstrap(first, region(2), StoreProcess(1, 12, "0.12.0"))) is None
