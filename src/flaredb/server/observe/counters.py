"""Counters of a store process: plain numbers that hot paths increment. server/store/metrics.py renders them.

Use them on the event loop's thread only.
"""

import re
from dataclasses import field

from flaredb.server.fair_queue.accounts import Accounts
from flaredb.server.observe.histogram import DURATION_BOUNDS_SECONDS as DURATION_BOUNDS_SECONDS
from flaredb.server.observe.histogram import Histogram as Histogram
from flaredb.server.observe.histogram import Timeline
from flaredb.server.observe.peer_counters import PeerCounters, SnapshotCounters
from flaredb.server.observe.slow_calls import SlowCalls
from flaredb.support.lazy_dataclasses import dataclass

RAFT_MESSAGE_TYPES = (
    "hup",
    "beat",
    "propose",
    "append",
    "append_resp",
    "vote",
    "vote_resp",
    "snapshot",
    "heartbeat",
    "heartbeat_resp",
    "unreachable",
    "snapshot_status",
    "check_quorum",
    "transfer_leader",
    "timeout_now",
    "read_index",
    "read_index_resp",
    "prevote",
    "prevote_resp",
)
"""The ``type`` label of each Raft message, indexed by raft.MessageType, as TiKV spells it."""

_WORD_BORDER = re.compile("(?<=[a-z])(?=[A-Z])|(?<=^KV)")


def call_type(method: str) -> str:
    """The ``type`` label of a gRPC method, as TiKV spells it: raw_get_key_ttl for RawGetKeyTTL."""
    return _WORD_BORDER.sub("_", method).lower()


@dataclass(slots=True)
class Counters:
    """All counters of one process. Dicts grow by ``add`` or ``durations``; each name becomes a time series."""

    calls: dict[str, Histogram] = field(default_factory=dict)
    """Durations of answered KV calls by ``call_type``. Each request of a BatchCommands frame counts under its own
    type."""

    slow: SlowCalls = field(default_factory=SlowCalls)
    """The slowest of them."""
    clients: Accounts = field(default_factory=Accounts)
    """Who has made them lately. No metric shows it."""

    failures: dict[str, int] = field(default_factory=dict)
    """Calls that ended in a gRPC status or an error text, by type. Without region errors, and without calls to methods
    that are not built."""

    region_errors: dict[str, int] = field(default_factory=dict)
    """Responses with a region error, by class name."""

    raft_sent: dict[str, int] = field(default_factory=dict)
    """Raft messages given to PeerLinks, by type (RAFT_MESSAGE_TYPES)."""

    step: Timeline = field(default_factory=Timeline)
    """Durations of the core's steps, including effects."""

    append_log: Timeline = field(default_factory=Timeline)
    """Durations of syncs of the storage engine."""

    peers: PeerCounters = field(default_factory=PeerCounters)
    """Traffic between stores. Updated by PeerServer and PeerLinks."""

    snapshots: SnapshotCounters = field(default_factory=SnapshotCounters)
    """Snapshots to and from other stores."""

    unreached: dict[int, int] = field(default_factory=dict)
    """Failures to send to a store, by store id."""

    pd_calls: dict[str, Histogram] = field(default_factory=dict)
    """Durations of calls to PD, successful or not, by type: alloc_id, put_store, store_heartbeat, scan_regions ..."""

    channel_full: dict[str, int] = field(default_factory=dict)
    """Calls refused because too many wait for the store, as ``unary``."""

    connections_refused: dict[str, int] = field(default_factory=dict)
    """Connections refused because there were too many, by port (client, peer, status)."""

    replica_checks: dict[str, int] = field(default_factory=dict)
    """Regions led here whose replicas were compared, by result (server/store/replica_checks.py)."""

    overload_refusals: int = 0
    """Calls that this store or, as they report, its clients have not admitted."""

    timestamps_proxied: int = 0
    keys_prefetched: int = 0
    """Keys that threads have looked up before the store needed them (server/store/prefetch.py)."""

    keys_moved: dict[str, int] = field(default_factory=dict)
    """Keys read and written in regions led here, since the start. Updated at each scrape."""

    bytes_moved: dict[str, int] = field(default_factory=dict)
    """Bytes of those keys and values."""

    def count_pd_call(self, method: str, took_seconds: float) -> None:
        """Count a finished call to PD. ``method`` is the gRPC method's name."""
        durations(self.pd_calls, call_type(method)).observe(took_seconds)


def rise(counts: dict[str, int], name: str, to: int) -> None:
    """Set a count that must never decrease, even if its source briefly returns a lower value."""
    counts[name] = max(counts.get(name, 0), to)


def add(counts: dict[str, int], name: str, times: int = 1) -> None:
    """Increase the count of ``name``."""
    counts[name] = counts.get(name, 0) + times


def durations(histograms: dict[str, Histogram], name: str) -> Histogram:
    """Return the histogram of ``name``, and create it if needed. Hot paths should keep the result."""
    found = histograms.get(name)
    if found is None:
        found = histograms[name] = Histogram()
    return found
