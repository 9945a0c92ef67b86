"""[schedule] and [replication]: PD's settings that can be changed while it runs. Names and defaults are pd-server's."""

import difflib
import re
from typing import Annotated, Any, Literal

import msgspec

from flaredb.model import sections
from flaredb.model.errors import ConfigError
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL
from flaredb.model.sections import Section, Share

UNLIMITED_PER_MINUTE = 100_000_000.0
"""The value by which PD marks a store limit as unlimited."""

REPLICAS_MAX = 63
COUNT_MAX = 10**9
DURATION_MS_MAX = 10_000 * 86_400_000
"""10,000 days."""

LABELS_CHARACTERS_MAX = 1_024
DEFAULT_LABELS = (ZONE_LABEL, HOST_LABEL)

Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]
DurationMs = Annotated[int, msgspec.Meta(ge=1, le=DURATION_MS_MAX)]
Number = Annotated[float, msgspec.Meta(ge=0, le=COUNT_MAX)]


LifeMs = Annotated[int, msgspec.Meta(ge=0, le=DURATION_MS_MAX)]
IntervalMs = Annotated[int, msgspec.Meta(ge=1_000, le=DURATION_MS_MAX)]
Size = Annotated[int, msgspec.Meta(ge=0)]
DayTime = Annotated[
    str, msgspec.Meta(pattern=r"^([01]\d|2[0-3]):[0-5]\d$", description='a time of day such as "03:00"')
]


class ReplicationConfig(Section, frozen=True, kw_only=True):
    """[replication]: values for a new cluster, like [schedule]."""

    max_replicas: Annotated[int, msgspec.Meta(ge=1, le=REPLICAS_MAX)] = 3
    """Replicas of each region."""

    location_labels: tuple[str, ...] = DEFAULT_LABELS
    """Store labels from the widest location to the narrowest, such as zone, host; replicas are spread by them. A store
    without the label host is on the machine that its address names. PD: none."""

    isolation_level: Literal["", "host", "address"] = ""
    """With "host", PD never gives two stores of one machine replicas of the same region. A region then lacks a replica
    while there are too few machines, and a new cluster waits for them. "address" does the same for stores with one
    host in their addresses, such as those of a pod. Empty: replicas may share a machine if the cluster has too few."""

    @property
    def spread_by(self) -> tuple[str, ...]:
        """The location labels, and the isolation level if they lack it, so that no balancing undoes it."""
        level, labels = self.isolation_level, self.location_labels
        return (*labels, level) if level and level not in map(str.lower, labels) else labels

    def validate(self) -> None:
        """Raise ConfigError for labels that are too long or named twice."""
        if sum(map(len, self.location_labels)) > LABELS_CHARACTERS_MAX:
            raise ConfigError(f"location-labels must have at most {LABELS_CHARACTERS_MAX} characters together")
        if len(set(self.location_labels)) < len(self.location_labels):
            raise ConfigError(f"location-labels = {','.join(self.location_labels)} names a label twice")


class ScheduleConfig(Section, frozen=True, kw_only=True):
    """[schedule]: values for a new cluster. PD saves them at its first start; `flaredb ctl config set` changes them."""

    max_store_down_time_ms: DurationMs = 30 * 60_000
    """Time without a heartbeat after which a store is down and its replicas are replaced. It must be at least three of
    the stores' heartbeat intervals, which is 30s by default."""

    leader_zones: tuple[str, ...] = ()
    """Zones that are preferred for the leaders of regions and of PD, such as that of the application. Each region keeps
    a replica in one of them. Leaders are elsewhere only while no store there can lead. Not in PD."""

    leader_schedule_limit: Count = 4
    """Maximum number of concurrent leader transfers that PD starts automatically; 0: none."""

    region_schedule_limit: Count = 2_048
    """Maximum number of concurrent replica moves for balance; 0: none."""

    replica_schedule_limit: Count = 64
    """Maximum number of concurrent replica repairs; 0: none."""

    max_snapshot_count: Count = 64
    """A store that sends or receives more snapshots than this gets no new replicas meanwhile."""

    max_pending_peer_count: Count = 64
    """A store with more lagging replicas than this gets no new ones meanwhile."""

    store_limit: Number = 240.0
    """Peers per minute that may be added to a store; the same number may be removed from it. PD: 15."""

    max_merge_region_size: Count = 512
    """Regions of at most this many MiB, and at most a quarter of the size at which stores split, are merged into a
    neighbour; 0: none are. Boundaries from manual splits are kept. Those of the initial regions are kept unless you
    change this setting. The parts of a split by load are merged again whatever their sizes, if that copies nothing."""

    max_merge_region_keys: Count = 5_120_000
    """Regions with more keys than this are not merged."""

    merge_schedule_limit: Count = 8
    """Maximum number of concurrent merges; 0: none."""

    split_merge_interval_ms: DurationMs = 2 * 60_000
    """A region is not merged for this long after it was split. A split by load may be undone sooner, unless this is
    raised. A new leader of PD also waits for this long, and for at least five minutes unless this is lowered. PD:
    1h."""

    low_space_ratio: Share = 0.8
    """A store whose disk is fuller than this gets no new replicas. Once a quarter of the remaining space is used as
    well (85 % by default), PD moves replicas away."""

    tolerant_size_ratio: Number = 0.0
    """Difference in size between stores that balance tolerates, in average regions; 0: two, fewer if they are large."""

    patrol_region_interval_ms: Annotated[int, msgspec.Meta(ge=1, le=60_000)] = 10
    """Pause after each batch of regions that the checkers go through."""

    enable_joint_consensus: bool = True
    """Change several members in one joint configuration; false: one member at a time."""

    enable_remove_down_replica: bool = True
    """Replace replicas on stores that are down."""

    enable_replace_offline_replica: bool = True
    """Move replicas away from stores that are being removed."""

    enable_make_up_replica: bool = True
    """Add replicas to regions that have too few."""

    enable_remove_extra_replica: bool = True
    """Remove replicas from regions that have too many."""

    enable_location_replacement: bool = True
    """Move replicas so that location-labels keep them further apart."""

    gc_life_time_ms: LifeMs = 10 * 60_000
    """Old versions in the database are kept for at least this long, and longer while an open transaction or
    snapshot of FlareDB's client needs them. 0s: forever, unless another program runs garbage collection.
    The default counts as 3 hours while TiKV's client for Go uses transactions."""

    backup_place: str = ""
    """The backup location, where PD stores backups of all data: a directory that its members share, or
    s3://BUCKET/PREFIX; "": no scheduled backups. The first backup starts at once."""

    backup_interval_ms: IntervalMs = 86_400_000
    """Time between two backups: 1d is every day at backup-time, 7d every Sunday, 6h four times a day."""

    backup_time: DayTime = "03:00"
    """Time of day in UTC from which the intervals count."""

    backup_keep: Count = 14
    """Number of backups to keep; 0 keeps all."""

    backup_rate_bytes: Size = 0
    """Bytes that a backup reads per second. 0B: a quarter of the full speed."""

    backup_window_ms: LifeMs = 0
    """Turns the continuous backup on: every commit of the database is copied to backup-place within seconds, and any
    moment within this time, such as 7d, can be restored. 0s: off. Raw data is only in the periodic backups."""

    halt_scheduling: bool = False
    """Stop automatic scheduling; manual operators still run, and moves that have begun are finished or undone."""

    def validate(self) -> None:
        """Raise ConfigError if ``backup_place`` is none that all members of PD understand alike."""
        place = self.backup_place
        if "@" in place.removeprefix("s3://").partition("/")[0]:
            raise ConfigError(
                "backup-place must not have credentials: PD reads them from its environment, as the AWS tools do"
            )
        if place and not re.match("/|s3://[^/]", place):
            raise ConfigError(f"backup-place = {place} is not allowed: it must be s3://BUCKET/PREFIX or begin with /")


_KINDS = {
    sections.toml_key(info.name): (section, info)
    for section, kind in (("schedule", ScheduleConfig), ("replication", ReplicationConfig))
    for info in msgspec.structs.fields(kind)
}


def parsed(name: str, value: Any) -> tuple[str, str, Any]:
    """Parse a setting named "schedule.store-limit", "store-limit" or "store_limit" into (section, field, value).

    Errors: ConfigError with the nearest setting's name or the valid values.
    """
    bare = name.removeprefix("schedule.").removeprefix("replication.").replace("_", "-")
    if bare not in _KINDS:
        near = difflib.get_close_matches(bare, _KINDS, 1, 0.4)
        hint = f"did you mean {near[0]}?" if near else "known are " + ", ".join(sorted(_KINDS))
        raise ConfigError(f"there is no setting {name}; {hint}")
    section, info = _KINDS[bare]
    return section, info.name, sections.convert(name, info.name, info.type, value, strict=False)


def shown(config: Section) -> dict[str, Any]:
    """A section as in the answer to GetScheduleConfig: durations and lists are texts."""
    return {
        name: ",".join(value) if isinstance(value, list) else value for name, value in sections.to_dict(config).items()
    }
