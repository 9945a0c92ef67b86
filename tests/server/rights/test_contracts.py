"""The client's contract tests once more: with TLS, as a client that may use only the prefix of its view."""

import pytest

import flaredb
from tests.client.behaviour import Behaviour
from tests.client.raw import test_behaviour
from tests.client.txn import test_txn_behaviour
from tests.client.txn_behaviour import TxnBehaviour
from tests.patience import HANG_S

from .rig import running

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running(tmp_path_factory.mktemp("cluster"), split_keys=("app/L", "app/m")) as rig:
        for client in (rig.raw("operator"), rig.db("operator")):
            client.put_many({b"app.": b"foreign", b"app0": b"foreign"})
        rig.rights("grant", "app", "--prefix", "app/", "--write")
        rig.rights("enable")
        yield rig.url("app")


class TestRaw(Behaviour):
    prefix = b"app/"

    @pytest.fixture
    def db(self, url):
        with flaredb.connect(url, timeout=HANG_S) as client:
            yield test_behaviour.emptied(client.view(self.prefix))


class TestTransactions(TxnBehaviour):
    prefix = b"app/"

    @pytest.fixture
    def db(self, url):
        with flaredb.open(url, isolation="snapshot", timeout=HANG_S) as db:
            yield test_txn_behaviour.emptied(db.view(self.prefix))


def test_a_scan_over_regions_whose_limit_ends_inside_the_grant(url):
    with flaredb.open(url, timeout=HANG_S) as db:
        db.delete_range(prefix=b"app/")
        db.put_many({b"app/%c%d" % (letter, number): b"" for letter in b"Aaz" for number in range(5)})
        assert (
            len(list(db.scan(start=b"app/", limit=15)))
            == len(list(db.scan(b"", b"app0", limit=15, reverse=True)))
            == 15
        )
