"""The users' data in a stopped store, and the key ranges in which it cannot be trusted."""

from collections.abc import Iterator
from typing import NamedTuple, cast

from flaredb.engine.base import CF_DEFAULT, CF_EXPIRY, CF_META, CF_RAFT, Engine
from flaredb.engine.rocks_salvage import SalvageReader
from flaredb.model.commands import CLIENT_CFS
from flaredb.model.ids import RegionId
from flaredb.model.keys import (
    apply_state_key,
    log_key,
    plain_key_from,
    raft_range,
    range_record_rows,
)
from flaredb.model.region import Region, ranges_overlap
from flaredb.store.expiry.rows import decode_expiry
from flaredb.store.offline import DiskReplica, read_replicas
from flaredb.store.salvage.committed import Found, committed_values
from flaredb.store.salvage.log_tail import Tail, replay
from flaredb.store.txn.range_records import load_range_records
from flaredb.txn.range_records import RangeRecords
from flaredb.txn.view import Overlay
from flaredb.wire.records import load_record
from flaredb.wire.states import ApplyState

DATABASE, RAW = "database", "raw"


class Loss(NamedTuple):
    """Users' keys [start, end) whose rows may be missing or outdated. An empty end is no bound."""

    data: str
    start: bytes
    end: bytes
    cause: str


def losses_of_region(start: bytes, end: bytes, cause: str) -> list[Loss]:
    """Both kinds of data between the bounds of a region."""
    return [Loss(DATABASE, plain_key_from(start), plain_key_from(end), cause), Loss(RAW, start, end, cause)]


class Contents:
    """The rows of a store after its logs are applied."""

    def __init__(self, reader: SalvageReader, is_certain_only: bool = False) -> None:
        self._reader, engine = reader, cast(Engine, reader)
        self.rows = Overlay(reader)
        self.replicas = read_replicas(engine)
        self.lost_records = next((_unreadable(gap.file) for gap in reader.gaps if gap.cf == CF_META), "")
        """Why the records of regions may be missing or outdated. Their range tombstones still count."""
        if self.lost_records:
            unlisted = sorted({*self._region_ids()} - {replica.region_id for replica in self.replicas})
            self.replicas += [
                DiskReplica(each, damage=self.lost_records, range_records=load_range_records(engine, each))
                for each in unlisted
            ]
        self.tails: dict[RegionId, Tail] = {}
        """Of the replicas that are whole."""
        self._whole: list[Region] = []
        range_records: list[RangeRecords | None] = []
        for replica in self.replicas:
            region_id, applied = replica.region_id, apply_state_key(replica.region_id)
            replica.damage = self._damage_in(applied, applied + b"\0") or replica.damage
            if replica.region is None or replica.damage or replica.is_installing:
                range_records.append(replica.range_records)
                continue
            self._whole.append(replica.region)
            tail = self.tails[region_id] = replay(engine, replica, self.rows, is_certain_only)
            range_records.append(tail.range_records)
            unapplied = log_key(region_id, replica.applied_index + 1)
            tail.damage = tail.damage or self._damage_in(unapplied, range_record_rows(region_id)[1])
        self._range_records = RangeRecords(
            [record for some in range_records if some is not None for record in some.all()]
        )

    def raw(self, cf: str, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes, int | None]]:
        """Key, value and expiry time of raw rows, including those that have expired."""
        expiries = self.rows.scan(CF_EXPIRY, start, end) if cf == CF_DEFAULT else iter(())
        expiry = next(expiries, None)
        for key, value in self.rows.scan(cf, start, end):
            while expiry and expiry[0] < key:
                expiry = next(expiries, None)
            yield key, value, decode_expiry(expiry[1]) if expiry and expiry[0] == key else None

    def transactional(self, start: bytes, end: bytes | None) -> Iterator[Found]:
        """The keys of the database."""
        return committed_values(self.rows, self._range_records, self._whole, start, end)

    def uncovered(self) -> Iterator[tuple[bytes, bytes]]:
        """The ranges without a whole replica."""
        reached = b""
        for region in sorted(self._whole, key=lambda region: region.start_key):
            if region.start_key > reached:
                yield reached, region.start_key
            if not region.end_key:
                return
            reached = max(reached, region.end_key)
        yield reached, b""

    def unreadable(self) -> list[Loss]:
        """What damaged files have cost the reads so far.

        Rows of txn-history never change, and ``transactional`` names the keys that lack one.
        """
        losses = [loss for cause in self._reader.damage for loss in losses_of_region(b"", b"", cause)]
        for cf, start, end, file in self._reader.gaps:
            if cf in ("txn-latest", "txn-lock"):
                losses.append(Loss(DATABASE, plain_key_from(start), plain_key_from(end), _unreadable(file)))
            elif cf in (*CLIENT_CFS, CF_EXPIRY):
                losses.append(Loss(RAW, start, end, _unreadable(file)))
        return losses

    def is_applied(self) -> bool:
        """True if no log has entries to apply, so that the rows are complete whatever the regions were."""
        for region_id in self._region_ids():
            state = self._reader.get(CF_RAFT, apply_state_key(region_id))
            if state is None or self._reader.get(
                CF_RAFT, log_key(region_id, load_record(state, ApplyState).applied_index + 1)
            ):
                return False
        return not self._damage_in(b"", b"")

    def _damage_in(self, start: bytes, end: bytes) -> str:
        gaps = (gap for gap in self._reader.gaps if gap.cf == CF_RAFT)
        return next((_unreadable(gap.file) for gap in gaps if ranges_overlap(gap.start, gap.end, start, end)), "")

    def _region_ids(self) -> Iterator[RegionId]:
        start = b""
        while row := next(self._reader.scan(CF_RAFT, start, None), None):
            yield (region_id := RegionId(int.from_bytes(row[0][:8])))
            start = raft_range(region_id)[1]


def _unreadable(file: str) -> str:
    return f"{file} is damaged or missing"
