"""Keeps PD's members on disk, so that a store finds PD after a restart even if all configured members are gone.

A store reads them from its engine. A file beside the engine passes them on to stores that have none yet: those that are
added on the same machine, and the one that replaces a damaged store.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from flaredb.engine.base import CF_META, Engine
from flaredb.model.keys import PD_MEMBERS_KEY
from flaredb.rpc.pd_leader import PdLeader
from flaredb.server.data_format import write_durably
from flaredb.server.settings.settings import StoreSettings
from flaredb.wire.records import dump_record, load_record

MEMBERS_FILE = "PD_MEMBERS"
"""JSON: the configured endpoints, and the members that were found through them. An unreadable file is ignored."""


def remember_members(tracker: PdLeader, engine: Engine, endpoints: Sequence[str], data_dir: Path) -> None:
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
            share_members(data_dir, endpoints, members)

    def save(members: tuple[str, ...]) -> None:
        batch = engine.batch()
        batch.put(CF_META, PD_MEMBERS_KEY, dump_record((configured, members)))
        engine.write(batch)
        share_members(data_dir, endpoints, members)

    tracker.on_members = save


def share_members(data_dir: Path, endpoints: Sequence[str], members: Sequence[str]) -> None:
    """Write the file, unless the endpoints name all members or the disk refuses it."""
    with suppress(OSError):
        if set(members) - set(endpoints):
            data_dir.mkdir(mode=0o700, exist_ok=True)
            write_durably(data_dir / MEMBERS_FILE, json.dumps({"endpoints": sorted(endpoints), "members": members}))


def members_in(data_dir: Path, endpoints: Sequence[str] | None = None) -> tuple[str, ...]:
    """The members that the stores in and below a data directory know; with ``endpoints``, only through those."""
    found: list[str] = []
    for file in (*data_dir.glob(f"store-*/{MEMBERS_FILE}"), data_dir / MEMBERS_FILE):
        with suppress(OSError, ValueError, KeyError, msgspec.MsgspecError):
            saved = msgspec.json.decode(file.read_bytes(), type=dict[str, list[str]])
            if endpoints is None or saved["endpoints"] == sorted(endpoints):
                found += saved["members"]
    return tuple(dict.fromkeys(found))


def shared_members(settings: StoreSettings) -> tuple[str, ...]:
    """The members that the files of this store and of those beside it name."""
    own = Path(settings.storage.data_dir)
    return members_in(own.parent if settings.is_one_of_several else own, settings.pd_addresses)
