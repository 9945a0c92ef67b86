"""Everything that the store core obeys: the settings (settings.py), and its own fixed numbers.

Every queue has its bound in one of the two files.
"""

from typing import Any

from msgspec.structs import replace

from flaredb.model.limits import KIB, MIB
from flaredb.model.sections import Section
from flaredb.store.settings import CoprocessorConfig, FlowControlConfig, RaftstoreConfig

BUSY_BACKOFF_MS = 100
"""After how long a client that is told that the store or a region is busy should ask again."""


class StoreConfig(Section, frozen=True, kw_only=True):
    """Everything the store core obeys: three sections that people set, and numbers that only tests and the simulator
    change."""

    raftstore: RaftstoreConfig = RaftstoreConfig()
    coprocessor: CoprocessorConfig = CoprocessorConfig()
    flow_control: FlowControlConfig = FlowControlConfig()

    batch_entry_size_bytes: int = 1 * MIB
    """Approximate size of the entries that the writes of one region in one step share."""

    coalesce_requests_min: int = 8
    """With at least this many requests waiting in the store, a region's writes may be delayed (batching.py)."""

    coalesce_writes_max: int = 16
    """This many writes of a region are proposed at once."""

    coalesce_bytes_max: int = 16 * KIB
    """Writes of a region that are this large together are proposed at once."""

    coalesce_ms: int = 10
    """How long writes are delayed at most while the region's last entry is not committed; 0: not at all."""

    apply_size_bytes_max: int = 1 * MIB
    """About how much of its committed entries one region applies in a step. Requests of others wait that long."""

    apply_operations_max: int = 1024
    """About how many puts, deletes and other operations a step applies: a few milliseconds. A write of more rows goes
    on in the next steps (long_write.py)."""

    apply_unsynced_max: int = 4096
    """Committed entries that a leader applies before its own disk has synced them. Beyond that, the
    region's writes wait for that sync.

    See docs/design/leaders.md#slow-disks.
    """

    park_ms: int = 1000
    """How long a request may wait for a leader to be known or a region to be created."""

    read_timeout_ms: int = 2000
    """How long a read may wait for its ReadIndex round and for the apply."""

    write_timeout_ms: int = 10_000
    """How long a proposed write may take, not counting the time in which its region's entries are being sent. After
    that the client is told that its result is unknown."""

    inflight_bytes_max: int = 32 * MIB
    """Entries on their way to one follower of one region, or unanswered by it."""

    inflight_bytes_min: int = 512 * KIB
    """The same for a follower that has acknowledged little lately (raft/progress.py)."""

    log_caches_bytes_max: int = 128 * MIB
    """Log entries of all regions kept in memory."""

    answer_bytes_max: int = 64 * MIB
    """server.max-answer-size: keys and values of one answer; a read of more is refused."""

    client_answers_bytes_max: int = 16 * MIB
    """If one client has this many bytes of answers to read, its further reads wait."""

    answers_bytes_max: int = 256 * MIB
    """server.max-answers-size: answers being read and those that clients have not taken, all together. Beyond it reads
    wait, and only one at a time goes on."""

    scan_slice_rows: int = 256
    """Largest number of rows in a slice of a long read; fewer if they are large (reads/slices.py)."""

    idle_elections: int = 3
    """After this many election timeouts without work a region hibernates."""

    log_cache_bytes_max: int = 8 * MIB
    """Recent log entries of one region kept in memory."""

    snapshots_sending_max: int = 3
    """server.concurrent-send-snap-limit: snapshots of the engine held for sending at once."""

    sweep_interval_ms: int = 10_000
    """How often a store looks for expired rows (expiry/sweeps.py)."""

    snapshot_retry_ms: int = 1_000
    """How long a replica whose snapshot failed waits for the next one."""

    install_slice_bytes: int = 256 * KIB
    """Bytes of a received snapshot written per step: one chunk, about a millisecond."""

    bulk_load_bytes_min: int = 4 * MIB
    """Snapshots of at least this size are loaded as table files, which is faster, smaller ones written in batches."""

    heeds_space: bool = True
    """False: nothing is refused because of a full disk."""

    def changed(self, **settings: Any) -> StoreConfig:
        """A copy with other settings, each named by its field, whichever section it is in.

        Errors: KeyError for a name that no section has.
        """
        tables: dict[str, dict[str, Any]] = {}
        for name, value in settings.items():
            tables.setdefault(_SECTION_OF[name], {})[name] = value
        own = tables.pop("", {})
        sections = {section: replace(getattr(self, section), **table) for section, table in tables.items()}
        return replace(self, **own, **sections)


_SECTION_OF = dict.fromkeys(StoreConfig.__struct_fields__, "") | {
    name: section
    for section in ("raftstore", "coprocessor", "flow_control")
    for name in getattr(StoreConfig(), section).__struct_fields__
}
