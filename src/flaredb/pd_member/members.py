"""The rows about members in the replicated region, behind those of PD's core (pd/cluster/state.py)."""

import struct

from flaredb.engine.base import CF_DEFAULT, Engine
from flaredb.model.ids import ClusterId
from flaredb.pd.cluster.state import IDENT_KEY
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.pd_states import PdIdent
from flaredb.wire.records import load_record

_MEMBER_PREFIX = b"\x18"
_MEMBERS_END = b"\x19"
LEADERSHIP_KEY = b"\x19"
"""Key of the row that each new leader writes first: its term."""

_pack_id = struct.Struct(">Q").pack


IDS_SURE_KEY = b"\x1a"
"""Key of a row that exists while PD knows which ids are in use. A leader deletes it unless a leader before it was at
work since this process started: the rows may be an old copy otherwise."""


def member_key(member_id: int) -> bytes:
    """Key of a member's row; rows sort by id."""
    return _MEMBER_PREFIX + _pack_id(member_id)


def read_members(engine: Engine) -> list[MemberRecord]:
    """The members as applied on this one, by id. Errors: StateCorrupted."""
    return [load_record(data, MemberRecord) for _, data in engine.scan(CF_DEFAULT, _MEMBER_PREFIX, _MEMBERS_END)]


def read_last_term(engine: Engine) -> int:
    """Term of the last leader whose first row is applied here; 0 if there was none. Errors: StateCorrupted."""
    data = engine.get(CF_DEFAULT, LEADERSHIP_KEY)
    return load_record(data, int) if data is not None else 0


def read_cluster_id(engine: Engine) -> ClusterId:
    """The cluster's id as applied on this member; 0 until the first leader has chosen it. Errors: StateCorrupted."""
    data = engine.get(CF_DEFAULT, IDENT_KEY)
    return ClusterId(load_record(data, PdIdent).cluster_id if data is not None else 0)
