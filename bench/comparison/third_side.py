"""A third side for the comparison: any cluster that speaks TiKV's protocol and runs already, ``--against tikv://PD``.

It is loaded as FlareDB is, by the same frames and calls. Its settings are whoever started it's.
"""

from __future__ import annotations

from collections.abc import Sequence

from bench.harness.demo import await_true
from bench.harness.flare_cluster import STORES, keys_split_evenly
from bench.harness.load.generator import Target, flare_target
from bench.harness.routes import await_routes, calls_of_pd

from flaredb.client.core.address import read_addresses
from flaredb.client.core.limits import ClientOptions

SPLIT_SECONDS_MAX = 60.0


class ThirdSide:
    """A cluster that somebody else started; only its keys ``key-...`` are written."""

    def __init__(self, url: str, pids: Sequence[int] = ()) -> None:
        """``url``: its PD. ``pids``: its stores, if they run here: their CPU time is told.

        Errors: ConfigError for what is no address.
        """
        self.pd_address = read_addresses(url, ClientOptions()).endpoints[0]
        self._pids = tuple(pids)

    def split(self, keys: int) -> None:
        """Cut its regions where FlareDB's are cut. Errors: SystemExit if it does not within a minute."""
        borders = [key.encode() for key in keys_split_evenly(keys, STORES)]
        missing = [key for key in borders if key not in self._starts()]
        if missing:
            with calls_of_pd(self.pd_address, SPLIT_SECONDS_MAX) as call:
                call("SplitRegions", split_keys=missing, retry_limit=5)
        await_true(
            lambda: set(borders) <= self._starts(), SPLIT_SECONDS_MAX, f"{self.pd_address} has split its regions"
        )

    def target(self) -> Target:
        """Where its keys are now. Errors: SystemExit if a region has no leader for long."""
        return flare_target(await_routes(self.pd_address), self._pids, self.pd_address)

    @property
    def leading_stores(self) -> int:
        """How many stores lead regions; three are fair."""
        return len(self.target().addresses)

    def _starts(self) -> set[bytes]:
        return {route.start_key for route in await_routes(self.pd_address)}
