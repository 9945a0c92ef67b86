"""The sections of a store's configuration that its core obeys: raftstore, coprocessor and storage.flow-control.

Keys and defaults are TiKV's where the meaning is the same. `server/settings/settings.py` has the other sections.
"""

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec

from flaredb.engine.rocks_options import RocksOptions
from flaredb.model.limits import ENTRY_SIZE_BYTES_MAX, GIB, KIB, MIB, lease_ms_max
from flaredb.model.sections import Count, Positive, Section

REGIONS_PER_DOUBLING = 4
LOG_BYTES_MIN = 72 * MIB
LOG_BYTES_PER_ENTRY = KIB


class RaftstoreConfig(Section, frozen=True, kw_only=True):
    """[raftstore]: the Raft groups of a store."""

    raft_base_tick_interval_ms: Positive = 80
    """Length of a tick, the unit of the settings below. A larger value avoids needless elections on slow networks and
    overloaded machines, but a failed leader is replaced later (docs/design/leaders.md#failover). TiKV: 1s."""

    raft_heartbeat_ticks: Positive = 2
    """Ticks between a leader's heartbeats to its followers."""

    raft_election_timeout_ticks: Positive = 10
    """A follower starts an election after at least this many ticks without a message from its leader. A leader steps
    down after this many ticks without a quorum."""

    raft_min_election_timeout_ticks: Count = 0
    """Shortest randomised election timeout; 0: raft-election-timeout-ticks."""

    raft_max_election_timeout_ticks: Count = 0
    """Longest randomised election timeout, exclusive; 0: one and a half times the shortest."""

    read_mode: Literal["lease", "read-index"] = "lease"
    """How a leader confirms that it is still the leader before it serves a read. "lease" uses a lease that its
    heartbeats renew, if the client's clock agrees that it still runs, and otherwise asks a quorum. "read-index" asks a
    quorum for each batch of reads, and does not depend on clocks."""

    raft_store_max_leader_lease_ms: Count = 0
    """Longest leader lease. 0, or a value that is too long to be safe, means the longest safe lease: the election
    timeout minus two ticks and an allowance for clock drift. TiKV: 9s."""

    raft_entry_max_size_bytes: Annotated[int, msgspec.Meta(ge=1, le=30 * MIB)] = ENTRY_SIZE_BYTES_MAX
    """A larger write is refused with RaftEntryTooLarge. 64 KiB more are allowed for the key and framing, and the value
    that a compare-and-swap expects does not count. Appends can make values of 8 MiB. With a lower setting these cannot
    be put, imported or restored."""

    raft_max_size_per_msg_bytes: Annotated[int, msgspec.Meta(ge=1, le=32 * MIB)] = MIB
    """Largest size of the entries in one append message; a larger entry is sent alone."""

    raft_max_inflight_msgs: Annotated[int, msgspec.Meta(ge=1, le=16_384)] = 256
    """Append messages that a follower has not answered yet, for each region; more wait."""

    raft_log_gc_tick_interval_ms: Positive = 3_000
    """Interval between checks for Raft logs that can be compacted."""

    raft_log_gc_threshold: Positive = 1_024
    """The log is compacted once this many of its entries are on all replicas. TiKV's default is 50; here each
    compaction costs an entry of its own and a range deletion in the loop that serves all regions, so it is done less
    often."""

    raft_log_gc_size_threshold_bytes: Positive = MIB
    """The log is also compacted once those entries reach this size, so that most never reach a table file. Not in
    TiKV."""

    raft_log_gc_count_limit: Count = 0
    """A log with more entries is compacted even if a replica still lacks them; that replica then needs a snapshot. 0:
    one for every 2KiB of the region, at least 73,728, and four times as many for a replica that is catching up."""

    raft_log_gc_size_limit_bytes: Count = 0
    """The same limit, for the size of the log. 0: half the size of the region, at least 72MiB, and four times as much
    for a replica that is catching up."""

    pd_heartbeat_tick_interval_ms: Positive = 60_000
    """Interval between a region's heartbeats to PD while nothing changes."""

    pd_store_heartbeat_tick_interval_ms: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 10_000
    """Interval between the store's heartbeats to PD. PD marks a store as disconnected after 20s without one."""

    max_peer_down_duration_ms: Positive = 600_000
    """A leader reports a replica as down after this long without a message from it."""

    abnormal_leader_missing_duration_ms: Positive = 120_000
    """A replica that has had no leader for this long asks PD whether it still belongs to its region. TiKV: 10m."""

    consistency_check_period_ms: Count = 86_400_000
    """Within this time all replicas are read and compared, and a damaged one is rebuilt; 0: never. TiKV has
    consistency-check-interval, the time between two regions."""

    split_region_check_tick_interval_ms: Positive = 1_000
    """Interval between checks for regions that need a split; a check is cheap. TiKV: 10s."""

    hibernate_regions: bool = True
    """Idle regions hibernate: they get no ticks and exchange no heartbeats, which saves CPU time."""

    messages_per_tick: Positive = 4_096
    """Most requests and messages that one iteration of the store's loop handles."""

    max_waiting_requests: Positive = 100_000
    """Most requests that may wait in this store; further ones get ServerIsBusy. Not in TiKV."""

    max_waiting_writes_size_bytes: Positive = 256 * MIB
    """Most bytes of writes that may wait in this store; further writes get ServerIsBusy. If it is not set, a small
    memory-usage-limit lowers it. Not in TiKV."""

    max_unsynced_size_bytes: Positive = 64 * MIB
    """Most bytes that may be written but not yet synced. Beyond that, writes get ServerIsBusy, and entries from other
    leaders are dropped. Not in TiKV."""

    region_max_waiting_writes_size_bytes: Positive = 32 * MIB
    """Most bytes of one region's writes that may wait to be applied; further writes get ServerIsBusy. Not in TiKV."""

    region_max_unapplied_entries: Positive = 4_096
    """Most log entries of one region that may wait to be applied by its leader; further writes get ServerIsBusy. Not in
    TiKV."""

    watch_history_time_ms: Positive = 600_000
    """How long the raw changes of a watched region are kept, and so how long a watch of raw data can be resumed. For a
    watch of the database, PD's gc-life-time decides that. Not in TiKV."""

    watch_history_size_bytes: Positive = 8 * MIB
    """Largest size of one region's kept changes; beyond it, the oldest are dropped early. Not in TiKV."""

    max_watches: Positive = 100_000
    """Most watches that may wait in this store, counting one for each region of a watched range; further ones get
    ServerIsBusy. Not in TiKV."""

    @property
    def reads_by_lease(self) -> bool:
        """True if leaders read by lease where they can, False if by a ReadIndex round always."""
        return self.read_mode == "lease"

    @property
    def election_timeout_ticks_min(self) -> int:
        """Shortest randomised election timeout in ticks, inclusive."""
        return self.raft_min_election_timeout_ticks or self.raft_election_timeout_ticks

    @property
    def election_timeout_ticks_max(self) -> int:
        """Longest randomised election timeout in ticks, exclusive."""
        shortest = self.election_timeout_ticks_min
        return self.raft_max_election_timeout_ticks or shortest + max(shortest // 2, 2)

    @property
    def lease_ms(self) -> int:
        """How long a lease lasts: not longer than is safe, whatever is set. 0: reads are never by lease."""
        longest_ms = max(lease_ms_max(self.election_timeout_ticks_min, self.raft_base_tick_interval_ms), 0)
        return min(self.raft_store_max_leader_lease_ms or longest_ms, longest_ms) if self.reads_by_lease else 0

    def log_limits(self, region_bytes: int, factor: int = 1) -> tuple[int, int]:
        """Entries and bytes beyond which a snapshot is quicker than the log. ``factor`` raises the unset ones."""
        size_bytes = factor * max(region_bytes // 2, LOG_BYTES_MIN)
        count = self.raft_log_gc_count_limit or size_bytes // LOG_BYTES_PER_ENTRY
        return count, self.raft_log_gc_size_limit_bytes or size_bytes

    def problems(self) -> Iterator[str]:
        """What contradicts itself, each with both values."""
        heartbeat, election = self.raft_heartbeat_ticks, self.raft_election_timeout_ticks
        low, high = self.election_timeout_ticks_min, self.election_timeout_ticks_max
        if heartbeat >= election:
            yield (
                f"raftstore.raft-heartbeat-ticks = {heartbeat} must be less than raftstore.raft-election-timeout-ticks "
                f"= {election}: followers would start elections between two heartbeats"
            )
        if low < election:
            yield (
                f"raftstore.raft-min-election-timeout-ticks = {low} must not be less than "
                f"raftstore.raft-election-timeout-ticks = {election}"
            )
        if high <= low:
            yield (
                f"raftstore.raft-max-election-timeout-ticks = {high} must be greater than the shortest timeout of "
                f"{low} ticks: equal timeouts make candidates split the vote"
            )
        lease_ms, timeout_ms = self.raft_store_max_leader_lease_ms, low * self.raft_base_tick_interval_ms
        if lease_ms >= timeout_ms:
            yield (
                f"raftstore.raft-store-max-leader-lease = {lease_ms} ms must be less than the shortest election "
                f"timeout of {timeout_ms} ms: after that another leader may have been elected"
            )
        if (count_limit := self.log_limits(0)[0]) <= self.raft_log_gc_threshold:
            yield (
                f"raftstore.raft-log-gc-count-limit = {count_limit} must be greater than "
                f"raftstore.raft-log-gc-threshold = {self.raft_log_gc_threshold}: replicas that are only a little "
                "behind would need snapshots"
            )
        if self.abnormal_leader_missing_duration_ms <= high * self.raft_base_tick_interval_ms:
            yield (
                f"raftstore.abnormal-leader-missing-duration = {self.abnormal_leader_missing_duration_ms} ms must be "
                f"greater than the longest election timeout of {high * self.raft_base_tick_interval_ms} ms"
            )
        if self.max_waiting_writes_size_bytes < self.raft_entry_max_size_bytes:
            yield (
                f"raftstore.max-waiting-writes-size = {self.max_waiting_writes_size_bytes} bytes must not be less than "
                f"raftstore.raft-entry-max-size = {self.raft_entry_max_size_bytes} bytes: a write of that size would "
                "always be refused"
            )
        if self.region_max_waiting_writes_size_bytes < self.raft_entry_max_size_bytes:
            yield (
                f"raftstore.region-max-waiting-writes-size = {self.region_max_waiting_writes_size_bytes} bytes must "
                f"not be less than raftstore.raft-entry-max-size = {self.raft_entry_max_size_bytes} bytes"
            )


class CoprocessorConfig(Section, frozen=True, kw_only=True):
    """[coprocessor]: when regions split. TiKV keeps these keys here; its own sizes are 256MiB and 384MiB."""

    region_split_size_bytes: Count = GIB
    """Target size of the parts of a split, on a store with few regions; 0: no region splits by itself. If it is not
    set, it is two thirds of region-max-size if that is set. Otherwise it is at most region-split-size-limit, and on a
    small disk a 32nd of its size, but at least 32MiB."""

    region_split_size_limit_bytes: Count = 0
    """Largest split size. The split size doubles with every four regions of the store, and region-max-size,
    region-split-keys and region-max-keys grow with it. 0 means 2GiB, or less on a small disk. If this is 0 and you set
    any of those four sizes yourself, they stay fixed. Not in TiKV."""

    region_max_size_bytes: Count = 0
    """A region larger than this is split; 0: one and a half times region-split-size."""

    region_split_keys: Count = 0
    """Target number of keys in each part of a split. 0 means 10,000 for each MiB of region-split-size. If
    region-max-keys is lower than that, it means two thirds of region-max-keys."""

    region_max_keys: Count = 0
    """A region of more keys is split; 0: one and a half times region-split-keys."""

    batch_split_limit: Positive = 10
    """Most split keys that one split of an oversized region uses."""

    @property
    def max_size_bytes(self) -> int:
        """region-max-size, or what stands for it."""
        return self.region_max_size_bytes or self.region_split_size_bytes * 3 // 2

    @property
    def split_keys(self) -> int:
        """region-split-keys, or what stands for it."""
        keys = self.region_split_size_bytes * 10_000 // MIB
        return self.region_split_keys or max(
            self.region_max_keys * 2 // 3 if 0 < self.region_max_keys < keys else keys, 1
        )

    @property
    def max_keys(self) -> int:
        """region-max-keys, or what stands for it."""
        return self.region_max_keys or self.split_keys * 3 // 2

    def is_reached(self, size_bytes: int, keys: int) -> bool:
        """True if a region of that size is at one of its maximums."""
        return size_bytes >= self.max_size_bytes or keys >= self.max_keys

    def without_split_size(self) -> CoprocessorConfig:
        """These sizes if region-split-size is not set: it follows the limits that are."""
        size_bytes = max(self.region_max_size_bytes * 2 // 3, 1) if self.region_max_size_bytes else GIB
        size_bytes = min(size_bytes, self.region_split_size_limit_bytes or size_bytes)
        return msgspec.structs.replace(self, region_split_size_bytes=size_bytes)

    def grown(self, regions: int) -> CoprocessorConfig:
        """The sizes for a store with so many regions (docs/design/regions.md#sizes)."""
        first_bytes = self.region_split_size_bytes
        size_bytes = min(first_bytes << min(regions // REGIONS_PER_DOUBLING, 40), self.region_split_size_limit_bytes)
        if size_bytes <= first_bytes:
            return self
        return msgspec.structs.replace(
            self,
            region_split_size_bytes=size_bytes,
            region_max_size_bytes=self.max_size_bytes * size_bytes // first_bytes,
            region_split_keys=self.split_keys * size_bytes // first_bytes,
            region_max_keys=self.max_keys * size_bytes // first_bytes,
        )

    def problems(self) -> Iterator[str]:
        """What contradicts itself, each with both values."""
        if 0 < self.region_split_size_limit_bytes < self.region_split_size_bytes:
            yield (
                f"coprocessor.region-split-size-limit = {self.region_split_size_limit_bytes} must not be less than "
                f"coprocessor.region-split-size = {self.region_split_size_bytes} (bytes)"
            )
        if self.max_size_bytes < self.region_split_size_bytes:
            yield (
                f"coprocessor.region-max-size = {self.max_size_bytes} must not be less than "
                f"coprocessor.region-split-size = {self.region_split_size_bytes} (bytes)"
            )
        if self.max_keys < self.split_keys:
            yield (
                f"coprocessor.region-max-keys = {self.max_keys} must not be less than "
                f"coprocessor.region-split-keys = {self.split_keys}"
            )


class FlowControlConfig(Section, frozen=True, kw_only=True):
    """[storage.flow-control]: how far the engine may be behind before writes are refused with ServerIsBusy.

    From a threshold on the more are refused the further it is behind, from twice the threshold on all. Keys are TiKV's.
    """

    memtables_threshold: Positive = 5
    """Full memtables that wait to be flushed. At most half of the 16 at which RocksDB stops all writes."""

    l0_files_threshold: Positive = 20
    """Overlapping table files on level 0, in the column family that has the most."""

    soft_pending_compaction_bytes_limit_bytes: Positive = 16 * GIB
    """Bytes that wait to be compacted. TiKV: 192GiB."""

    hard_pending_compaction_bytes_limit_bytes: Positive = 64 * GIB
    """With this many bytes waiting to be compacted, all writes are refused. TiKV: 1TiB."""

    def problems(self) -> Iterator[str]:
        """What would let RocksDB stop the whole process before writes are refused, or contradicts itself."""
        rocks = RocksOptions()
        for name, threshold, brake in (
            ("memtables-threshold", self.memtables_threshold, rocks.write_buffers_unflushed_max),
            ("l0-files-threshold", self.l0_files_threshold, rocks.level0_slowdown_files),
        ):
            if 2 * threshold >= brake:
                yield (
                    f"storage.flow-control.{name} = {threshold} must be less than {brake // 2}: RocksDB itself brakes "
                    f"at {brake}, and writes are refused up to twice the threshold only"
                )
        soft, hard = self.soft_pending_compaction_bytes_limit_bytes, self.hard_pending_compaction_bytes_limit_bytes
        if soft >= hard:
            yield (
                f"storage.flow-control.soft-pending-compaction-bytes-limit = {soft} must be less than "
                f"storage.flow-control.hard-pending-compaction-bytes-limit = {hard} (bytes)"
            )
