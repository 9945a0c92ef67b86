"""Finds out whether only this store's links are slow (docs/adr/0094). It then steps aside as for a slow disk.

An idle link looks fast. So when commits wait for congested links, a follower is asked to send a probe to the other
followers, and its rate is compared with that of the congested links together, which may share one network card.
Afterwards this store sends the same probe itself from time to time, until it is about as fast. Links that carry what
docs/sizing.md requires lose their leaders in the same way, but raise no alarm.

Times are in election timeouts.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.ids import StoreId
from flaredb.model.limits import KIB, MIB
from flaredb.model.region import PeerRole, Region, has_majority
from flaredb.store.messages import FAST_LINKS, SLOW_LINKS
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.peers.messages import (
    PROBE_BYTES_MAX,
    Probe,
    ProbeHop,
)

LONG_WAIT = 0.5
PROBE_AFTER = 1
SLOW_AFTER = 2
"""For how long commits must have had long waits."""

MEMORY = 4
"""For how long a probe counts, and over about how long the own rate is averaged."""

PAUSE_MAX = 64
"""The pause between probes begins at MEMORY, and doubles while the own rate does not fall."""

RECHECK = 10
SLOW_MAX = 750
"""After this long a store may lead again in any case: the writes that were too much for its links may have ended."""

FASTER_FACTOR = 3
PROBE_BYTES_MIN = 128 * KIB

CARD_BYTES_PER_MS, LINK_BYTES_PER_MS = MIB // 1000, 400
"""What the supported 10 Mbit/s carry at least: in all, and on each of two links that share them."""

LOSSY_BYTES_PER_TRIP, TRIP_MS_MAX = 10 * KIB, 300
"""What TCP carries at least at the supported loss of 1% (17 KiB on average), and the longest supported round trip."""

LATE_TICKS = 2
"""A tick that takes longer shows that the process lacks CPU time, which also leaves its connections unserved."""


@dataclass(slots=True)
class _Trial:
    """The probes from one store to the other voters of a region."""

    region: Region
    source: StoreId
    size_bytes: int
    sent_ms: int
    reached: set[StoreId]
    supported_ms: float
    """What they would take on supported links. It is fixed at the start: their queue lengthens round trips."""

    took_ms: int = 0
    """Until they had reached a majority; 0: they have not."""


class SlowLinks:
    """Acts once per tick. While no link is congested it looks at no replica."""

    def __init__(self) -> None:
        self._ticked_ms = self._strain_ms = self._counted_bytes = 0
        self._sent_bytes = self._sending_ms = 0.0
        self._trial: _Trial | None = None
        self._trials = self._pause = self._slow_since_ms = self._fast_ms = 0
        self._tried_rate = 0.0

    def tick(self, store: StoreState) -> None:
        """Measure, probe and judge."""
        held_up = [peer for peer in store.awake.values() if is_held_up(store, peer)] if store.links.congested else []
        self._measure(store, bool(held_up))
        trial = self._trial
        for probe, at_ms in store.links.take_returned():
            if trial is not None and probe.sent_ms == trial.sent_ms and not trial.took_ms:
                trial.reached.add(probe.target)
                if has_majority(trial.region, trial.reached):
                    trial.took_ms = max(at_ms - trial.sent_ms, 1)
        is_strained = bool(held_up) and self._strain_ms >= PROBE_AFTER * store.speed.election_ms
        if trial is not None and store.speed.has_slow_links:
            if is_strained:
                store.speed.note_slow_links(_congested_stores(store))
            self._recheck(store, trial)
        elif is_strained:
            self._compare(store, held_up)

    def _measure(self, store: StoreState, is_held_up: bool) -> None:
        links, election_ms = store.links, store.speed.election_ms
        elapsed_ms, self._ticked_ms = min(store.now_ms - self._ticked_ms, election_ms), store.now_ms
        if elapsed_ms > LATE_TICKS * store.config.raftstore.raft_base_tick_interval_ms or not links.congested:
            self._strain_ms = max(self._strain_ms - elapsed_ms, 0)
        elif is_held_up:
            self._strain_ms = min(self._strain_ms + elapsed_ms, SLOW_AFTER * election_ms)
        kept = 1 - elapsed_ms / (MEMORY * election_ms) if self._strain_ms else 0
        self._sent_bytes = kept * (self._sent_bytes + links.congested_bytes - self._counted_bytes)
        self._sending_ms = kept * (self._sending_ms + elapsed_ms * bool(links.congested))
        self._counted_bytes = links.congested_bytes

    def _compare(self, store: StoreState, held_up: list[Peer]) -> None:
        trial, election_ms = self._trial, store.speed.election_ms
        rate = self._sent_bytes / max(self._sending_ms, 1)
        age = (store.now_ms - trial.sent_ms) / election_ms if trial is not None else float("inf")
        congested = _congested_stores(store)
        if trial is not None and age < MEMORY:
            is_faster = trial.took_ms and trial.size_bytes > FASTER_FACTOR * rate * trial.took_ms
            if is_faster and self._strain_ms >= SLOW_AFTER * election_ms:
                # An own probe must be about as fast as this one, and clearly faster than the links are now.
                unchanged_ms = int(trial.size_bytes / max(rate, 1))
                self._fast_ms = min(2 * trial.took_ms + election_ms // 4, 2 * unchanged_ms // FASTER_FACTOR)
                self._slow_since_ms = store.now_ms
                store.speed.note_slow_links(congested)
                is_supported = rate >= _supported_rate(store, store.links.congested)
                store.speed.note_link_rate(is_supported)
                store.note(SLOW_LINKS, level="INFO" if is_supported else "WARNING", region_id=trial.region.id)
            return
        if age > 2 * PAUSE_MAX or 2 * rate < self._tried_rate:
            self._pause = 0
        region = held_up[(self._trials + store.now_ms // election_ms) % len(held_up)].region
        others = _sound_voters(store, region)
        if age >= self._pause and has_majority(region, others):
            self._pause, self._tried_rate = min(2 * self._pause or MEMORY, PAUSE_MAX), rate
            # On a long link, TCP needs many round trips to reach its rate.
            size_bytes = int(FASTER_FACTOR * rate * (election_ms + MEMORY * store.links.longest_delay_ms))
            size_bytes = min(max(size_bytes, PROBE_BYTES_MIN), PROBE_BYTES_MAX)
            sources = [other for other in others if other in congested] or others
            self._begin(store, region, sources[self._trials % len(sources)], size_bytes)

    def _recheck(self, store: StoreState, trial: _Trial) -> None:
        election_ms = store.speed.election_ms
        took_ms = trial.took_ms if trial.source == store.store_id else 0
        if took_ms:
            margin = 2 if store.speed.are_links_supported else 1  # the probe shares the links with other traffic
            store.speed.note_link_rate(took_ms <= margin * trial.supported_ms)
        if 0 < took_ms <= self._fast_ms or store.now_ms - self._slow_since_ms >= SLOW_MAX * election_ms:
            self._trial = None
            store.speed.note_fast_links()
            store.note(FAST_LINKS)
        elif store.now_ms - trial.sent_ms >= RECHECK * election_ms + trial.took_ms:
            replica = store.peers.get(trial.region.id)
            self._begin(store, trial.region if replica is None else replica.region, store.store_id, trial.size_bytes)

    def _begin(self, store: StoreState, region: Region, source: StoreId, size_bytes: int) -> None:
        self._trials += 1
        slow = store.speed.slow_links
        probed = [other for other in slow if region.peer_on(other)] or slow
        supported_ms = size_bytes * len(probed) / _supported_rate(store, probed) if probed else 0
        self._trial = _Trial(region, source, size_bytes, store.now_ms, {source}, supported_ms)
        for target in _sound_voters(store, region):
            if target != source:
                _pass_on(store, Probe(store.store_id, source, target, size_bytes, store.now_ms))


def _supported_rate(store: StoreState, others: Iterable[StoreId]) -> float:
    """The least bytes per millisecond that supported links to these stores carry together."""
    trips_ms = (min(store.links.idle_trips_ms.get(other) or 1, TRIP_MS_MAX) for other in others)
    return min(sum(min(LINK_BYTES_PER_MS, LOSSY_BYTES_PER_TRIP / each) for each in trips_ms), CARD_BYTES_PER_MS)


def _congested_stores(store: StoreState) -> set[StoreId]:
    """The stores beyond the bottleneck. The link to a neighbour on this side of it is congested only for moments."""
    congested, long_ago_ms = store.links.congested, store.now_ms - LONG_WAIT * store.speed.election_ms
    return {other for other, since_ms in congested.items() if since_ms <= long_ago_ms} or set(congested)


def is_held_up(store: StoreState, peer: Peer) -> bool:
    """True for a leader with an old uncommitted entry, which cannot commit without a congested link."""
    if not peer.proposals.by_index or not peer.is_leader:
        return False
    links, committed = store.links, peer.node.committed
    waiting = (each[-1].proposed_ms for index, each in peer.proposals.by_index.items() if index > committed)
    if store.now_ms - next(waiting, store.now_ms) < LONG_WAIT * store.speed.election_ms + links.longest_delay_ms:
        return False
    heard = {meta.store_id for meta in peer.region.peers if not store.liveness.is_silent(meta.store_id)}
    return not has_majority(peer.region, heard - links.congested.keys())


def take_probe(store: StoreState, hop: ProbeHop) -> None:
    """Pass a probe on, or note that an own one has returned."""
    probe = hop.probe
    if probe.origin == store.store_id:
        store.links.note_returned(probe, store.now_ms)
    elif probe.source != probe.target:
        _pass_on(store, probe)


def _pass_on(store: StoreState, probe: Probe) -> None:
    """A link that has long been congested gets no padding: it has no room for more leaders, either."""
    congested_ms = store.now_ms - store.links.congested.get(probe.target, store.now_ms)
    if probe.source != store.store_id or congested_ms < store.speed.election_ms:
        store.outbox.put(probe.hop_from(store.store_id))


def _sound_voters(store: StoreState, region: Region) -> list[StoreId]:
    others = (meta.store_id for meta in region.peers if meta.role is not PeerRole.LEARNER)
    return [
        other
        for other in others
        if other != store.store_id and not store.liveness.is_silent(other) and not store.speed.of(other).is_slow
    ]
