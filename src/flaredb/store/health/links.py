"""What a store knows of its links to other stores, so that it does not take slow for dead (docs/design/leaders.md)."""

from collections.abc import Mapping

from flaredb.model.ids import RegionId, StoreId
from flaredb.store.messages import LinksMeasured
from flaredb.store.replicas.peer import Peer
from flaredb.wire.peers.messages import (
    Probe,
)

SILENT_ROUND_TRIPS = 4
"""How long a lost packet may hold up the heartbeats behind it: TCP needs up to two round trips to repair the loss, and
the full queue that has caused it makes each of them twice as long."""


class Links:
    """The server's latest measurements. None of them affects safety."""

    def __init__(self, election_ms: int, write_timeout_ms: int) -> None:
        self._election_ms = election_ms
        self._write_timeout_ms = write_timeout_ms
        self._delays_ms: dict[StoreId | None, int] = {}
        self._progress_ms: dict[RegionId, int] = {}
        self.longest_delay_ms = 0
        self.congested: dict[StoreId, int] = {}
        """The links that do not keep up with their appends, and since when."""
        self.congested_bytes = 0
        """All that links have taken while they were congested."""
        self.bytes_per_ms: dict[StoreId, float] = {}
        """The recent rate of each congested link, from its second measurement on."""
        self.idle_trips_ms: dict[StoreId, int] = {}
        """The round trip of each link without the queue that congestion adds."""
        self._learned_ms = 0
        self._returned: list[tuple[Probe, int]] = []

    def learn(self, measured: LinksMeasured, awake: Mapping[RegionId, Peer], now_ms: int) -> None:
        """Take new measurements. Half of the election timeout is there for such delays anyway."""
        self._delays_ms = {
            store_id: max(SILENT_ROUND_TRIPS * min(round_trip_ms, self._election_ms) - self._election_ms // 2, 0)
            for store_id, round_trip_ms in measured.round_trips_ms.items()
        }
        self.longest_delay_ms = max(self._delays_ms.values(), default=0)
        self._learn_rates(measured, now_ms)
        self.congested = {store_id: self.congested.get(store_id, now_ms) for store_id, _ in measured.congested}
        self.idle_trips_ms = {
            store_id: min(trip_ms, self.idle_trips_ms.get(store_id, trip_ms)) if store_id in self.congested else trip_ms
            for store_id, trip_ms in measured.round_trips_ms.items()
        }
        self.congested_bytes += sum(size_bytes for _, size_bytes in measured.congested)
        recent = {key: at_ms for key, at_ms in self._progress_ms.items() if now_ms - at_ms < self._write_timeout_ms}
        self._progress_ms = recent
        for store_id, region_id in measured.sending:
            peer = awake.get(region_id)
            if peer is not None and _takes_entries(peer, store_id):
                recent[region_id] = now_ms
                peer.node.extend_transfer()

    def _learn_rates(self, measured: LinksMeasured, now_ms: int) -> None:
        elapsed_ms, self._learned_ms = now_ms - self._learned_ms, now_ms
        before, self.bytes_per_ms = self.bytes_per_ms, {}
        for store_id, size_bytes in measured.congested:
            if store_id in self.congested:
                past_ms = min(now_ms - elapsed_ms - self.congested[store_id], 2 * self._election_ms)
                past_bytes = before.get(store_id, 0) * past_ms
                self.bytes_per_ms[store_id] = (past_bytes + size_bytes) / max(past_ms + elapsed_ms, 1)

    def note_returned(self, probe: Probe, now_ms: int) -> None:
        """Keep a probe that has come back, until the next tick."""
        self._returned.append((probe, now_ms))

    def take_returned(self) -> list[tuple[Probe, int]]:
        """Remove and return those probes, with the times of their arrival."""
        returned, self._returned = self._returned, []
        return returned

    def delay_ms(self, store_id: StoreId | None) -> int:
        """How much longer than the election timeout a store may be silent; 0 if there is no connection to it."""
        return self._delays_ms.get(store_id, 0)

    def has_progressed(self, region_id: RegionId, since_ms: int) -> bool:
        """True if entries of the region have waited for a link since then, and that link was delivering bytes."""
        return self._progress_ms.get(region_id, since_ms) > since_ms


def _takes_entries(peer: Peer, store_id: StoreId) -> bool:
    """False if the replica there gets the same entries again and again, which keeps a slow link busy for ever."""
    meta = peer.region.peer_on(store_id)
    progress = peer.node.progress.get(meta.id) if meta is not None and peer.is_leader else None
    return progress is not None and progress.restarts() <= 1
