"""The raw client of tests that must run on every Python: TiKV's if it is installed, and otherwise FlareDB's."""

from contextlib import contextmanager

import flaredb
from flaredb.cli import official_client
from flaredb.cli.tour.clients import OwnClient
from tests.patience import HANG_S


class _OwnClient(OwnClient):
    def delete_range(self, start, end):
        self._db.delete_range(start, end)


@contextmanager
def connected(pd_address):
    """A client with the methods of tikv_client.RawClient."""
    if official_client.why_missing():
        with flaredb.connect(pd_address, timeout=HANG_S) as db:
            yield _OwnClient(db)
    else:
        with official_client.connected(pd_address) as client:
            yield client
