"""Money moves between accounts while stores and clients are killed and regions split: none is lost or made."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

import flaredb
from flaredb.local.waiting import pause
from flaredb.model.keys import encode_memcomparable
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster
from tests.integration.bank_client import ACCOUNTS
from tests.marks import nightly_after
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]
CLIENTS = 2
TRANSFERS = 15
"""What each client commits at least before it is killed."""


class Teller:
    """A client process, and what it has reported."""

    def __init__(self, cluster: Cluster, directory: Path, number: int) -> None:
        self.name = f"teller-{number}"
        self._report = directory / self.name
        command = [sys.executable, "-m", "tests.integration.bank_client", cluster.url, self.name]
        with self._report.open("w") as report:
            self._process = subprocess.Popen(command, stdout=report, cwd=ROOT)

    def reported(self, outcome: str) -> list[int]:
        """Numbers of its transfers with this outcome. The last line may be cut."""
        lines = [line.split() for line in self._report.read_text().split("\n")[:-1]]
        return [int(number) for word, number in lines if word == outcome]

    def kill(self) -> None:
        """End it at whatever it does."""
        self._process.kill()
        self._process.wait()


async def split(cluster: Cluster, key: bytes) -> None:
    pd = PdClient([cluster.address])
    try:
        await pd.connect()
        await pd.split_regions([encode_memcomparable(key)])
    finally:
        await pd.close()


@pytest.mark.parametrize("rounds", nightly_after(1, [2, 6]))
def test_the_sum_never_changes(tmp_path: Path, rounds: int) -> None:
    with Cluster(stores=3) as cluster, flaredb.open(cluster.url) as db:
        with db.transaction(timeout=30) as txn:
            txn.put_many(dict.fromkeys(ACCOUNTS, b"100"))
        tellers: list[Teller] = []
        for number in range(rounds):
            working = [Teller(cluster, tmp_path, number * CLIENTS + each) for each in range(CLIENTS)]
            tellers += working
            if number % 2:
                cluster.kill(cluster.leader(encode_memcomparable(ACCOUNTS[number])))
            else:
                asyncio.run(split(cluster, ACCOUNTS[number]))
            while any(len(teller.reported("committed")) < TRANSFERS for teller in working):
                with db.snapshot(timeout=60) as snap:
                    assert sum(int(value) for _, value in snap.items(b"account/")) == 100 * len(ACCOUNTS)
                pause(0.05)
            for teller in working:
                teller.kill()
            cluster.heal()
        with db.snapshot(timeout=60) as snap:
            assert sum(int(value) for _, value in snap.items(b"account/")) == 100 * len(ACCOUNTS)
            done = set(snap.keys(b"done/"))
        for teller in tellers:
            keys = {
                word: {b"done/%s/%06d" % (teller.name.encode(), number) for number in teller.reported(word)}
                for word in ("committed", "failed")
            }
            assert keys["committed"] <= done, "a transfer that was reported is lost"
            assert not keys["failed"] & done, "a transfer that failed was applied"
