"""Makes PD anew after a majority of its members, or all, are lost: from one directory, a backup, or the cluster's id.

The data may be older than the cluster. So the first leader raises the bounds of ids and timestamps far above whatever
the lost members can have given out, before it answers anything.
"""

from collections.abc import Iterable
from dataclasses import replace
from random import Random

from flaredb.engine.base import CF_DEFAULT, CF_META, Engine
from flaredb.model.commands import Operation
from flaredb.model.errors import ConfigError
from flaredb.model.keys import region_state_key
from flaredb.model.region import FORCED_CONF_VER_STEP, PeerRole, RegionEpoch
from flaredb.model.timestamps import Offset
from flaredb.pd.cluster.state import (
    CLUSTER_KEY,
    ID_BOUND_KEY,
    IDENT_KEY,
    REGIONS_END,
    REGIONS_START,
    ROWS_END,
    RULE_SETS_UNSURE_KEY,
    TSO_BOUND_KEY,
    TSO_TIME_KEY,
)
from flaredb.pd_member.members import member_key, read_members
from flaredb.pd_member.rows import delete_operation, put_operation
from flaredb.pd_member.start import REGION_ID, begin_alone, has_unreplicated_rows, read_local_member
from flaredb.store.replicas.bootstrap import is_bootstrapped, write_region
from flaredb.wire import pd_states
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.states import decode_region

RECOVERED_KEY = b"\x1b"
"""Key in ``meta`` of a directory that was recovered, until the first leader has raised the bounds."""

IDS_SKIPPED = 100_000_000
TIMESTAMPS_SKIPPED_MS = 3_600_000

Row = tuple[bytes, bytes]


def backup_rows(engine: Engine) -> list[Row]:
    """PD's rows on a member, without those of regions: the stores report these again. Errors: EngineError."""
    return [*engine.scan(CF_DEFAULT, IDENT_KEY, REGIONS_START), *engine.scan(CF_DEFAULT, REGIONS_END, ROWS_END)]


def keep_one_member(engine: Engine) -> list[str]:
    """Make the member whose directory this is the only one of its group. Returns the names of the others.

    Pre: no other member runs, and none will be started on its old directory. Errors: ConfigError, StateCorrupted.
    """
    me = read_local_member(engine)
    data = engine.get(CF_META, region_state_key(REGION_ID))
    if me is None or data is None:
        raise ConfigError(f"{engine.path} holds no data of a PD member")
    before = decode_region(data)
    mine = tuple(replace(peer, role=PeerRole.VOTER) for peer in before.peers if peer.id == me.member_id)
    epoch = RegionEpoch(before.epoch.version, before.epoch.conf_ver + FORCED_CONF_VER_STEP)
    batch = engine.batch()
    write_region(replace(before, epoch=epoch, peers=mine), batch)
    batch.put(CF_META, RECOVERED_KEY, b"")
    engine.write(batch)
    engine.sync()
    return [record.name or str(record.id) for record in read_members(engine) if record.id != me.member_id]


def begin_from_rows(engine: Engine, rows: Iterable[Row], rng: Random) -> None:
    """Begin a group of one member in an empty directory, with the rows of a backup.

    Errors: ConfigError if the directory is not empty; EngineError.
    """
    if is_bootstrapped(engine) or has_unreplicated_rows(engine):
        raise ConfigError(f"{engine.path} already contains data: give an empty data-dir")
    batch = engine.batch()
    for key, value in rows:
        batch.put(CF_META, key, value)
    batch.put(CF_META, RULE_SETS_UNSURE_KEY, dump_record(True))
    batch.put(CF_META, RECOVERED_KEY, b"")
    engine.write(batch)
    begin_alone(engine, rng)


def rows_of_cluster(cluster_id: int, wall_ms: int, max_replicas: int) -> list[Row]:
    """The rows of a PD that knows only the id of its cluster. Everything else comes from the stores."""
    return [
        (IDENT_KEY, dump_record(pd_states.PdIdent(cluster_id))),
        (CLUSTER_KEY, dump_record(pd_states.ClusterRecord(wall_ms, max_replicas, ""))),
        (ID_BOUND_KEY, dump_record(1)),
    ]


def is_recovered(engine: Engine) -> bool:
    """True if the bounds must be raised before this member's data is used."""
    return engine.get(CF_META, RECOVERED_KEY) is not None


def recover_rows(engine: Engine, own_id: int, wall_ms: int) -> list[Operation]:
    """The operations that raise the bounds and remove the lost members. Pre: everything committed is applied."""

    def bound(key: bytes) -> int:
        data = engine.get(CF_DEFAULT, key)
        return load_record(data, int) if data is not None else 0

    saved = engine.get(CF_DEFAULT, TSO_TIME_KEY)
    record = load_record(saved, pd_states.TsoRecord) if saved is not None else pd_states.TsoRecord(0, 0)
    offset_ms = Offset(record.offset_ms, record.offset_since_ms).at(wall_ms)
    stamp_ms = max(bound(TSO_BOUND_KEY), wall_ms + offset_ms) + TIMESTAMPS_SKIPPED_MS
    lost = [record.id for record in read_members(engine) if record.id != own_id]
    return [
        *(delete_operation(member_key(member_id)) for member_id in lost),
        put_operation(ID_BOUND_KEY, dump_record(bound(ID_BOUND_KEY) + IDS_SKIPPED)),
        put_operation(TSO_BOUND_KEY, dump_record(stamp_ms)),
        put_operation(RULE_SETS_UNSURE_KEY, dump_record(True)),
        put_operation(TSO_TIME_KEY, dump_record(pd_states.TsoRecord(stamp_ms, stamp_ms))),
    ]


def forget_recovery(engine: Engine) -> None:
    """Note that the bounds are raised. It may be lost: then they are raised once more."""
    batch = engine.batch()
    batch.delete(CF_META, RECOVERED_KEY)
    engine.write(batch)
