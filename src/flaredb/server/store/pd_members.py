"""Keeps PD's members on disk, so that a store finds PD after a restart even if all configured members are gone."""

from __future__ import annotations

from collections.abc import Sequence

from flaredb.engine.base import CF_META, Engine
from flaredb.model.keys import PD_MEMBERS_KEY
from flaredb.rpc.pd_leader import PdLeader
from flaredb.wire.records import dump_record, load_record


def remember_members(tracker: PdLeader, engine: Engine, endpoints: Sequence[str]) -> None:
    """Give the tracker the members of the last run, and save them whenever they change.

    They count only while the configured ``endpoints`` stay the same: an operator who names another PD means that one.

    Errors: EngineError, StateCorrupted.
    """
    configured = sorted(endpoints)
    data = engine.get(CF_META, PD_MEMBERS_KEY)
    if data is not None:
        learned_from, members = load_record(data, tuple[list[str], tuple[str, ...]])
        if learned_from == configured:
            tracker.members = members

    def save(members: tuple[str, ...]) -> None:
        batch = engine.batch()
        batch.put(CF_META, PD_MEMBERS_KEY, dump_record((configured, members)))
        engine.write(batch)

    tracker.on_members = save
