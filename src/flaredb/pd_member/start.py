"""What a member finds in its data directory, and how a new group of members begins.

The directory's column family ``meta`` has the identity of the member, next to the records of the store's core. PD's
rows are in the region of the group. Versions without replication kept them in ``meta``; the first start of this one
moves them, in one batch.
"""

import hashlib
from collections.abc import Sequence
from random import Random

from flaredb.engine.base import CF_DEFAULT, CF_META, Engine
from flaredb.model.errors import ConfigError
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.keys import BOOTSTRAP_MARKER_KEY, STORE_IDENT_KEY
from flaredb.model.pd_errors import MemberRemoved
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.pd.cluster.state import IDENT_KEY, ROWS_END
from flaredb.store.replicas.bootstrap import is_bootstrapped, write_region
from flaredb.store.replicas.lifecycle import read_tombstone
from flaredb.store.replication.raft_storage import write_initial_state
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.pd_members import LocalMember, decode_local_member, encode_local_member

REGION_ID = RegionId(1)
"""The one region of every group."""

REMOVED = "this member was removed from PD; to add it again, delete its data-dir and start it with --join"
OUTDATED = "is empty or an older copy"
"""Part of the refusal that stops such a member. Released members go by it, so it is frozen."""


def outdated(name: str) -> str:
    """Why a member is refused whose data directory has less than others have heard of it."""
    return (
        f'the data directory of member "{name}" {OUTDATED}, so it lacks votes and writes that it has acknowledged. '
        f"Once PD has a leader without it, remove it (flaredb ctl member delete name {name}), and start it with an "
        "empty data-dir and --join. If PD has none because all members were restored from copies, first make the one "
        "with the newest copy the only member (flaredb pd recover --force-new-cluster)"
    )


_ID_MASK = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class InitialMember:
    """A member named by --initial-cluster."""

    name: str
    peer_url: str


def initial_ids(members: Sequence[InitialMember], token: str) -> dict[str, int]:
    """The ids that --initial-cluster gives its members, by name."""
    return {member.name: _id_of(token, member.name, member.peer_url) for member in members}


def read_local_member(engine: Engine) -> LocalMember | None:
    """The member whose data the directory holds; None if there is none, or only that of an unreplicated PD.

    Errors: ConfigError for the directory of a store, or of a member that was removed; StateCorrupted.
    """
    if engine.get(CF_META, STORE_IDENT_KEY) is not None:
        raise ConfigError(f"{engine.path} holds the data of a store; give PD a data-dir of its own")
    if not is_bootstrapped(engine):
        return None
    if read_tombstone(engine, REGION_ID) is not None:
        raise MemberRemoved(f"{engine.path}: {REMOVED}")
    return decode_local_member(engine.get(CF_META, IDENT_KEY) or b"")


def has_unreplicated_rows(engine: Engine) -> bool:
    """True for the directory of a PD from before replication."""
    return not is_bootstrapped(engine) and engine.get(CF_META, IDENT_KEY) is not None


def begin_alone(engine: Engine, rng: Random) -> LocalMember:
    """Begin a group of one member, with the rows of an unreplicated PD if there are any.

    Errors: EngineError. Post: durable.
    """
    me = LocalMember(rng.getrandbits(63) + 1, rng.getrandbits(63) + 1)
    _write_group(engine, me, [me.member_id])
    return me


def begin_with(engine: Engine, members: Sequence[InitialMember], token: str, name: str) -> LocalMember:
    """Begin a group of several members, of which this one is called ``name``. All compute the same ids.

    Errors: ConfigError if ``name`` is not among them, or the directory has the rows of an unreplicated PD; EngineError.
    Post: durable.
    """
    ids = initial_ids(members, token)
    if has_unreplicated_rows(engine):
        raise ConfigError(
            f"{engine.path} holds the data of a single PD: start it without initial-cluster first, then start the "
            "others with --join"
        )
    listed = sorted(f"{member.name}={member.peer_url}" for member in members)
    me = LocalMember(_id_of(token, *listed), ids[name])
    _write_group(engine, me, sorted(ids.values()))
    return me


def begin_joining(engine: Engine, me: LocalMember) -> None:
    """Prepare an empty directory for a member that a running group has added. Its rows come from the leader.

    Errors: EngineError. Post: durable.
    """
    _write_group(engine, me, [])


def _write_group(engine: Engine, me: LocalMember, member_ids: Sequence[int]) -> None:
    batch = engine.batch()
    for key, value in list(engine.scan(CF_META, IDENT_KEY, ROWS_END)):
        batch.put(CF_DEFAULT, key, value)
        batch.delete(CF_META, key)
    if member_ids:
        peers = tuple(Peer(PeerId(member_id), StoreId(member_id)) for member_id in member_ids)
        region = Region(REGION_ID, b"", b"", INITIAL_EPOCH, peers)
        write_region(region, batch)
        write_initial_state(region, batch)
    batch.put(CF_META, IDENT_KEY, encode_local_member(me))
    batch.put(CF_META, BOOTSTRAP_MARKER_KEY, b"\x01")
    engine.write(batch)
    engine.sync()


def _id_of(*parts: str) -> int:
    """Compute a number above 0 from the same inputs on every member."""
    digest = hashlib.sha256("\0".join(parts).encode()).digest()
    return (int.from_bytes(digest[:8], "big") & _ID_MASK) or 1
