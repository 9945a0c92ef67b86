"""What is left of a database directory, and what may be lost. Its store had the only replica of every region."""

from collections.abc import Iterator

from flaredb.cli.disk.contents import DATABASE, Contents, Loss, losses_of_region
from flaredb.client.tables.stored import Layout, prefix_range
from flaredb.client.tables.untyped import place_of
from flaredb.engine.rocks_salvage import SalvageReader
from flaredb.model.commands import CLIENT_CFS
from flaredb.model.notation import readable_key
from flaredb.model.region import ranges_overlap
from flaredb.store.salvage.committed import LOST


class Salvaged:
    """Read ``raw`` and ``database`` to their ends, and then ask for the losses, while the reader is open."""

    def __init__(self, reader: SalvageReader) -> None:
        self.pairs = 0
        self._reader = reader
        self._contents = Contents(reader)
        self._tables: dict[bytes, Layout] = {}
        self._lost: list[Loss] = []
        self._undecided: list[Loss] = []

    def raw(self) -> Iterator[tuple[str, bytes, bytes, int | None]]:
        """Column family, key, value and expiry time."""
        for cf in CLIENT_CFS:
            for row in self._contents.raw(cf, b"", None):
                self.pairs += 1
                yield cf, *row

    def database(self) -> Iterator[tuple[bytes, bytes, int | None]]:
        """Key, value and expiry time."""
        table, is_in_run = None, False
        for found in self._contents.transactional(b"", None):
            key = found.key
            if (table is None or not key.startswith(table.table_prefix)) and (table := place_of(key)[0]):
                self._tables[table.table_prefix] = table
            if found.doubt == LOST:
                start = self._lost.pop().start if is_in_run else key
                self._lost.append(Loss(DATABASE, start, key + b"\0", "values are missing"))
            elif found.doubt:
                self._undecided.append(Loss(DATABASE, key, key + b"\0", "the outcome of a transaction may be lost"))
            is_in_run = found.doubt == LOST
            if found.value is not None:
                self.pairs += 1
                yield key, found.value, found.expires_ms

    def losses(self) -> list[Loss]:
        """In order, and without overlaps."""
        losses = [*self._contents.unreadable(), *self._lost, *self._of_regions()]
        if losses or self._reader.gaps:  # otherwise these transactions have not committed
            losses += self._undecided
        joined: list[Loss] = []
        for loss in sorted(losses):
            if joined and (last := joined[-1]).data == loss.data and (not last.end or loss.start <= last.end):
                cause = last.cause if loss.cause in last.cause else f"{last.cause}; {loss.cause}"
                joined[-1] = last._replace(end=last.end and loss.end and max(last.end, loss.end), cause=cause)
            else:
                joined.append(loss)
        return joined

    def tables_in(self, loss: Loss) -> list[str]:
        """The tables with keys in a range, as far as any of their keys is still known."""
        if loss.data != DATABASE:
            return []
        at_ends = {table.table_prefix: table for key in (loss.start, loss.end) if (table := place_of(key)[0])}
        tables = sorted((self._tables | at_ends).items())
        return [_name(table) for prefix, table in tables if ranges_overlap(*prefix_range(prefix), loss.start, loss.end)]

    def _of_regions(self) -> Iterator[Loss]:
        contents = self._contents
        if contents.lost_records:
            if not contents.is_applied():
                yield from losses_of_region(b"", b"", contents.lost_records)
            return
        for bounds in contents.uncovered():
            yield from losses_of_region(*bounds, "the state of a region cannot be read")
        for replica in contents.replicas:
            region, tail = replica.region, contents.tails.get(replica.region_id)
            if region and tail and (tail.damage or tail.blocked.keys or tail.blocked.ranges):
                cause = f"region {region.id}: {tail.damage or 'its last writes follow an unfinished split or merge'}"
                yield from losses_of_region(region.start_key, region.end_key, cause)


def _name(table: Layout) -> str:
    return readable_key(table.name.encode()) + (f" in view {readable_key(table.prefix)}" if table.prefix else "")
